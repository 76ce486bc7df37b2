/**
 * Clients that the firewall's rules don't lead to a container are passed on by this process: those on the host's loopback, and
 * those of an address family that the container doesn't have. Each listener also reserves its port on the host.
 */
import { ipFamily } from '../config/address.ts';

/** Connections and datagram flows at once; each takes two descriptors. */
const RELAYED_MAX = 4_096;

export interface Target {
  /** One of each family at most. */
  readonly ips: readonly string[];
  /** 0: that of the listener. */
  readonly port: number;
}

export interface Address {
  readonly ip: string;
  /** 0: any free one. */
  readonly port: number;
}

export interface Listener {
  readonly port: number;
  /** False: it failed, and is to be opened anew. */
  isOpen(): boolean;
  /** Also ends what it passes on. Done when the port is free. */
  close(): void | Promise<void>;
}

/** Rejects with the system's error. */
export type Listen = (at: Address, target: Target, slots: RelaySlots) => Promise<Listener>;

/** Limits how much is passed on at the same time. The counts may be shared between threads: used, refused. */
export class RelaySlots {
  readonly #counts: Uint32Array;
  readonly #max: number;

  constructor(counts: Uint32Array = new Uint32Array(2), max = RELAYED_MAX) {
    this.#counts = counts;
    this.#max = max;
  }

  get used(): number {
    return Atomics.load(this.#counts, 0);
  }

  get refused(): number {
    return Atomics.load(this.#counts, 1);
  }

  /** False: none is free. */
  take(): boolean {
    if (this.used >= this.#max) {
      this.refuse();
      return false;
    }
    Atomics.add(this.#counts, 0, 1);
    return true;
  }

  refuse(): void {
    Atomics.add(this.#counts, 1, 1);
  }

  free(): void {
    Atomics.sub(this.#counts, 0, 1);
  }
}

/** The container's address of the client's family, if it has one. */
export function targetIp({ ips }: Target, clientFamily: 4 | 6): string {
  return ips.find((ip) => ipFamily(ip) === clientFamily) ?? ips[0] ?? '';
}
