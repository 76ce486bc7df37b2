/**
 * Removes a host permanently. The revocation excludes it and replaces the gossip key. Its address ranges can only be taken over by its backup hosts,
 * which differ from network to network, so a removal record asks all hosts to do that.
 *
 * A revocation alone frees no addresses, because it can be undone. A record alone has no effect either: it counts only while the key in it is revoked,
 * and the name has no valid key.
 */
import { encodeText, toHex } from '../../../proto/bytes.ts';
import { KEY_BYTES } from '../../../proto/signing.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import type { State } from '../../../proto/state/replica/state.ts';
import { everySeconds } from '../../platform/base/beat.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Log } from '../../platform/base/log.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import type { IdentityControl } from '../../cluster/identity/identity-control.ts';
import type { RevokeResult } from '../../cluster/identity/schemas.ts';
import type { AddressPools } from '../ipam/address-pools.ts';
import type { KeyringFeature } from '../../cluster/keyring/feature.ts';
import { removalRoutes } from './api.ts';
import type { Removal } from './api.ts';

export interface RemovalOptions {
  readonly state: Pick<State, 'put' | 'delete' | 'records' | 'identities'>;
  readonly gossip: { touch(): void };
  readonly identities: Pick<IdentityControl, 'revokeOnce'>;
  readonly keyring: Pick<KeyringFeature, 'oldKeyHolders'>;
  readonly addresses: Pick<AddressPools, 'reclaim' | 'unreclaimed' | 'hasReplicaOf' | 'forgetUnshared'>;
  readonly log: Log;
}

/** By then the default lease has ended, and the ranges are taken over anyway. */
const RECORD_KEPT_MS = 24 * 3_600_000;
/** The interval of attempts to take over the ranges of removed hosts. */
const RETRY_SECONDS = 2;

export class RemovalFeature implements Feature {
  readonly routes = removalRoutes(this);
  readonly close = everySeconds(RETRY_SECONDS, () => this.#reclaimRemoved());
  readonly #options: RemovalOptions;
  /** When this host wrote its records, by the name of the removed host. */
  readonly #written = new Map<string, number>();
  readonly #reclaiming = new Set<string>();

  constructor(options: RemovalOptions) {
    this.#options = options;
  }

  remove(name: string, andInvited: boolean): RevokeResult {
    const { state, gossip, identities } = this.#options;
    const result = identities.revokeOnce(name, andInvited);
    const now = monotonicMs();
    for (const host of [result.identity, ...(result.invited ?? [])]) {
      if (host.state !== 'revoked') continue;
      state.put(
        now,
        0,
        TABLE.removal,
        encodeText(host.name),
        Uint8Array.from(Buffer.from(host.key, 'base64')),
      );
      this.#written.set(host.name, now);
    }
    gossip.touch();
    return result;
  }

  progress(name: string): Removal {
    const { addresses, keyring } = this.#options;
    const oldKeyOn = keyring.oldKeyHolders();
    return { ranges: addresses.unreclaimed(name), ...(oldKeyOn !== undefined && { oldKeyOn }) };
  }

  #reclaimRemoved(): void {
    const { state, gossip } = this.#options;
    const now = monotonicMs();
    for (const [name, atMs] of this.#written) {
      if (now - atMs < RECORD_KEPT_MS) continue;
      this.#written.delete(name);
      state.delete(now, 0, TABLE.removal, encodeText(name));
      gossip.touch();
    }
    for (const { key, value } of state.records(0, TABLE.removal)) {
      const name = Buffer.from(key).toString();
      const isRevoked = value.length === KEY_BYTES && state.identities.isRevokedKey(toHex(value));
      if (isRevoked && state.identities.usableKeyOf(name) === undefined) void this.#reclaim(name);
    }
  }

  async #reclaim(name: string): Promise<void> {
    const { addresses, log } = this.#options;
    addresses.forgetUnshared(name, this.#written.has(name));
    if (this.#reclaiming.has(name) || !addresses.hasReplicaOf(name)) return;
    this.#reclaiming.add(name);
    try {
      await addresses.reclaim(name);
    } catch (err) {
      // A refusal is normal until the host has been silent for ten seconds. The next attempt follows soon.
      if (!(err instanceof OverlaydError))
        log.error({ err, peer: name }, 'the address ranges of a removed host were not taken over');
    } finally {
      this.#reclaiming.delete(name);
    }
  }
}
