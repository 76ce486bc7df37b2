/**
 * What is derived from one ledger and one list of revocations: the members, the states of invitations, and
 * hashes.
 */
import { encodeText, toHex } from '../bytes.ts';
import { networksText } from '../state/grant.ts';
import { canonicalHex, excludes } from '../state/trust/revocation.ts';
import type { Revocation } from '../state/trust/revocation.ts';
import type { TunnelCrypto } from '../tunnel/crypto.ts';
import { ADMISSION_FLAG } from './admission.ts';
import type { AdmissionContent } from './admission.ts';
import type { AdmittedHost, Host, InvitationInfo } from './interface.ts';
import { TTL_MAX_MS } from './invitation.ts';
import type { Invitation } from './invitation.ts';
import type { Ledger } from './ledger.ts';
import { membershipOf } from './membership.ts';
import type { Membership } from './membership.ts';

/** Only an ephemeral token is valid for longer. For any other, its creator's date or ours is wrong. */
const REMAINING_MAX_MS = TTL_MAX_MS + 24 * 3_600_000;

export const hashOfLines = (crypto: TunnelCrypto, lines: Iterable<string>): string =>
  toHex(crypto.hash(encodeText([...lines].sort().join('\n'))));

/** The checkpoint's part of the hashes that members compare. */
export const checkpointLines = ({ checkpoint }: Ledger): string[] =>
  checkpoint === undefined ? [] : [`checkpoint ${checkpoint.hash}`];

export class ClusterView {
  readonly membership: Membership;
  readonly members: ReadonlyMap<string, AdmittedHost>;
  /**
   * A hash of the excluded keys: the revoked ones, those that are admitted but no members, and the
   * checkpoint. It also covers the demoted keys, which may have admitted hosts that no other member knows.
   */
  readonly shutOutHash: string;
  /** Equal on two hosts if they have the same members and roles, and exclude the same keys. */
  readonly hash: string;
  /** The admissions that each invitation led to, by its id. */
  readonly #uses = new Map<string, (Host & { readonly byKeyHex: string })[]>();
  /** The names that keys have given themselves last, or under which they were revoked. */
  readonly #lastNames: ReadonlyMap<string, string>;

