/**
 * Findings of the doctor about tokens. Nobody watches an instance of an autoscaling group, so the issuers
 * must report that its token no longer works.
 */
import type { EnrolmentEvent, EnrolmentNode, InvitationInfo } from '../../../proto/enrolment/interface.ts';
import { NEVER_MS } from '../../../proto/enrolment/invitation.ts';
import { isSameAddress } from '../../../proto/swim/peer.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { formatHostPort } from '../../platform/config/address.ts';
import { movedAddress } from '../../platform/config/node-defaults.ts';
import { SOME_NETWORKS, inviteWith, newGroupToken } from '../../platform/base/invite-advice.ts';

type Node = Pick<EnrolmentNode, 'invitations' | 'members' | 'addressOf'>;

const HOUR_MS = 3_600_000;
const EXPIRY_NOTICE_MS = 7 * 24 * HOUR_MS;
/** An instance asks only once. Its refusal is reported for a day, or for an hour if another token is open. */
const REPORTED_MS = { alone: 24 * HOUR_MS, replaced: HOUR_MS };

const finding = (severity: Finding['severity'], what: string, cure: string): Finding => ({
  check: 'token',
  severity,
  what,
  cure,
});

export class TokenFindings {
  readonly #node: Node;
  readonly #self: string;
  readonly #otherIps: () => Promise<readonly string[]>;
  /** The host that each token has turned away last, by the ID of the token. */
  readonly #refused = new Map<
    string,
    { readonly name: string; readonly keyHex: string; readonly atMs: number }
  >();

  constructor(node: Node, self: string, otherIps: () => Promise<readonly string[]>) {
    this.#otherIps = otherIps;
    this.#node = node;
    this.#self = self;
  }

  handle(event: EnrolmentEvent): void {
    if (event.type !== 'refused' || !['expired', 'cancelled'].includes(event.refusal.reason)) return;
    const now = monotonicMs();
    for (const [id, { atMs }] of this.#refused) if (now - atMs >= REPORTED_MS.alone) this.#refused.delete(id);
    this.#refused.set(event.invitationId, { ...event.host, atMs: now });
  }

  list(wallMs: number): Finding[] {
    const members = this.#node.members();
    if (members.get(this.#self)?.isEphemeral !== false) return [];
    const tokens = this.#node.invitations().filter(({ isReusable }) => isReusable);
    const open = tokens.filter(({ state }) => state === 'open');
    const ofGroups = open.filter(({ isEphemeral }) => isEphemeral);
    const hasGroup = [...members.values()].some(({ isEphemeral }) => isEphemeral);
    const findings = tokens.flatMap((token) => this.#checkRefusals(token, open));
    if (hasGroup && ofGroups.length === 0 && findings.length === 0) {
      const what = 'all ephemeral tokens have expired or were cancelled, so no instance can join or return';
      findings.push(finding('info', what, newGroupToken()));
    }
    for (const token of ofGroups) {
      const { id, expiresMs, issuers } = token;
      if (expiresMs - wallMs > EXPIRY_NOTICE_MS || !issuers.includes(this.#self)) continue;
      const what = `the ephemeral token ${id} expires at ${new Date(expiresMs).toISOString()}, and its launch template then stops working`;
      findings.push(finding(hasGroup ? 'warn' : 'info', what, replacementOf(token)));
    }
    return limited(findings);
  }

  /** Reports this inviter's open tokens that lead neither to an issuer nor to a worker that forwards. */
  async checkAddresses(): Promise<Finding[]> {
    const node = this.#node;
    const workers = [...node.members().values()].flatMap(({ name, grant }) => (grant ? name : []));
    const findings: Finding[] = [];
    for (const token of node.invitations()) {
      const { id, state, issuers, addresses, isReusable } = token;
      if (state !== 'open' || addresses === undefined) continue;
      const tried = addresses.flatMap((addr) => [addr, movedAddress(addr) ?? addr]);
      const isReached = (name: string): boolean => {
        const addr = node.addressOf(name);
        return addr === undefined ? issuers.includes(name) : tried.some((each) => isSameAddress(each, addr));
      };
      if ([...issuers, ...workers].some(isReached)) continue;
      if ((await this.#otherIps()).some((ip) => addresses.some((addr) => addr.ip === ip))) continue;
      const shown = addresses.map(({ ip, port }) => formatHostPort(ip, port)).join(' or ');
      const what = `token ${id} admits no host, because none of its issuers has the address ${shown} any more`;
      const once = `Repeat the command that created it, and run "overlayd invite rm ${id}".`;
      findings.push(isReusable ? finding('warn', what, replacementOf(token)) : finding('info', what, once));
    }
    return limited(findings);
  }

  #checkRefusals(token: InvitationInfo, open: readonly InvitationInfo[]): Finding | [] {
    const { id, state, isEphemeral } = token;
    const host = this.#refused.get(id);
    if (host === undefined || state === 'open' || this.#node.members().get(host.name)?.keyHex === host.keyHex)
      return [];
    const isReplaced = open.some((other) => other.isEphemeral === isEphemeral);
    if (monotonicMs() - host.atMs >= REPORTED_MS[isReplaced ? 'replaced' : 'alone']) return [];
    return finding(
      'warn',
      `token ${id} ${state === 'expired' ? 'has expired' : 'was cancelled'}, and is turning hosts away, most recently "${host.name}"`,
      `${renewalOf(token)} If these hosts are to stay out, nothing needs to be done.`,
    );
  }
}

/** The new token has the limits of the old one. A cancelled token may have given too many networks. */
function renewalOf({ state, isEphemeral, expiresMs, networks }: InvitationInfo): string {
  if (state === 'cancelled' && isEphemeral) return newGroupToken();
  const options = `--reusable${isEphemeral ? ' --ephemeral' : ''}${expiresMs === NEVER_MS ? '' : ' --ttl DURATION'}`;
  const command = inviteWith(networks && state === 'cancelled' ? SOME_NETWORKS : networks, options);
  return isEphemeral ? newGroupToken(command) : `Give new hosts a token from ${command}.`;
}

const replacementOf = (token: InvitationInfo): string =>
  `${renewalOf(token)} Then run "overlayd invite rm ${token.id}".`;
