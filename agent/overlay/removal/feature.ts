/**
 * Removes a host permanently. The revocation excludes it and replaces the gossip key. Which host frees its
 * address ranges differs from network to network, so a removal record asks all hosts to do that.
 *
 * A revocation alone frees no addresses for a day, because it can be undone. A record alone has no effect
 * either: it counts only while the key in it is revoked. If the name has a new key by then, the record
 * applies to the ranges of the former host only.
 */
import { z } from 'zod';
import { encodeText, fromHex, toHex } from '../../../proto/bytes.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import { KEY_MAX_BYTES } from '../../../proto/state/records/record.ts';
import type { State } from '../../../proto/state/replica/state.ts';
import { RECENT_MS } from '../../../proto/state/trust/revocation-ages.ts';
import { everySeconds } from '../../platform/base/beat.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Log } from '../../platform/base/log.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import { StateFile, listUnder } from '../../platform/store/state-file.ts';
import type { StateFormat } from '../../platform/store/state-file.ts';
import type { IdentityControl, Remover } from '../../cluster/identity/identity-control.ts';
import { hexOf } from '../../cluster/identity/identity-names.ts';
import type { RevokeResult } from '../../cluster/identity/schemas.ts';
import type { AddressPools } from '../ipam/address-pools.ts';
import type { NetworkDefinitions } from '../networks/definitions/definitions.ts';
import { egressHostsOf } from '../networks/egress-via.ts';
import type { KeyringFeature } from '../../cluster/keyring/feature.ts';
import { removalRoutes } from './api.ts';
import type { Removal } from './api.ts';

export interface RemovalOptions {
  readonly state: Pick<State, 'put' | 'delete' | 'identities'>;
  readonly gossip: { touch(): void };
  readonly identities: Pick<IdentityControl, 'revokeOnce' | 'checkKeepsPermanentHost'>;
  readonly keyring: Pick<KeyringFeature, 'oldKeyHolders'>;
  readonly addresses: Pick<AddressPools, 'unreclaimed' | 'freeRemoved'>;
  readonly definitions: Pick<NetworkDefinitions, 'list'>;
  readonly stateDir: string;
  readonly log: Log;
}

/**
 * By then the address pools regard any revocation as a removal. The extra hours are for a host that has
 * slept, and has yet to learn the age of the revocation.
 */
const RECORD_KEPT_MS = RECENT_MS + 2 * 3_600_000;
/** The interval of attempts to take over the ranges of removed hosts. */
const RETRY_SECONDS = 2;

export class RemovalFeature implements Feature {
  readonly routes = removalRoutes(this);
  readonly close = everySeconds(RETRY_SECONDS, () => this.#reclaimRemoved());
  readonly #options: RemovalOptions;
  readonly #file: StateFile<readonly RemovedHost[]>;
  /** The records of this host, by the removed key, with the time when this run wrote them. */
  readonly #written = new Map<
    string,
    RemovedHost & { readonly recordKey: Uint8Array; readonly atMs: number }
  >();

  constructor(options: RemovalOptions) {
    this.#options = options;
    this.#file = new StateFile(options.stateDir, REMOVAL_FILE, options.log);
    this.#announce(this.#file.read());
  }

  remove(name: string, andInvited: boolean, force: boolean): RevokeResult {
    if (!force) this.#options.identities.checkKeepsPermanentHost(name, andInvited);
    return this.#remove(name, andInvited, 'operator');
  }

  /** For the keeper. A deleted Kubernetes Node is removed even if it was the last permanent host. */
  removeAbsent(name: string): void {
    this.#remove(name, false, 'keeper');
  }

  #remove(name: string, andInvited: boolean, by: Remover): RevokeResult {
    const result = this.#options.identities.revokeOnce(name, andInvited, by);
    const hosts = [result.identity, ...(result.invited ?? [])]
      .filter(({ state }) => state === 'revoked')
      .map((host) => ({ name: host.name, key: hexOf(host) }));
    try {
      this.#store(hosts);
    } catch (cause) {
      if (!(cause instanceof OverlaydError)) throw cause;
      throw new OverlaydError(
        cause.code,
        `"${name}" is revoked, but its addresses are not freed: ${cause.message}`,
        {
          hint: `${cause.hint} Then run this command again.`,
          cause,
        },
      );
    }
    this.#announce(hosts);
    // After a restart the records of the removed host are unreadable, and a pool that it never shared would
    // stay unused.
    this.#reclaimRemoved();
    return result;
  }

