/**
 * The candidates for a service's virtual IP. They are the addresses of the subnet's service block
 * (ipam/service-block.ts), beginning at a hash of the name. A position counts from that first candidate.
 */
import { encodeText } from '../bytes.ts';
import { holds, sizeOf } from '../ipam/block.ts';
import type { Block } from '../ipam/block.ts';
import type { Family } from '../prefix.ts';
import { Hash64 } from '../state/records/hash.ts';

/** One subnet of a network, as a source of virtual IPs. */
export interface AddressSpace {
  readonly family: Family;
  /** Undefined if the subnet is too small. */
  readonly block: Block | undefined;
  /** The addresses that a container may get at any time, such as a macvlan range. */
  readonly reserved: readonly Block[];
  /** Until 0.10.0: the hosts of 0.8.0 whose ranges are among the reserved addresses. */
  readonly olderHosts?: readonly string[];
}

export function nameHash(name: string): bigint {
  return new Hash64().bytes(encodeText(name)).finish();
}

export class Candidates {
  readonly count: number;
  readonly #block: Block;
  readonly #first: number;

  constructor(block: Block, name: string) {
    this.count = Number(sizeOf(block));
    this.#block = block;
    this.#first = Number(nameHash(name) % sizeOf(block));
  }

  at(position: number): bigint {
    return this.#block.base + BigInt((this.#first + position) % this.count);
  }

  /** Undefined for an address outside the block. */
  positionOf(address: bigint): number | undefined {
    if (!holds(this.#block, address)) return undefined;
    return (Number(address - this.#block.base) - this.#first + this.count) % this.count;
  }
}