  constructor(crypto: TunnelCrypto, ledger: Ledger, revocations: readonly Revocation[]) {
    const { admissions, checkpoint } = ledger;
    this.membership = membershipOf(ledger, [...admissions.values()], revocations);
    const renames = [...admissions.values()]
      .filter(({ keyHex, byKeyHex }) => keyHex === byKeyHex)
      .sort((a, b) => a.stamp - b.stamp);
    const inForce = revocations.filter(excludes);
    this.#lastNames = new Map([...renames, ...inForce].map(({ keyHex, name }) => [keyHex, name]));
    const { members, revoked, demoted, origins, signers } = this.membership;
    this.members = new Map(Array.from(members, ([name, host]) => [name, this.#describe(host)]));
    const lines = Array.from(this.members.values(), ({ name, keyHex, grant }) =>
      grant === undefined ? `${keyHex} ${name}` : `${keyHex} ${name} ${networksText(grant.networks)}`,
    );
    // Not every host stores what a demoted key has signed, so that must not change the hash.
    const isShared = ({ keyHex }: Host): boolean =>
      demoted.size === 0 || signers.has(origins.get(keyHex)!.byKeyHex);
    this.shutOutHash = hashOfLines(crypto, [
      ...revoked,
      ...Array.from(demoted, (keyHex) => `demoted ${keyHex}`),
      ...this.dropped()
        .filter(isShared)
        .map(({ keyHex }) => keyHex),
      ...checkpointLines(ledger),
    ]);
    this.hash = hashOfLines(crypto, [...lines, this.shutOutHash]);
    for (const admission of [
      ...(checkpoint?.roots ?? []).map(({ origin }) => origin),
      ...admissions.values(),
    ])
      if (admission.invitationId !== undefined)
        this.#uses.getOrInsertComputed(admission.invitationId, () => []).push(admission);
  }

  isRevoked(keyHex: string): boolean {
    return this.membership.revoked.has(canonicalHex(keyHex));
  }

  isDemoted(keyHex: string): boolean {
    return this.membership.demoted.has(canonicalHex(keyHex));
  }

  isWorker(keyHex: string): boolean {
    return this.membership.grants.has(keyHex) || this.isDemoted(keyHex);
  }

  isMember({ name, keyHex }: Host): boolean {
    return this.members.get(name)?.keyHex === keyHex;
  }

  isEphemeral(keyHex: string): boolean {
    return ((this.membership.origins.get(keyHex)?.flags ?? 0) & ADMISSION_FLAG.ephemeral) !== 0;
  }

  /** The content with which an admitted key is admitted again as it is. */
  repetitionOf(keyHex: string): Omit<AdmissionContent, 'clusterId'> {
    const { admitted, origins, grants } = this.membership;
    return {
      ...admitted.get(keyHex)!,
      flags: ADMISSION_FLAG.repeated | (this.isEphemeral(keyHex) ? ADMISSION_FLAG.ephemeral : 0),
      inviterKeyHex: origins.get(keyHex)?.inviterKeyHex,
      grant: grants.get(keyHex),
    };
  }

  /** The latest name of any key whose admission is still stored; otherwise the start of the key. */
  nameOf(keyHex: string): string {
    const { admitted, origins } = this.membership;
    return (
      admitted.get(keyHex)?.name ??
      this.#lastNames.get(keyHex) ??
      origins.get(keyHex)?.name ??
      keyHex.slice(0, 8)
    );
  }

  /**
   * The member that has taken the name of a revoked key. Of two admitted keys with one name the older wins,
   * so undoing the revocation would exclude that member.
   */
  successorOf({ name, keyHex }: Host): Host | undefined {
    const member = this.members.get(this.membership.vouched.get(keyHex)?.name ?? name);
    return member?.keyHex === keyHex ? undefined : member;
  }

  dropped(): AdmittedHost[] {
    const hosts = Array.from(this.membership.origins.keys(), (keyHex) => ({
      name: this.nameOf(keyHex),
      keyHex,
    }));
    return hosts
      .filter((host) => !this.isMember(host) && !this.isRevoked(host.keyHex))
      .map((host) => this.#describe(host));
  }

  isIdUsed(id: string): boolean {
    return this.#uses.has(id);
  }

  /** The keys that have joined with an invitation. The admissions of an ephemeral one do not name it. */
  usersOf({ id, issuerKeys }: Invitation): string[] {
    const uses = (this.#uses.get(id) ?? []).filter(({ byKeyHex }) => issuerKeys.includes(byKeyHex));
    return [...new Set(uses.map(({ keyHex }) => keyHex))];
  }

  /** The keys of all hosts that know the secret of an invitation. */
  holdersOf(invitation: Invitation): string[] {
    return [invitation.inviterKeyHex, ...invitation.issuerKeys, ...this.usersOf(invitation)];
  }

  /** Whether a host knows the secret of an invitation, and must not use or issue it any more. */
  isCompromised(invitation: Invitation): boolean {
    if (this.membership.revoked.size + this.membership.demoted.size === 0) return false;
    const holders = this.holdersOf(invitation);
    const barred = invitation.networks ? [invitation.inviterKeyHex, ...invitation.issuerKeys] : holders;
    return holders.some((key) => this.isRevoked(key)) || barred.some((key) => this.isDemoted(key));
  }

  /**
   * An invitation also counts as cancelled while a host that knows its secret is not admitted, because that
   * host could use it to get back in.
   */
  stateOf(invitation: Invitation, wallMs: number): InvitationInfo['state'] {
    if (!invitation.isReusable && this.usersOf(invitation).length > 0) return 'used';
    if (invitation.isClosed) return 'cancelled';
    const remainingMs = invitation.expiresMs - wallMs;
    if (remainingMs <= 0 || (remainingMs > REMAINING_MAX_MS && !invitation.isEphemeral)) return 'expired';
    const { admitted } = this.membership;
    const isKnownOutside = this.holdersOf(invitation).some((keyHex) => !admitted.has(keyHex));
    return isKnownOutside ? 'cancelled' : 'open';
  }

  #describe({ name, keyHex }: Host): AdmittedHost {
    const origin = this.membership.origins.get(keyHex);
    const grant = this.membership.grants.get(keyHex);
    const inviter = origin?.inviterKeyHex ?? keyHex;
    const invitedBy = inviter === keyHex ? undefined : { name: this.nameOf(inviter), keyHex: inviter };
    return {
      name,
      keyHex,
      invitedBy,
      invitationId: origin?.invitationId,
      isEphemeral: this.isEphemeral(keyHex),
      admittedMs: origin?.stamp ?? 0,
      ...(grant && { grant }),
    };
  }
}