  progress(name: string): Removal {
    const { addresses, keyring, state, definitions } = this.#options;
    const hasNewKey = this.#hasRemoved(name) && state.identities.usableKeyOf(name) !== undefined;
    const oldKeyOn = keyring.oldKeyHolders();
    const served = definitions.list().filter(({ labels }) => egressHostsOf(labels).includes(name));
    const warnings = served.map(
      (network) =>
        `network "${network.name}" names ${name} as an egress host, so its destinations without a standby are unreachable. "overlayd networks inspect ${network.name}" shows the fix.`,
    );
    const ranges = addresses.unreclaimed(name, hasNewKey);
    return { ranges, ...(oldKeyOn !== undefined && { oldKeyOn }), ...(served.length > 0 && { warnings }) };
  }

  #hasRemoved(name: string): boolean {
    return [...this.#written.values()].some((host) => host.name === name);
  }

  /** Throws OverlaydError. */
  #store(added: readonly RemovedHost[]): void {
    const all = new Map([...this.#written.values(), ...added].map(({ name, key }) => [key, { name, key }]));
    this.#file.write([...all.values()]);
  }

  #announce(hosts: readonly RemovedHost[]): void {
    const { state, gossip } = this.#options;
    const now = monotonicMs();
    const keysByName = new Map<string, Set<string>>();
    const keysOf = (name: string): Set<string> => keysByName.getOrInsertComputed(name, () => new Set());
    for (const { name, key } of this.#written.values()) keysOf(name).add(key);
    for (const { name, key } of hosts) {
      const before = this.#written.get(key);
      this.#written.delete(key);
      if (before !== undefined) keysOf(before.name).delete(key);
      const [recordKey, value] = recordOf({ name, key }, keysOf(name).size > 0);
      keysOf(name).add(key);
      state.put(now, 0, TABLE.removal, recordKey, value);
      if (before !== undefined && toHex(before.recordKey) !== toHex(recordKey))
        state.delete(now, 0, TABLE.removal, before.recordKey);
      this.#written.set(key, { name, key, recordKey, atMs: now });
    }
    gossip.touch();
  }

  /** An undone removal is withdrawn too, so that a later `revoke` of that key frees no addresses. */
  #withdrawEnded(): void {
    const { state, gossip, log } = this.#options;
    const now = monotonicMs();
    const ended = [...this.#written.values()].filter(
      ({ key, atMs }) => now - atMs >= RECORD_KEPT_MS || !state.identities.isRevokedKey(key),
    );
    if (ended.length === 0) return;
    for (const host of ended) {
      this.#written.delete(host.key);
      state.delete(now, 0, TABLE.removal, host.recordKey);
    }
    gossip.touch();
    try {
      this.#store([]);
    } catch (err) {
      log.warn({ err }, 'finished removals could not be deleted from the state directory');
    }
  }

  #reclaimRemoved(): void {
    this.#withdrawEnded();
    this.#options.addresses.freeRemoved(Array.from(this.#written.values(), ({ name }) => name));
  }
}

/** A name that is too long for a record's key, or is taken, follows the host's key in the value. */
function recordOf({ name, key }: RemovedHost, hasRecord: boolean): [key: Uint8Array, value: Uint8Array] {
  const [text, bytes] = [encodeText(name), fromHex(key)];
  return text.length <= KEY_MAX_BYTES && !hasRecord
    ? [text, bytes]
    : [bytes, Uint8Array.of(...bytes, ...text)];
}

// `removals.json`: the hosts that were removed on this host, so that their addresses are freed also after a
// restart.

const removedSchema = z.object({ name: z.string().min(1).max(255), key: z.string().regex(/^[0-9a-f]{64}$/) });
type RemovedHost = z.infer<typeof removedSchema>;

const REMOVAL_FILE: StateFormat<readonly RemovedHost[]> = {
  name: 'removals.json',
  subject: 'the list of removed hosts',
  ...listUnder('hosts', z.array(removedSchema)),
  writing: 'durable',
  ifDamaged: 'set-aside',
  consequence: 'run "overlayd peers rm HOST" again for hosts that still own addresses',
};
