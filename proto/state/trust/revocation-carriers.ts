/**
 * Makes at least three visible hosts, the carriers, keep each revocation in their logs, so that it outlives
 * the host that issued it.
 *
 * A host copies a revocation that has too few carriers into its own log. The hosts take turns in the order of
 * their names, a second apart, so that not all of them do it.
 *
 * If the signer has been revoked since, new hosts would not accept its signature. The carrier then signs the
 * revocation itself, but only if it knew the revocation well before the signer was revoked. Otherwise a
 * revoked host could get its revocations signed by a peer that learns of its removal a moment later.
 *
 * In a closed cluster carriers sign nothing again. New hosts get all revocations from the host that admits
 * them, and a host that was misled must not spread the error.
 */
import { toHex } from '../../bytes.ts';
import type { Identities } from './identities.ts';
import { TABLE } from '../interface.ts';
import type { OwnLogs } from '../log/own-logs.ts';
import type { Owners } from '../log/owners.ts';
import { recordId } from '../records/record.ts';
import type { Revocation } from './revocation.ts';
import { canonicalHex, revocationKey, signRevocation, slotOf } from './revocation.ts';
import type { Signer } from '../../signing.ts';

/** A revocation that is in force. */
export interface HeldRevocation {
  readonly revocation: Revocation;
  /** When it was accepted, ms since 1970. */
  readonly takenMs: number;
  /** The host's running time when it accepted or loaded the revocation. */
  readonly takenRunningMs: number;
  /** When we start to carry it if there are too few carriers; Infinity if there are enough. */
  carryMs: number;
}

/** A revocation found in visible logs. */
export interface FoundRevocation {
  readonly revocation: Revocation;
  readonly carriers: Set<string>;
}

export interface RevocationCarriersDeps {
  readonly self: string;
  readonly signer: Signer;
  readonly owners: Owners;
  readonly identities: Identities;
  readonly ownLogs: OwnLogs;
}

const CARRIERS = 3;
const CARRY_STEP_MS = 1_000;
/** Hosts further back in the order leave it to the others. */
const CARRY_RANK_MAX = 15;
/** After its start, a host waits this long to learn what the others carry. */
const SETTLE_MS = 10_000;
/**
 * Revocations spread within seconds. One that was known this long before its signer was revoked is genuine.
 */
const SETTLED_MS = 60_000;

export class RevocationCarriers {
  readonly #deps: RevocationCarriersDeps;
  readonly #selfHex: string;
  #startMs: number | undefined;

  constructor(deps: RevocationCarriersDeps) {
    this.#deps = deps;
    this.#selfHex = toHex(deps.signer.publicKey);
  }

  /** Carries revocations that need it. Returns when the next one is due. */
  carry(
    now: number,
    revocations: ReadonlyMap<string, HeldRevocation>,
    found: ReadonlyMap<string, FoundRevocation>,
  ): number {
    const { self, ownLogs } = this.#deps;
    this.#startMs ??= now;
    const newest = new Map<string, FoundRevocation>();
    for (const each of found.values()) {
      const slot = slotOf(each.revocation);
      if (isSame(each.revocation, revocations.get(slot)?.revocation)) newest.set(slot, each);
    }
    let nextMs = Infinity;
    for (const [slot, held] of revocations) {
      // Newcomers would not accept a revoked signer, so its carriers don't count.
      const isVain = this.isSignerRevoked(held.revocation);
      const carriers = (isVain ? undefined : newest.get(slot)?.carriers) ?? new Set<string>();
      const isBehind = !isVain && this.#carriesOlder(slot);
      if (carriers.has(self)) held.carryMs = Infinity;
      else if (isBehind || this.#isCarryDue(now, held, carriers)) {
        const revocation = this.#carriable(held, revocations);
        if (revocation !== undefined)
          ownLogs.put(now, 0, TABLE.revocation, revocationKey(revocation), revocation.bytes);
      } else nextMs = Math.min(nextMs, held.carryMs);
    }
    return nextMs;
  }

  /** Whether our log has a revocation in this slot, which must then be replaced with the one in force. */
  #carriesOlder(slot: string): boolean {
    const own = this.#deps.ownLogs.log(0);
    const record = own?.records.get(recordId(TABLE.revocation, slot));
    return record !== undefined && !record.tombstone;
  }

  /** Whether there are too few carriers and it is our turn. */
  #isCarryDue(now: number, held: HeldRevocation, carriers: ReadonlySet<string>): boolean {
    const isOwn = held.revocation.byKeyHex === this.#selfHex;
    if (isOwn) return true;
    if (carriers.size >= CARRIERS) {
      held.carryMs = Infinity;
      return false;
    }
    if (held.carryMs === Infinity) {
      const rank = this.#rank(carriers);
      if (rank > CARRY_RANK_MAX) return false;
      held.carryMs = Math.max(now, this.#startMs! + SETTLE_MS) + (rank + 1) * CARRY_STEP_MS;
    }
    return now >= held.carryMs;
  }

  /** Number of possible carriers whose names sort before ours. */
  #rank(carriers: ReadonlySet<string>): number {
    const { owners, self } = this.#deps;
    let rank = 0;
    for (const name of owners.peers()) if (name < self && !carriers.has(name)) rank++;
    return rank;
  }

  /** Whether the signer is revoked or demoted. Our own revocations stay valid for us. */
  isSignerRevoked({ byKeyHex }: Revocation): boolean {
    const { identities } = this.#deps;
    return (
      byKeyHex !== this.#selfHex && (identities.isRevokedKey(byKeyHex) || identities.isDemotedKey(byKeyHex))
    );
  }

  /** The revocation in a form that newcomers accept: signed by us if the signer has been revoked. */
  #carriable(
    { revocation, takenMs }: HeldRevocation,
    revocations: ReadonlyMap<string, HeldRevocation>,
  ): Revocation | undefined {
    const { identities, self, signer } = this.#deps;
    if (!this.isSignerRevoked(revocation)) return revocation;
    if (identities.admitted !== undefined) return undefined;
    const end = revocations.get(canonicalHex(revocation.byKeyHex));
    if (end === undefined || end.takenMs - takenMs < SETTLED_MS) return undefined;
    if (!identities.mayRevoke(self, this.#selfHex) || identities.isRevokedKey(this.#selfHex))
      return undefined;
    return signRevocation({ ...revocation, stamp: revocation.stamp + 1 }, self, signer);
  }
}

const isSame = (one: Revocation, other: Revocation | undefined): boolean =>
  one.stamp === other?.stamp && one.action === other.action && one.byKeyHex === other.byKeyHex;
