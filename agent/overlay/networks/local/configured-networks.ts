/**
 * Applies added, removed and changed networks of the configuration while the daemon runs (SIGHUP).
 *
 * Everything is checked before anything changes. Added networks are joined and get their TAPs first, and are
 * undone if one fails; the remaining steps cannot fail. All of it is synchronous, so that nothing changes
 * between check and action.
 *
 * A network is removed only when no endpoint and no macvlan child uses its TAP. Children that are up show in
 * the TAP's filter (io/tap/tap-macs.ts); for a TAP in a bridge the learnt MACs count. A new network can't
 * take the VNI or TAP of one that is removed by the same reload, because the old one could not be restored if
 * the new one failed.
 */
import { existsSync } from 'node:fs';
import { macText } from '../../../../proto/state/values/mac.ts';
import { monotonicMs } from '../../../platform/base/clock.ts';
import type { NetworkChanges } from '../../../platform/config/network-changes.ts';
import { networkChanges } from '../../../platform/config/network-changes.ts';
import type { NetworkConfig } from '../../../platform/config/run-config.ts';
import { announceConfigured } from './announce.ts';
import type { Reconciler } from '../../../datapath/forwarding/reconciler.ts';
import type { Dataplane, OpenedTap } from '../../../datapath/dataplane/dataplane.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { interfaceIndex, interfaceMac } from '../../../platform/io/ifreq.ts';
import { childMacs } from '../../../platform/io/tap/tap-macs.ts';
import type { Log } from '../../../platform/base/log.ts';
import type { StateNode } from '../../../../proto/state/interface.ts';
import type { TapPort, TapPorts } from './tap-ports.ts';
import type { JoinedNetwork, JoinedNetworks } from './joined.ts';
import type { LocalNetworks } from './local-networks.ts';
import { refuseSharedTap } from '../options.ts';

export interface ConfiguredOptions {
  readonly networks: readonly NetworkConfig[];
  readonly joined: JoinedNetworks;
  readonly local: Pick<LocalNetworks, 'usesTap' | 'endpointOn' | 'find'>;
  readonly ports: TapPorts;
  readonly dataplane: Pick<Dataplane, 'taps'>;
  readonly reconciler: Pick<Reconciler, 'locals'>;
  readonly state: Pick<StateNode, 'put'>;
  readonly macQuota: number;
  readonly log: Log;
}

interface Opened {
  readonly network: NetworkConfig;
  readonly joined: JoinedNetwork;
  readonly port: TapPort;
}

export class ConfiguredNetworks {
  readonly #options: ConfiguredOptions;
  #networks: readonly NetworkConfig[];

  constructor(options: ConfiguredOptions) {
    this.#options = options;
    this.#networks = options.networks;
  }

  has(name: string): boolean {
    return this.#networks.some((network) => network.name === name);
  }

