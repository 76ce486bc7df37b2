/**
 * The records with which hosts agree on virtual IPs (table 30, in the network's scope):
 *
 *     key   = u8 family · hash of the name u64
 *     value = position varint · name text
 *
 * A claim says at which of its candidates (address.ts) a name is on the claiming host. Every host moves the
 * name to the highest position that it hears of, so claims need no order and no clock.
 *
 * One claim for a name is enough. A host announces all its names, unless two live hosts that sort before it
 * have claims. It then announces a name only if that is beyond the first candidate, and none of the earlier
 * hosts has announced the position. A host that only reads the network's records has no claims.
 */
import { ByteReader, ByteWriter, WireError, toHex } from '../bytes.ts';
import type { Family } from '../prefix.ts';
import { TABLE } from '../state/interface.ts';
import type { StateNode, StateRecord } from '../state/interface.ts';
import { ADDRESS_CLAIMS_MAX } from '../state/records/table-limits.ts';
import { nameHash } from './address.ts';

export interface AddressClaim {
  readonly name: string;
  readonly family: Family;
  readonly position: number;
}

export type ClaimState = Pick<StateNode, 'records' | 'interested' | 'put' | 'delete'>;

const NAME_MAX_BYTES = 255;
const ANNOUNCERS = 2;

export class AddressClaims {
  readonly #self: string;
  readonly #vni: number;
  readonly #state: ClaimState;
  /** The keys of this host's records, by their hex text. */
  #announced = new Map<string, Uint8Array>();

  constructor(self: string, vni: number, state: ClaimState) {
    this.#self = self;
    this.#vni = vni;
    this.#state = state;
  }

  /** The claims of the other hosts. A malformed record counts as none. */
  ofOthers(): (AddressClaim & { readonly owner: string })[] {
    return [...this.#state.records(this.#vni, TABLE.serviceAddress)].flatMap((record) => {
      const claim = record.owner === this.#self ? undefined : decodeClaim(record);
      return claim === undefined ? [] : { ...claim, owner: record.owner };
    });
  }

  /** Replaces this host's records with those of `own` that the other hosts need, and returns these. */
  announce(now: number, own: readonly AddressClaim[]): AddressClaim[] {
    const before = this.#announced;
    this.#announced = new Map();

    const needed = this.#needed(own).slice(0, ADDRESS_CLAIMS_MAX / 2);
    for (const claim of needed) {
      const key = new ByteWriter(9).u8(claim.family).u64(nameHash(claim.name)).finish();
      const value = new ByteWriter().varint(claim.position).text(claim.name).finish();
      this.#state.put(now, this.#vni, TABLE.serviceAddress, key, value);
      this.#announced.set(toHex(key), key);
    }
    for (const [hex, key] of before)
      if (!this.#announced.has(hex)) this.#state.delete(now, this.#vni, TABLE.serviceAddress, key);
    return needed;
  }

  #needed(own: readonly AddressClaim[]): AddressClaim[] {
    if (own.length === 0) return [];
    const earlier = new Set(this.#state.interested(this.#vni).filter((host) => host < this.#self));
    const claims = this.ofOthers().filter(({ owner }) => earlier.has(owner));
    if (new Set(claims.map(({ owner }) => owner)).size < ANNOUNCERS) return [...own];

    const known = new Set(claims.map(textOf));
    return own.filter((claim) => claim.position > 0 && !known.has(textOf(claim)));
  }
}

function textOf({ name, family, position }: AddressClaim): string {
  return `${family} ${position} ${name}`;
}

function decodeClaim({ key: [family], value }: StateRecord): AddressClaim | undefined {
  if (family !== 4 && family !== 6) return undefined;
  try {
    const reader = new ByteReader(value);
    return { family, position: reader.varint(), name: reader.text(NAME_MAX_BYTES) };
  } catch (error) {
    if (error instanceof WireError) return undefined;
    throw error;
  }
}
