import { EnrolmentError } from '../../../proto/enrolment/interface.ts';
import type { EnrolmentNode, RevokeOutcome } from '../../../proto/enrolment/interface.ts';
import type { Address } from '../../../proto/env.ts';
import type { IdentityList } from '../../../proto/state/trust/identities.ts';
import { toHex } from '../../../proto/bytes.ts';
import type {
  Revocation,
  RevocationAction,
  RevocationContent,
} from '../../../proto/state/trust/revocation.ts';
import { canonicalHex, excludes, slotOf } from '../../../proto/state/trust/revocation.ts';
import type { State } from '../../../proto/state/replica/state.ts';
import { TokenBucket } from '../../../proto/token-bucket.ts';
import type { SwimNode } from '../../../proto/swim/interface.ts';
import { isUp } from '../../../proto/swim/peer.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import type { Identity, RevokeRequest, RevokeResult } from './schemas.ts';
import { checkOwnKey, otherHolderOf } from './former-names.ts';
import { NO_PERMANENT_HOST } from '../../platform/base/invite-advice.ts';
import { hexOf, identityFingerprint, keyText } from './identity-names.ts';
import { checkRejected, checkSelfListed, rejectedFinding, revokedSelfFinding } from './key-findings.ts';
import type { KeyFinding } from './key-findings.ts';
import type { RevocationFile } from './revocation-file.ts';
import { checkAdministrator } from './worker-refusal.ts';
import { permanentAdministrators } from './administrators.ts';

/**
 * Manages host keys for the operator: lists, commands, persistence and log. proto/state decides which
 * revocations are valid.
 */
export interface IdentityControlOptions {
  readonly self: string;
  readonly selfKey: Uint8Array;
  readonly state: Pick<
    State,
    'identities' | 'revocations' | 'revoke' | 'setListed' | 'rights' | 'administrators'
  >;
  readonly swim: Pick<SwimNode, 'member'>;
  readonly file: RevocationFile;
  readonly enrolment: Pick<
    EnrolmentNode,
    | 'cluster'
    | 'members'
    | 'addressOf'
    | 'droppedHosts'
    | 'invitedBy'
    | 'invitations'
    | 'revoke'
    | 'hasRoles'
    | 'grantOf'
  >;
  /**
   * Requests a new gossip key for the cluster. false: rotation is off; undefined: gossip is not encrypted.
   * Throws OverlaydError.
   */
  readonly renewGossipKey: () => boolean | undefined;
  readonly log: Log;
}

/** Only a host that the keeper has removed joins again by itself. */
export type Remover = 'operator' | 'keeper';

type RevokedNote = NonNullable<Identity['revoked']>;

const FINGERPRINT_MIN = 8;
const LINES_PER_MINUTE = 30;

export class IdentityControl {
  readonly #options: IdentityControlOptions;
  readonly #selfHex: string;
  #reported = new Set<string>();
  #isSelfReported = false;
  /**
   * By key: the stored addresses of revoked members that gossip did not know. Such an address may be
   * outdated, so the revocation must not ban it, but the undoing needs it.
   */
  readonly #storedAddresses = new Map<string, Address>();
  /** Rate limit, so that a member that repeats itself cannot fill the disk. */
  readonly #lines = new TokenBucket(LINES_PER_MINUTE / 60, LINES_PER_MINUTE);

  constructor(options: IdentityControlOptions) {
    this.#options = options;
    this.#selfHex = toHex(options.selfKey);
    const { identities, revocations } = options.state;
    identities.onRefusedKey = (name, keyHex) => this.#reportRejected(name, keyHex);
    // Revocations from the last run are not logged again.
    this.#reported = new Set(revocations.list().map((word) => idOf(word, true)));
    this.#checkListed();
  }

  /** Saves new revocations and logs them. */
  save(): void {
    const { state, file } = this.#options;
    file.write(state.revocations.version + state.revocations.ages.version, () => state.revocations.saved());
    this.report();
  }

  /** Logs revocations that are new since the last call. */
  report(): void {
    const { revocations } = this.#options.state;
    const words = [
      ...revocations.list().map((word) => ({ word, isAccepted: true })),
      ...revocations.refused().map((word) => ({ word, isAccepted: false })),
    ];
    const before = this.#reported;
    this.#reported = new Set(words.map(({ word, isAccepted }) => idOf(word, isAccepted)));
    for (const { word, isAccepted } of words)
      if (!before.has(idOf(word, isAccepted))) this.#report(word, isAccepted);
    this.#reportSelf();
  }

