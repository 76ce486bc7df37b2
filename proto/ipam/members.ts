/** The members of the cluster, as the pools see them. */
import { encodeText } from '../bytes.ts';
import { Hash64 } from '../state/records/hash.ts';
import type { Role } from './allocation.ts';

export class Members {
  /** The key of each host that may keep ranges, by name. All other hosts count as removed. */
  readonly keys: ReadonlyMap<string, string>;
  /** The role of this host. */
  readonly role: Role;
  /** The members are this host's pinned keys, so other members may know further ones (pinned-members.ts). */
  readonly arePinned: boolean;
  #hash: bigint | undefined;

  constructor(keys: ReadonlyMap<string, string>, role: Role, arePinned = false) {
    this.keys = keys;
    this.role = role;
    this.arePinned = arePinned;
  }

  /** Equal on two hosts that have the same members. Only a census needs it. */
  get hash(): bigint {
    if (this.#hash !== undefined) return this.#hash;
    const lines = Array.from(this.keys, ([name, key]) => `${key} ${name}`);
    return (this.#hash = new Hash64().bytes(encodeText(lines.sort().join('\n'))).finish());
  }

  has(name: string): boolean {
    return this.keys.has(name);
  }

  /** Orders hosts by key. Names often follow age, so the first by name would be the next to be replaced. */
  compare(a: string, b: string): number {
    return (this.keys.get(a) ?? '') < (this.keys.get(b) ?? '') ? -1 : 1;
  }
}
