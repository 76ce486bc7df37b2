/**
 * Remembers the local MACs that were reported to the control plane, so that lost events can be reconstructed.
 */
import type { DataplaneEvent, FdbRow } from '../dataplane.ts';

export interface LocalMac {
  readonly network: number;
  readonly mac: number;
  readonly port: number;
}

export class LocalMacs {
  /** The port of each local MAC, by network index and then by MAC. */
  readonly #ports = new Map<number, Map<number, number>>();

  port(network: number, mac: number): number | undefined {
    return this.#ports.get(network)?.get(mac);
  }

  set(network: number, mac: number, port: number): void {
    let macs = this.#ports.get(network);
    if (macs === undefined) this.#ports.set(network, (macs = new Map()));
    macs.set(mac, port);
  }

  delete(network: number, mac: number): void {
    this.#ports.get(network)?.delete(mac);
  }

  /** Removes the MACs behind a port and returns them. */
  takePort(network: number, port: number): number[] {
    const macs = this.#ports.get(network) ?? new Map<number, number>();
    const taken = [...macs].filter(([, each]) => each === port).map(([mac]) => mac);
    for (const mac of taken) macs.delete(mac);
    return taken;
  }

  deleteNetwork(network: number): void {
    this.#ports.delete(network);
  }

  *[Symbol.iterator](): Generator<LocalMac> {
    for (const [network, macs] of this.#ports) {
      for (const [mac, port] of macs) yield { network, mac, port };
    }
  }

  /** Replaces the set with the local rows of the forwarding table, and returns the differences as events. */
  resync(rows: readonly FdbRow[]): DataplaneEvent[] {
    const before = new LocalMacs();
    for (const { network, mac, port } of this) before.set(network, mac, port);
    this.#ports.clear();
    const events: DataplaneEvent[] = [];
    for (const { network, mac, local, destination: port } of rows) {
      if (!local) continue;
      this.set(network, mac, port);
      if (before.port(network, mac) !== port) {
        events.push({ type: 'mac-learned', network, port, mac, from: undefined });
      }
    }
    for (const { network, mac, port } of before) {
      if (this.port(network, mac) === undefined) events.push({ type: 'mac-expired', network, port, mac });
    }
    return events;
  }
}
