/**
 * Computes who is a member, from the admissions and the revocations in force. Their order does not matter.
 *
 * Admissions form chains of trust. The chains start at the founder and at the signers of revocations, so that
 * the cluster survives the revocation of its founder. They end at a revoked key, so nothing that a revoked
 * host signs counts, even if it is backdated. Before a host revokes another, it therefore admits again the
 * members that would drop out (`toAdmitAgain`).
 *
 * Chains also end at a worker. A key is an administrator if any admission in force has no grant, unless it is
 * demoted. Otherwise its latest grant applies.
 *
 * After a checkpoint, its roots take the place of the founder.
 *
 * A key has the name of its latest admission. If two keys have the same name, the lower stamp wins, then the
 * lower key.
 */
import { NO_NETWORKS, isLaterGrant } from '../state/grant.ts';
import type { Grant } from '../state/grant.ts';
import { canonicalHex, excludes, slotOf } from '../state/trust/revocation.ts';
import type { Revocation } from '../state/trust/revocation.ts';
import { ADMISSION_FLAG } from './admission.ts';
import type { Admission } from './admission.ts';
import type { Checkpoint } from './checkpoint.ts';
import type { Host } from './interface.ts';

/** Where the chains of trust start. */
export interface Start {
  readonly founding: Admission;
  readonly checkpoint: Pick<Checkpoint, 'roots' | 'revoked' | 'demoted'> | undefined;
}

export type RevocationInForce = Pick<
  Revocation,
  'action' | 'keyHex' | 'stamp' | 'byName' | 'byKeyHex' | 'grant'
>;

export interface NamedKey extends Host {
  readonly stamp: number;
}

/** A statement in force that a key belongs to the cluster. */
interface Claim extends NamedKey {
  readonly grant?: Grant | undefined;
}

export interface Membership {
  /** By name, in the order of the names. */
  readonly members: ReadonlyMap<string, NamedKey>;
  /** The admitted keys, including those that lost their name to another key. */
  readonly admitted: ReadonlyMap<string, NamedKey>;
  /** The admitted keys, and the revoked ones that would be admitted after an undoing. */
  readonly vouched: ReadonlyMap<string, NamedKey>;
  /** Both are in canonical form. */
  readonly revoked: ReadonlySet<string>;
  readonly demoted: ReadonlySet<string>;
  /** Whether the stored history contains a worker. */
  readonly hasRoles: boolean;
  /** The admitted keys whose admissions and revocations count. */
  readonly admins: ReadonlySet<string>;
  /** Those keys, and the ones that a revocation, but no demotion, has cost that right. */
  readonly signers: ReadonlySet<string>;
  /** The grants of the workers among `vouched`, and of demoted keys. */
  readonly grants: ReadonlyMap<string, Grant>;
  /** Also the last grants of promoted keys, which a demotion must outrank. */
  readonly latestGrants: ReadonlyMap<string, Grant>;
  /** The first admission of each key, except the keys that a checkpoint has dropped. */
  readonly origins: ReadonlyMap<string, Admission>;
}