  tapOf(name: string): OpenedTap | undefined {
    const { joined, dataplane } = this.#options;
    const port = joined.portOf(this.#joinedNamed(name).index);
    return port === undefined ? undefined : dataplane.taps.get(port);
  }

  /**
   * Throws OverlaydError and then changes nothing. Afterwards the new networks exist; `commit` does the rest
   * and must be called synchronously. It resolves when the removed TAPs are gone.
   */
  prepare(wanted: readonly NetworkConfig[]): { readonly commit: () => Promise<void> } {
    const changes = networkChanges(this.#networks, wanted);
    for (const network of changes.added) this.#refuseTaken(network);
    for (const network of changes.removed) this.#refuseIfUsed(network);
    const opened = this.#openAll(changes.added);
    return { commit: () => this.#commit(wanted, changes, opened) };
  }

  /** `networks` are the present ones, of which some have another encryption or MTU. */
  setEncryption(networks: readonly NetworkConfig[]): void {
    const { joined, state } = this.#options;
    const before = new Map(this.#networks.map((network) => [network.name, network]));
    this.#networks = networks;

    for (const network of networks) {
      const was = before.get(network.name)!;
      if (was.encrypted === network.encrypted && was.mtu === network.mtu) continue;
      joined.setEncryption(this.#joinedNamed(network.name).index, network);
      announceConfigured(monotonicMs(), network, state);
    }
  }

  async #commit(
    wanted: readonly NetworkConfig[],
    { removed, changed }: NetworkChanges,
    opened: readonly Opened[],
  ): Promise<void> {
    const { joined, state, log } = this.#options;
    const leaving = removed.map((network) => this.#leave(network));
    for (const network of changed) {
      const here = this.#joinedNamed(network.name);
      joined.change(here.index, network);
      announceConfigured(monotonicMs(), network, state);
    }
    for (const { network, port } of opened) {
      const { name, vni } = network;
      announceConfigured(monotonicMs(), network, state);
      const { name: tap, mtu } = port.opened;
      log.info({ network: name, vni, tap, mtu }, 'added a network from the configuration');
    }
    this.#networks = wanted;
    await Promise.all(leaving);
  }

  #openAll(added: readonly NetworkConfig[]): Opened[] {
    const opened: Opened[] = [];
    try {
      for (const network of added) opened.push(this.#open(network));
    } catch (error) {
      for (const { joined, port } of opened) {
        this.#options.joined.leaveConfigured(joined.index);
        void this.#close(port.port, port.opened.name, port.opened.existed);
      }
      throw error;
    }
    return opened;
  }

  #open(network: NetworkConfig): Opened {
    const { joined, ports, macQuota } = this.#options;
    const here = joined.joinConfigured(network);
    try {
      const tap = { name: network.tap, macQuota, reflect: true, isNeeded: true };
      const port = ports.open(here, tap);
      joined.setPort(here.index, port.port);
      return { network, joined: here, port };
    } catch (error) {
      joined.leaveConfigured(here.index);
      throw error;
    }
  }

  /** Leaves the network synchronously. The promise resolves when its TAP is closed. */
  #leave({ name, vni, tap }: NetworkConfig): Promise<void> {
    const { joined, log } = this.#options;
    const { index } = this.#joinedNamed(name);
    const port = joined.portOf(index);
    // The TAP is removed only if overlayd created it.
    const keepsTap = this.tapOf(name)?.existed === true;
    joined.leaveConfigured(index);
    const message = keepsTap
      ? `a network was removed from the configuration; its TAP is kept, because overlayd did not create it: "ip link del ${tap}" removes it`
      : 'a network was removed from the configuration; removing its TAP';
    log.info({ network: name, vni, tap }, message);
    return port === undefined ? Promise.resolve() : this.#close(port, tap, keepsTap);
  }

  async #close(port: number, tap: string, keepsTap: boolean): Promise<void> {
    try {
      await this.#options.ports.close(port, keepsTap);
    } catch (err) {
      this.#options.log.warn({ err, tap }, 'a TAP could not be closed');
    }
  }

  #refuseTaken({ name, vni, tap }: NetworkConfig): void {
    const { joined, local } = this.#options;
    if (joined.list().some((other) => other.name === name && other.vni === vni)) {
      throw new OverlaydError('OVL_NETWORK_ATTACHED', `network "${name}" already exists on this host`, {
        hint: `Nothing was changed. Stop its containers, run "overlayd networks detach ${name}", and reload again.`,
      });
    }
    const existing = local.find(name);
    if (existing?.vni === vni) refuseSharedTap(existing);
    if (!local.usesTap(tap)) return;
    throw new OverlaydError('OVL_TAP_BUSY', `overlayd already uses TAP ${tap} of network "${name}"`, {
      hint: 'Nothing was changed. Choose another TAP with tap=.',
    });
  }

  #refuseIfUsed(network: NetworkConfig): void {
    const { name, tap } = network;
    const user =
      this.#options.local.endpointOn(this.#joinedNamed(name).index) ?? this.#describeUserOf(network);
    if (user === undefined) return;
    throw new OverlaydError(
      'OVL_NETWORK_IN_USE',
      `reload refused: network "${name}" was removed from the configuration, but containers still use ${tap}, such as ${user}`,
      { hint: `Nothing was changed. Stop them, or put "${name}" back; then reload again.` },
    );
  }

  /**
   * Describes what still uses the TAP. A learnt MAC may be stale, so the kernel's list decides, unless the
   * TAP is in a bridge.
   */
  #describeUserOf({ vni, tap }: NetworkConfig): string | undefined {
    const index = interfaceIndex(tap);
    if (index === undefined) return undefined;
    const children = childMacs(index);
    const most = (children?.length ?? 0) + 1;
    const received = this.#options.reconciler.locals(vni, most, interfaceMac(tap)).first;
    const isKernelListIncomplete = children === undefined || existsSync(`/sys/class/net/${tap}/master`);
    const [mac] = [
      ...(children ?? []),
      ...(isKernelListIncomplete ? received.map((local) => local.mac) : []),
    ];
    if (mac === undefined) return undefined;
    const known = received.find((local) => local.mac === mac);
    return known?.name || known?.ips[0] || macText(mac);
  }

  #joinedNamed(name: string): JoinedNetwork {
    return this.#options.joined.list().find((network) => network.isConfigured && network.name === name)!;
  }
}
