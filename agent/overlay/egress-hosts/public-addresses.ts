/**
 * Announces the public addresses of this host while it is an egress host, and reads those of the others.
 *
 * An egress host accepts no connection to its own addresses from the overlay, because that would pass the
 * firewalls in front of it. Containers therefore connect to these addresses from their own host, and reach
 * the same ports as any other client.
 */
import { isDeepStrictEqual } from 'node:util';
import { toHex } from '../../../proto/bytes.ts';
import { memoized } from '../../../proto/maps.ts';
import { isPublic } from '../../../proto/policy/internet.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import type { StateNode } from '../../../proto/state/interface.ts';
import {
  decodePublicAddresses,
  encodePublicAddresses,
} from '../../../proto/state/values/public-addresses.ts';
import { vtepKey } from '../../../proto/state/values/vtep.ts';
import { monotonicMs } from '../../platform/base/clock.ts';

/** A private address is ignored, because it would lead to another machine from the container's host. */
const addressesIn = memoized((value: Uint8Array): readonly string[] => {
  try {
    return decodePublicAddresses(value).filter((ip) => isPublic(ip));
  } catch {
    return [];
  }
});

export class PublicAddresses {
  readonly #self: string;
  readonly #state: Pick<StateNode, 'put' | 'delete' | 'claims'>;
  #announced: readonly string[] = [];

  constructor(self: string, state: Pick<StateNode, 'put' | 'delete' | 'claims'>) {
    this.#self = self;
    this.#state = state;
  }

  /** An empty list withdraws the record. */
  announce(addresses: readonly string[]): void {
    if (isDeepStrictEqual(addresses, this.#announced)) return;
    this.#announced = addresses;

    const [now, key] = [monotonicMs(), vtepKey(this.#self)];
    if (addresses.length === 0) this.#state.delete(now, 0, TABLE.publicAddresses, key);
    else this.#state.put(now, 0, TABLE.publicAddresses, key, encodePublicAddresses(addresses));
  }

  of(host: string): readonly string[] {
    const [claim] = this.#state.claims(0, TABLE.publicAddresses, toHex(vtepKey(host)), [host]);
    return claim === undefined ? [] : addressesIn(claim.value);
  }
}