export function membershipOf(
  { founding, checkpoint }: Start,
  admissions: readonly Admission[],
  revocations: readonly RevocationInForce[],
): Membership {
  const { roots = [], revoked: revokedBefore = [], demoted: demotedBefore = [] } = checkpoint ?? {};
  const demotions = revocations.filter(({ action }) => action === 'demote');
  const revoked = new Set([...revocations.filter(excludes).map(canonicalKeyOf), ...revokedBefore]);
  const demoted = new Set([...demotions.map(canonicalKeyOf), ...demotedBefore]);
  const ended = new Set([...revoked, ...demoted]);
  const firsts: readonly Claim[] = checkpoint === undefined ? [founding] : roots;
  const starts = firsts.flatMap(({ keyHex, grant }) => (grant === undefined ? keyHex : []));
  const bySigner = new Map<string, Admission[]>();
  for (const admission of admissions)
    bySigner.getOrInsertComputed(admission.byKeyHex, () => []).push(admission);

  const ever = follow(bySigner, starts, new Set());
  // A revocation from the time before the cluster was closed may have a signer that was never admitted.
  const signed = revocations.filter(
    ({ byKeyHex }) => ever.reached.has(byKeyHex) && !ended.has(canonicalHex(byKeyHex)),
  );
  const rootKeys = [...starts, ...signed.map(({ byKeyHex }) => byKeyHex)];
  const { reached: admins, followed } = follow(bySigner, rootKeys, ended);
  const signers = demoted.size === 0 ? ever.reached : follow(bySigner, rootKeys, demoted).reached;
  // A signer is known by the name in its revocation until the admissions that it signed with the revocation
  // arrive.
  const rootNames = signed.map(({ byName, byKeyHex, stamp }) => ({ name: byName, keyHex: byKeyHex, stamp }));
  const claims = [...firsts, ...followed];
  const vouched = new Map([...latestOfEachKey(rootNames), ...latestOfEachKey(claims)]);
  const admitted = new Map([...vouched].filter(([keyHex]) => !revoked.has(canonicalHex(keyHex))));
  const { grants, latestGrants } = grantsOf([...rootNames, ...claims], demotions, demoted);

  const all = [...admissions, ...roots, ...roots.map(({ origin }) => origin)];
  const hasRoles = demoted.size > 0 || all.some(({ grant }) => grant !== undefined);
  // A worker can deliver backdated admissions of its own or a stolen key, so those in force come first.
  const origins = new Map([...firstOfEachKey(ever.followed), ...(hasRoles ? firstOfEachKey(followed) : [])]);
  for (const { keyHex, origin } of roots) origins.set(keyHex, origin);

  const members = new Map<string, NamedKey>();
  const ranked = [...admitted.values()].sort(
    (a, b) => compare(a.name, b.name) || a.stamp - b.stamp || compare(a.keyHex, b.keyHex),
  );
  for (const each of ranked) if (!members.has(each.name)) members.set(each.name, each);
  return {
    members,
    admitted,
    vouched,
    revoked,
    origins,
    hasRoles,
    admins,
    signers,
    demoted,
    grants,
    latestGrants,
  };
}

/**
 * The members that a host must admit again before it issues the planned revocations, because a revoked or
 * demoted key admitted them. Replacing a revocation may also remove its signer as a start of the chains of
 * trust. The founder and all signers are then admitted again too. The roots of a checkpoint depend on no
 * other key.
 */
export function toAdmitAgain(
  start: Start,
  admissions: readonly Admission[],
  inForce: readonly RevocationInForce[],
  planned: readonly Pick<Revocation, 'action' | 'keyHex'>[],
): NamedKey[] {
  const { admitted } = membershipOf(start, admissions, inForce);
  const targets = new Set(planned.map(({ keyHex }) => canonicalHex(keyHex)));
  const isRestore = planned.every(({ action }) => action === 'restore');
  const keys = new Set<string>();
  for (const { keyHex, byKeyHex } of admissions)
    if (!isRestore && targets.has(canonicalHex(byKeyHex))) keys.add(keyHex);
  const slots = new Set(planned.map(slotOf));
  if (inForce.some((each) => slots.has(slotOf(each))))
    for (const keyHex of [start.founding.keyHex, ...inForce.map(({ byKeyHex }) => byKeyHex)])
      keys.add(keyHex);
  for (const { keyHex, stamp } of start.checkpoint?.roots ?? [])
    if (admitted.get(keyHex)?.stamp === stamp) keys.delete(keyHex);
  return [...admitted.values()].filter(
    ({ keyHex }) => keys.has(keyHex) && !targets.has(canonicalHex(keyHex)),
  );
}

/**
 * The admitted keys that a host invited or admitted. With `isTransitive`, also the keys that they invited,
 * and so on. The key `spared` and the hosts that it invited are left out.
 */