  /** Replaces the operator's list. */
  setListed(listed: IdentityList | undefined): void {
    this.#options.state.setListed(monotonicMs(), listed);
    this.#checkListed();
  }

  get keyHex(): string {
    return this.#selfHex;
  }

  get fingerprint(): string {
    return identityFingerprint(this.#selfHex);
  }

  /** The revocation of this host, if other hosts reject it. */
  revokedSelf(): RevokedNote | undefined {
    const word = this.#options.state.revocations.ofSelf(monotonicMs());
    return word && this.#noteOf(word);
  }

  findings(): Finding[] {
    const { self, state, swim } = this.#options;
    const revoked = this.revokedSelf();
    return [
      ...(revoked === undefined ? [] : [this.#revokedFinding(revoked.by)]),
      ...checkSelfListed(state.identities, self, this.#selfHex),
      ...checkRejected(state.identities, swim),
    ];
  }

  /** Sorted by name. A name has several entries if several keys were seen under it. Omits former names. */
  list(): Identity[] {
    const { state, swim } = this.#options;
    const isRunning = ({ name, state: is }: Identity): boolean => is === 'pinned' && isUp(swim.member(name));
    return this.#entries().filter(
      (entry) =>
        entry.known !== 'first-sight' ||
        state.identities.nameOf(hexOf(entry)) === entry.name ||
        isRunning(entry),
    );
  }

  #entries(): Identity[] {
    const { identities, revocations } = this.#options.state;
    const { enrolment } = this.#options;
    const found = new Map<string, Identity>();
    const add = (name: string, keyHex: string, known: Identity['known']): void => {
      const id = `${name} ${canonicalHex(keyHex)}`;
      if (!found.has(id)) found.set(id, this.#entry(name, keyHex, known));
    };
    add(this.#options.self, this.#selfHex, 'self');
    for (const [name, { keyHex }] of identities.listed ?? []) add(name, keyHex, 'file');
    for (const { name, keyHex } of [...enrolment.members().values(), ...enrolment.droppedHosts()])
      add(name, keyHex, 'admission');
    if (identities.listed === undefined)
      for (const { name, keyHex } of identities.pins()) add(name, keyHex, 'first-sight');
    for (const { name, keyHex } of revocations.list().filter(excludes)) add(name, keyHex, 'revocation');
    for (const [name, keys] of identities.refusedKeys()) for (const keyHex of keys) add(name, keyHex, 'seen');
    return [...found.values()].sort(
      (a, b) => compare(a.name, b.name) || compare(a.fingerprint, b.fingerprint),
    );
  }

  revoke(request: RevokeRequest, by: Remover = 'operator'): RevokeResult {
    const { node, fingerprint, undo = false, andInvited = false } = request;
    this.#checkRight();
    // Another key may have claimed the name of this host.
    const isOwnKey = this.fingerprint.startsWith(fingerprint?.toLowerCase() ?? '');
    if (node === this.#options.self && isOwnKey && !undo) {
      throw new OverlaydError('OVL_REVOKE_SELF', 'a host cannot revoke itself', {
        hint: 'Run this on another host, or let this one leave with "overlayd leave".',
        exitCode: 2,
      });
    }
    const isRevoked = ({ state }: Identity): boolean => state === 'revoked';
    if (undo) return this.#publish('restore', this.#keyOf(node, fingerprint, isRevoked));
    // A host that was excluded from a closed cluster, or has dropped out of it, has a known key that is not
    // accepted.
    const hasMember = this.#options.enrolment.members().has(node);
    const isMeant = ({ state, known }: Identity): boolean =>
      state === 'pinned' ||
      (state === 'refused' && !hasMember && (known === 'first-sight' || known === 'admission'));
    return this.#publish('revoke', this.#targetOf(node, fingerprint, isMeant), andInvited, by);
  }

  /** Like `revoke`, but repeats the latest revocation of a host that is revoked already. */
  revokeOnce(node: string, andInvited: boolean, by: Remover = 'operator'): RevokeResult {
    this.#checkRight();
    const keys = this.#entries().filter(({ name }) => name === node);
    const stampOf = (entry: Identity): number =>
      entry.revoked === undefined ? 0 : this.#options.state.revocations.about(hexOf(entry))!.stamp;
    const latest = keys.toSorted((a, b) => stampOf(a) - stampOf(b)).at(-1);
    if (
      latest?.revoked === undefined ||
      keys.some(({ state, known }) => state !== 'revoked' && known !== 'seen')
    )
      return this.revoke({ node, andInvited }, by);
    checkOwnKey(this.#options, node, hexOf(latest));
    return this.#publish(latest.revoked.as === 'forgotten' ? 'forget' : 'revoke', latest, andInvited, by);
  }

  /**
   * Throws OverlaydError if a removal would leave only ephemeral hosts and workers, which can admit nobody.
   */
  checkKeepsPermanentHost(node: string, andInvited: boolean): void {
    const { enrolment, self } = this.#options;
    const members = enrolment.members();
    if (members.get(self)?.isEphemeral !== true || members.get(self)?.grant !== undefined) return;
    const member = members.get(node);
    const named = member
      ? [member.keyHex]
      : this.list()
          .filter(({ name }) => name === node)
          .map(hexOf);
    const invited = andInvited ? named.flatMap((keyHex) => enrolment.invitedBy(keyHex)) : [];
    const removed = new Set([...named, ...invited.map(({ keyHex }) => keyHex)]);
    const permanent = permanentAdministrators(members);
    if (permanent.length === 0 || permanent.some(({ keyHex }) => !removed.has(keyHex))) return;
    throw new OverlaydError(
      'OVL_LAST_PERMANENT',
      `removing "${node}" would leave no permanent ${enrolment.hasRoles ? 'administrator' : 'host'}, so no host could join this cluster again`,
      {
        hint: `Add another permanent host first. ${NO_PERMANENT_HOST} To remove the host anyway, add --force.`,
        exitCode: 4,
      },
    );
  }

  forget(name: string, fingerprint?: string): RevokeResult {
    this.#checkRight();
    const { identities } = this.#options.state;
    if (name === this.#options.self || identities.listed?.has(name) === true) {
      throw new OverlaydError(
        'OVL_IDENTITY_LISTED',
        `the key of "${name}" is set by the list of identities`,
        {
          hint: 'Change its line in the identities file on every host, and reload with SIGHUP.',
          exitCode: 2,
        },
      );
    }
    return this.#publish(
      'forget',
      this.#targetOf(name, fingerprint, ({ known, state }) => {
        return known === 'first-sight' || known === 'admission' || state === 'revoked';
      }),
    );
  }

  #publish(
    action: RevocationAction,
    { name, key }: Identity,
    andInvited = false,
    by: Remover = 'operator',
  ): RevokeResult {
    const { state, swim, enrolment, renewGossipKey } = this.#options;
    const keyHex = hexOf({ key });
    if (andInvited && enrolment.cluster === undefined) {
      throw new OverlaydError('OVL_USAGE', 'this cluster is not closed, so no host has invited another', {
        hint: 'Omit --and-invited.',
        exitCode: 2,
      });
    }
    if (state.revocations.fitting([{ keyHex }]).length === 0) {
      throw new OverlaydError(
        'OVL_REVOCATION_REFUSED',
        `cannot revoke "${name}": the revocation table is full`,
        {
          hint: '"overlayd doctor" shows the limit and its fix. Each host has its own share of the table, so another host may still have room.',
        },
      );
    }
    // Request the rotation first: a crash in between then costs an unneeded key, not a missing one.
    const isRotating = action === 'restore' ? false : renewGossipKey();
    // The address of an absent instance may soon be that of another one, so it must not be banned.
    const peer = swim.member(name);
    const isAbsent = by === 'keeper' || (enrolment.members().get(name)?.isEphemeral === true && !isUp(peer));
    const addr = isAbsent ? undefined : peer?.addr;
    if (action === 'revoke' && peer === undefined) this.#keepStoredAddress(name, keyHex);
    const formerAddr = action === 'restore' ? this.#formerAddress(keyHex) : undefined;
    const isByOperator = by === 'operator' && action !== 'restore';
    const outcome = this.#issue({ action, name, keyHex, addr: addr ?? formerAddr, isByOperator }, andInvited);
    this.save();
    const cancelledEphemeral = enrolment
      .invitations()
      .flatMap(({ id, isEphemeral }) => (isEphemeral && outcome?.closedInvitations.includes(id) ? id : []));
    const gossipKey = isRotating === undefined ? 'clear' : isRotating ? 'rotating' : 'kept';
    return {
      identity: this.#entry(name, keyHex, action === 'restore' ? 'first-sight' : 'revocation'),
      gossipKey,
      ...(outcome !== undefined && {
        invited: outcome.invited.map((host) => this.#entry(host.name, host.keyHex, 'admission')),
        cancelledInvitations: [...outcome.closedInvitations],
        ...(cancelledEphemeral.length > 0 && { cancelledEphemeral }),
        openInvitations: enrolment.invitations().flatMap(({ id, state: is }) => (is === 'open' ? id : [])),
      }),
    };
  }

  #keepStoredAddress(name: string, keyHex: string): void {
    const { enrolment } = this.#options;
    const addr = enrolment.members().get(name)?.keyHex === keyHex ? enrolment.addressOf(name) : undefined;
    if (addr !== undefined) this.#storedAddresses.set(keyHex, addr);
  }

  /** Gossip and the ledger soon forget a revoked host, so the undoing tells the members where to call it. */
  #formerAddress(keyHex: string): Address | undefined {
    return this.#options.state.revocations.about(keyHex)?.addr ?? this.#storedAddresses.get(keyHex);
  }

