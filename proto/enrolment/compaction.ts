/**
 * Computes the next checkpoint from a ledger and the revocations, and applies a checkpoint to a ledger.
 *
 * All members must compute the same checkpoint while hosts join and are removed. It therefore depends on no
 * clock, covers only the older half of the revocations, and grows in steps. It keeps a key that was revoked
 * after its stamp, so that a new revocation does not change it. Applying it changes no host's membership or
 * role.
 */
import { NO_NETWORKS } from '../state/grant.ts';
import { canonicalHex, excludes } from '../state/trust/revocation.ts';
import type { Revocation } from '../state/trust/revocation.ts';
import type { Admission } from './admission.ts';
import type { Checkpoint, CheckpointContent, Root } from './checkpoint.ts';
import type { ClusterView } from './cluster-view.ts';
import type { Ledger } from './ledger.ts';
import { compare, membershipOf } from './membership.ts';
import type { NamedKey } from './membership.ts';

/** A short history costs little, so small clusters never get a checkpoint. All members must use one value. */
export const FIRST_CHECKPOINT_REVOCATIONS = 512;
const REVOCATIONS_STEP = 128;
const INVITATIONS_STEP = 32;
const DAY_MS = 24 * 3_600_000;

/** The stamp of the next checkpoint; undefined while there are too few revocations. */
export function nextStamp({ checkpoint }: Ledger, revocations: readonly Revocation[]): number | undefined {
  if (checkpoint === undefined && revocations.length < FIRST_CHECKPOINT_REVOCATIONS) return undefined;
  const count = roundDown(revocations.length / 2, REVOCATIONS_STEP);
  return count === 0 ? undefined : revocations.map(({ stamp }) => stamp).sort((a, b) => a - b)[count - 1];
}

/** `view` is that of the ledger and the revocations. */
export function compact(
  ledger: Ledger,
  revocations: readonly Revocation[],
  view: ClusterView,
  stamp: number,
): CheckpointContent {
  const { admitted, vouched, origins, revoked, demoted, grants, hasRoles } = view.membership;
  const admissions = admissionsAfter(ledger, stamp);
  const kept = revocations.filter((each) => each.stamp > stamp);
  const revokedLater = new Set(kept.filter(excludes).map(({ keyHex }) => canonicalHex(keyHex)));
  const named = [...admissions.map(({ keyHex }) => keyHex), ...kept.map(({ byKeyHex }) => byKeyHex)];
  const stillRevoked = new Set(
    named.map(canonicalHex).filter((key) => revoked.has(key) && !revokedLater.has(key)),
  );
  const rootOf = (origin: Admission): Root => {
    const { name, keyHex, stamp: namedStamp } = admitted.get(origin.keyHex) ?? origin;
    // A revoked key whose admissions are all void must not regain the rights of its first one.
    const grant = hasRoles && !vouched.has(keyHex) ? NO_NETWORKS : grants.get(keyHex);
    return { name, keyHex, stamp: namedStamp, origin, ...(grant && { grant }) };
  };
  const old = [...origins.values()].filter(
    ({ keyHex, stamp: first }) =>
      first <= stamp && (admitted.has(keyHex) || revokedLater.has(canonicalHex(keyHex))),
  );
  const admittedKeys = new Set(Array.from(admitted.keys(), canonicalHex));
  const stillDemoted = [...demoted].filter((key) => admittedKeys.has(key) || revokedLater.has(key));
  const draft = { roots: old.map(rootOf), revoked: [...stillRevoked].sort(), demoted: stillDemoted.sort() };
  // A newer key may depend on something that is dropped, such as an admission that a slow clock has stamped.
  for (;;) {
    const after = membershipOf({ ...ledger, checkpoint: draft }, admissions, kept);
    const rootKeys = new Set(draft.roots.map(({ keyHex }) => keyHex));
    // The stamp must stay too, because it decides between two keys with the same name.
    const isUnchanged = (before: NamedKey): boolean => {
      const now = after.admitted.get(before.keyHex);
      const isSameRole =
        JSON.stringify(after.grants.get(before.keyHex)) === JSON.stringify(grants.get(before.keyHex));
      return now?.name === before.name && now.stamp === before.stamp && isSameRole;
    };
    const lost = [...admitted.values()]
      .filter((each) => !rootKeys.has(each.keyHex) && !isUnchanged(each))
      .flatMap(({ keyHex }) => origins.get(keyHex) ?? []);
    if (lost.length === 0) break;
    const first = Math.min(...lost.map((origin) => origin.stamp));
    draft.roots.push(...lost.filter((origin) => origin.stamp === first).map(rootOf));
  }
  return {
    number: (ledger.checkpoint?.number ?? 0) + 1,
    stamp,
    roots: draft.roots.sort((a, b) => compare(a.keyHex, b.keyHex)),
    revoked: draft.revoked,
    demoted: draft.demoted,
    closedInvitations: closedInvitations(ledger, kept),
  };
}

/** Drops what the checkpoint replaces. `view` is that of the ledger before. */
export function withCheckpoint(ledger: Ledger, view: ClusterView, checkpoint: Checkpoint): Ledger {
  const { founding } = ledger;
  const admissions = admissionsAfter(ledger, checkpoint.stamp);
  const uses = new Set(
    [...checkpoint.roots.map(({ origin }) => origin), ...admissions].map(
      ({ invitationId, keyHex }) => `${invitationId} ${keyHex}`,
    ),
  );
  const invitations = [...ledger.invitations.values()]
    .filter(({ id }) => !checkpoint.closedInvitations.has(id))
    .map((each) => {
      // Without the admission, a used token would be open again, and no revocation of its user would close
      // it.
      const losesUser = view.usersOf(each).some((keyHex) => !uses.has(`${each.id} ${keyHex}`));
      return [each.id, losesUser ? { ...each, isClosed: true } : each] as const;
    });
  return {
    ...ledger,
    checkpoint,
    admissions: new Map([founding, ...admissions].map((each) => [each.hex, each])),
    invitations: new Map(invitations),
  };
}

const admissionsAfter = ({ admissions, founding }: Ledger, stamp: number): Admission[] =>
  [...admissions.values()].filter((each) => each.stamp > stamp && each.hex !== founding.hex);

/**
 * Kubernetes needs a new token after each removal, faster than those expire. Expired and ephemeral
 * invitations are left out, because each host drops them by its own clock.
 */
function closedInvitations({ invitations }: Ledger, revocations: readonly Revocation[]): Set<string> {
  const todayMs = roundDown(Math.max(0, ...revocations.map(({ stamp }) => stamp)), DAY_MS);
  const closed = [...invitations.values()]
    .filter(({ isClosed, isEphemeral, expiresMs }) => isClosed && !isEphemeral && expiresMs > todayMs)
    .sort((a, b) => a.expiresMs - b.expiresMs || compare(a.id, b.id));
  return new Set(closed.slice(0, roundDown(closed.length, INVITATIONS_STEP)).map(({ id }) => id));
}

const roundDown = (value: number, step: number): number => Math.floor(value / step) * step;
