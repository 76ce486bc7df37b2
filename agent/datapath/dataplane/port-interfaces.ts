/**
 * Keeps the interface on this host through which the frames of each port pass, and notices when a veth pair is deleted.
 *
 * A TAP in a container is deleted with the container's network namespace, and the worker that reads it notices that. The TAP
 * of a veth endpoint survives the namespace, so only the kernel's notification about the host end shows its end.
 */
import { Signal } from '../../platform/base/signal.ts';
import { interfaceIndex } from '../../platform/io/ifreq.ts';
import { deletedLinksIn } from '../../platform/io/links.ts';
import { RTMGRP_LINK, watchNetlink } from '../../platform/io/netlink.ts';
import type { PortInterface, PortInterfaceChange } from './dataplane.ts';

export class PortInterfaces {
  readonly byPort = new Map<number, PortInterface>();
  readonly changes = new Signal<PortInterfaceChange>();
  /** Signals the port whose veth pair no longer exists. */
  readonly vethDeleted = new Signal<number>();
  #stopWatching: (() => void) | undefined;

  /** Call it before a veth pair is opened, so that no deletion is missed. */
  watchVeths(): void {
    this.#stopWatching ??= watchNetlink(RTMGRP_LINK, (bytes) => this.#handleNotifications(bytes));
  }

  set(port: number, after: PortInterface | undefined): void {
    const before = this.byPort.get(port);
    if (before === after) return;
    if (after === undefined) this.byPort.delete(port);
    else this.byPort.set(port, after);
    this.changes.emit({ port, before, after });
  }

  close(): void {
    this.#stopWatching?.();
    this.#stopWatching = undefined;
  }

  #handleNotifications(bytes: Uint8Array): void {
    const isOverflow = bytes.length === 0;
    const deleted = new Set(deletedLinksIn(bytes));
    if (!isOverflow && deleted.size === 0) return;
    for (const [port, { kind, name, index }] of this.byPort) {
      // The kernel sends the same notification for an interface that only leaves a bridge.
      if (kind === 'veth' && (isOverflow || deleted.has(index)) && interfaceIndex(name) !== index)
        this.vethDeleted.emit(port);
    }
  }
}