  /**
   * Stores the revocation, and then issues it. Returns undefined unless the cluster is closed. Throws
   * OverlaydError.
   */
  #issue(content: Omit<RevocationContent, 'stamp'>, andInvited: boolean): RevokeOutcome | undefined {
    const { state, enrolment, file } = this.#options;
    if (enrolment.cluster === undefined) {
      const signed = state.revocations.sign([content]);
      file.writeAhead(state.revocations.saved(signed));
      state.revoke(monotonicMs(), signed[0]!);
      return undefined;
    }
    try {
      return enrolment.revoke(monotonicMs(), content, andInvited);
    } catch (cause) {
      if (!(cause instanceof EnrolmentError)) throw cause;
      const hint =
        cause.code === 'name-taken'
          ? `Rename or remove that member, and run "overlayd revoke --undo ${content.name} --fingerprint ${identityFingerprint(content.keyHex)}".`
          : '"overlayd identities ls" lists the members, and who invited them.';
      throw new OverlaydError('OVL_REVOCATION_REFUSED', cause.message, { hint, cause });
    }
  }

  #revokedFinding(by: string): KeyFinding {
    const { state, self, enrolment } = this.#options;
    return revokedSelfFinding(state.identities, self, by, enrolment.grantOf(this.#selfHex)?.networks);
  }

  #checkRight(): void {
    const { state, self } = this.#options;
    // An unconfirmed notice does not block a revocation; otherwise anyone could block them all.
    const word = state.revocations.heldOfSelf();
    if (word !== undefined) {
      throw new OverlaydError(
        'OVL_REVOKED',
        `this host was itself revoked by ${word.byName}, so other hosts would ignore it`,
        {
          hint: 'Run this on a host that is a member.',
          exitCode: 4,
        },
      );
    }
    checkAdministrator(this.#options, 'revoke or remove hosts');
    if (state.identities.mayRevoke(self, this.#selfHex)) return;
    throw new OverlaydError(
      'OVL_NOT_ADMIN',
      'the list of identities does not allow this host to revoke others',
      {
        hint: 'Run this on a host marked "admin" in the identities file.',
        exitCode: 4,
      },
    );
  }

  /**
   * Finds the host to revoke. A fingerprint selects the key under any of its names, so that a host cannot
   * escape by renaming itself. That excludes a name under which the key was refused, which anyone can forge.
   */
  #targetOf(node: string, fingerprint: string | undefined, isMeant: (entry: Identity) => boolean): Identity {
    const entry = this.#keyOf(node, fingerprint, isMeant);
    const name = otherHolderOf(this.#options, node, hexOf(entry)) ?? node;
    if (fingerprint === undefined || entry.known === 'seen' || hexOf(entry) === this.#selfHex)
      checkOwnKey(this.#options, node, hexOf(entry));
    return { ...entry, name };
  }

  /** Finds the one entry that name and fingerprint identify. */
  #keyOf(node: string, fingerprint: string | undefined, isMeant: (entry: Identity) => boolean): Identity {
    const all = this.#entries().filter(({ name }) => name === node);
    if (fingerprint !== undefined && !/^[0-9a-f]*$/i.test(fingerprint))
      throw badFingerprint(fingerprint, 'is not the start of a fingerprint');
    if (fingerprint !== undefined && fingerprint.length < FINGERPRINT_MIN)
      throw badFingerprint(fingerprint, `is too short; at least ${FINGERPRINT_MIN} digits are needed`);
    const wanted = fingerprint?.toLowerCase();
    const found = all.filter((entry) => {
      return wanted === undefined ? isMeant(entry) : entry.fingerprint.startsWith(wanted);
    });
    const [only] = found;
    if (only !== undefined && found.length === 1) return only;
    const known = all.map((entry) => `${entry.fingerprint} (${entry.state})`).join(', ');
    const what =
      all.length === 0
        ? 'no host named'
        : `${found.length === 0 ? 'no such key' : 'more than one key'} for host`;
    throw new OverlaydError('OVL_IDENTITY_NOT_FOUND', `there is ${what} "${node}"`, {
      hint:
        known === ''
          ? 'List the known hosts with "overlayd identities ls".'
          : `The keys are ${known}. "overlayd revoke" and "overlayd identities forget" select one with --fingerprint.`,
      exitCode: 5,
    });
  }

  #entry(name: string, keyHex: string, known: Identity['known']): Identity {
    const { identities, revocations } = this.#options.state;
    const word = revocations.about(keyHex);
    const isRevoked = identities.isRevokedKey(keyHex) && word !== undefined && word.action !== 'restore';
    const disputes = revocations.refused().filter((other) => slotOf(other) === canonicalHex(keyHex));
    const listed = identities.listed?.get(name);
    const member = this.#options.enrolment.members().get(name);
    const invitedBy = member?.keyHex === keyHex ? member.invitedBy?.name : undefined;
    const isAdmitted = identities.admitted === undefined || member?.keyHex === keyHex;
    const isSelf = name === this.#options.self && keyHex === this.#selfHex;
    const isPinned = isSelf || (isAdmitted && identities.keyOf(name) === keyHex);
    return {
      name,
      fingerprint: identityFingerprint(keyHex),
      key: keyText(keyHex),
      known,
      state: isRevoked ? 'revoked' : isPinned ? 'pinned' : 'refused',
      ...(invitedBy !== undefined && { invitedBy }),
      ...(listed?.keyHex === keyHex && { admin: listed.isAdmin }),
      ...(isRevoked && { revoked: this.#noteOf(word) }),
      ...(disputes.length > 0 && { disputed: disputes.map((each) => this.#noteOf(each)) }),
    };
  }

  #noteOf(revocation: Revocation): RevokedNote {
    const at = new Date(Math.min(this.#options.state.revocations.dateOf(revocation), 8.64e15)).toISOString();
    return { by: revocation.byName, at, as: revocation.action === 'forget' ? 'forgotten' : 'revoked' };
  }

  #report(word: Revocation, isAccepted: boolean): void {
    if (slotOf(word) === canonicalHex(this.#selfHex)) return;
    if (!this.#lines.take(monotonicMs(), 1)) return;
    const { log } = this.#options;
    const about = { peer: word.name, by: word.byName, fingerprint: identityFingerprint(word.keyHex) };
    if (!isAccepted) log.warn(about, 'ignored a revocation that was issued by a revoked or demoted host');
    else if (word.action === 'demote') log.warn(about, 'a host is demoted: it is a worker from now on');
    else if (word.action === 'restore') log.warn(about, 'peer is no longer revoked');
    else if (word.action === 'forget')
      log.warn(about, 'the key of a peer is revoked; the next key seen under its name is accepted');
    else log.warn(about, 'peer is revoked: its records are ignored, and no traffic is sent to it');
  }

  #reportSelf(): void {
    const revoked = this.revokedSelf();
    const { log } = this.#options;
    if (revoked !== undefined && !this.#isSelfReported) {
      const { what, cure } = this.#revokedFinding(revoked.by);
      log.error({ by: revoked.by }, `${what}. ${cure}`);
    }
    if (revoked === undefined && this.#isSelfReported) log.info({}, 'this host is no longer revoked');
    this.#isSelfReported = revoked !== undefined;
  }

  #reportRejected(peer: string, keyHex: string): void {
    const { log, state } = this.#options;
    const { what, cure } = rejectedFinding(state.identities, peer, keyHex);
    log.warn({ peer, fingerprint: identityFingerprint(keyHex) }, `${what}. ${cure}`);
  }

  #checkListed(): void {
    const { self, state, log } = this.#options;
    for (const { what, cure } of checkSelfListed(state.identities, self, this.#selfHex))
      log.error({ fingerprint: this.fingerprint }, `${what}. ${cure}`);
  }
}

const idOf = ({ keyHex, stamp, action, byKeyHex }: Revocation, isAccepted: boolean): string =>
  `${canonicalHex(keyHex)} ${stamp} ${action} ${byKeyHex} ${isAccepted}`;

const badFingerprint = (fingerprint: string, why: string): OverlaydError =>
  new OverlaydError('OVL_BAD_FINGERPRINT', `${JSON.stringify(fingerprint)} ${why}`, {
    hint: 'List fingerprints with "overlayd identities ls".',
    exitCode: 2,
  });

const compare = (a: string, b: string): number => (a < b ? -1 : a > b ? 1 : 0);