export function invitedBy(
  { admitted, origins }: Membership,
  inviter: string,
  isTransitive: boolean,
  spared?: string,
): NamedKey[] {
  const invited = new Map<string, string[]>();
  for (const { keyHex, inviterKeyHex, byKeyHex, flags } of origins.values())
    for (const by of flags & ADMISSION_FLAG.repeated ? [inviterKeyHex] : [inviterKeyHex, byKeyHex])
      invited.getOrInsertComputed(by, () => []).push(keyHex);
  const found = new Set([inviter]);
  for (const by of found) {
    for (const keyHex of invited.get(by) ?? []) if (keyHex !== spared) found.add(keyHex);
    if (!isTransitive) break;
  }
  found.delete(inviter);
  return [...found].flatMap((keyHex) => admitted.get(keyHex) ?? []);
}

/** Follows the chains of trust from the roots. A chain ends at a worker, and at a key in `ended`. */
function follow(
  bySigner: ReadonlyMap<string, readonly Admission[]>,
  roots: readonly string[],
  ended: ReadonlySet<string>,
): { reached: Set<string>; followed: Admission[] } {
  const maySign = (keyHex: string): boolean => ended.size === 0 || !ended.has(canonicalHex(keyHex));
  const reached = new Set(roots.filter(maySign));
  const followed: Admission[] = [];
  for (const signer of reached) {
    for (const admission of bySigner.get(signer) ?? []) {
      if (admission.grant === undefined && maySign(admission.keyHex)) reached.add(admission.keyHex);
      followed.push(admission);
    }
  }
  return { reached, followed };
}

function grantsOf(
  claims: readonly Claim[],
  demotions: readonly RevocationInForce[],
  demoted: ReadonlySet<string>,
): Pick<Membership, 'grants' | 'latestGrants'> {
  const latestGrants = new Map<string, Grant>();
  for (const { keyHex, grant } of [...claims, ...demotions])
    if (grant !== undefined && isLaterGrant(grant, latestGrants.get(keyHex) ?? NO_NETWORKS))
      latestGrants.set(keyHex, grant);
  const grants = new Map(latestGrants);
  const isPromoted = ({ keyHex, grant }: Claim): boolean =>
    grant === undefined && !demoted.has(canonicalHex(keyHex));
  for (const { keyHex } of claims) if (!grants.has(keyHex)) grants.set(keyHex, NO_NETWORKS);
  for (const { keyHex } of claims.filter(isPromoted)) grants.delete(keyHex);
  return { grants, latestGrants };
}

function firstOfEachKey(admissions: readonly Admission[]): Map<string, Admission> {
  const first = new Map<string, Admission>();
  for (const admission of admissions) {
    const known = first.get(admission.keyHex);
    if (known === undefined || compareOrigins(admission, known) < 0) first.set(admission.keyHex, admission);
  }
  return first;
}

const canonicalKeyOf = ({ keyHex }: RevocationInForce): string => canonicalHex(keyHex);

function latestOfEachKey(claims: readonly NamedKey[]): Map<string, NamedKey> {
  const latest = new Map<string, NamedKey>();
  for (const { name, keyHex, stamp } of claims) {
    const known = latest.get(keyHex);
    if (known === undefined || (stamp - known.stamp || compare(name, known.name)) > 0)
      latest.set(keyHex, { name, keyHex, stamp });
  }
  return latest;
}

/** The founding comes first, and repeated admissions come last. A promotion precedes those of a worker. */
function compareOrigins(a: Admission, b: Admission): number {
  const rank = ({ flags, keyHex, byKeyHex }: Admission): number => {
    if ((flags & ADMISSION_FLAG.repeated) !== 0) return 2;
    return keyHex === byKeyHex ? 0 : 1;
  };
  return (
    Number(a.grant !== undefined) - Number(b.grant !== undefined) ||
    rank(a) - rank(b) ||
    a.stamp - b.stamp ||
    compare(a.hex, b.hex)
  );
}

export const compare = (a: string, b: string): number => (a < b ? -1 : a > b ? 1 : 0);
