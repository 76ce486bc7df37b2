/**
 * Subscribes to the kernel's netlink notifications about interfaces, addresses, routes and firewall rules, so
 * that they need not be polled. The kernel reports changes of nf_tables rules, but not of legacy iptables
 * rules. What overlayd itself changes for a single endpoint is not signalled.
 */
import { CoalescedTask } from '../../platform/base/serial-queue.ts';
import { Signal } from '../../platform/base/signal.ts';
import { concernsHost } from '../../platform/io/netlink/host-changes.ts';
import { monitorNetlink } from '../../platform/io/netlink/netlink-monitor.ts';
import { nftVersion, settledNftVersion } from './variants.ts';

export class KernelWatch {
  readonly changed = new Signal();
  readonly #rulesTask = new CoalescedTask(() => this.#compareRules());
  readonly #subscriptions = [
    monitorNetlink(
      ['links', 'addresses', 'routes', 'rules', 'netconf'],
      () => this.changed.emit(),
      concernsHost,
    ),
    monitorNetlink('nftables', () => this.#rulesTask.schedule()),
  ];
  #nftVersion = nftVersion();

  /** False if a netlink subscription has failed, so that changes can only be found by polling. */
  get isSupported(): boolean {
    return this.#subscriptions.every(({ isSupported }) => isSupported);
  }

  close(): void {
    for (const { unwatch } of this.#subscriptions) unwatch();
    void this.#rulesTask.close();
  }

  async #compareRules(): Promise<void> {
    const before = this.#nftVersion;
    this.#nftVersion = await settledNftVersion();
    if (before === undefined || before !== this.#nftVersion) this.changed.emit();
  }
}
