/**
 * Findings of the doctor about reusable tokens. Nobody watches an instance of an autoscaling group, so the
 * issuers must report that its token no longer works.
 */
import type { EnrolmentEvent, EnrolmentNode, InvitationInfo } from '../../../proto/enrolment/interface.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { limited } from '../../platform/base/finding.ts';
import type { Finding } from '../../platform/base/finding.ts';
import { NEW_GROUP_TOKEN } from '../identity/group-advice.ts';

type Node = Pick<EnrolmentNode, 'invitations' | 'members'>;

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
  /** The host that each token has turned away last, by the ID of the token. */
  readonly #refused = new Map<
    string,
    { readonly name: string; readonly keyHex: string; readonly atMs: number }
  >();

  constructor(node: Node, self: string) {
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
      findings.push(finding('info', what, NEW_GROUP_TOKEN));
    }
    for (const { id, expiresMs, issuers } of ofGroups) {
      if (expiresMs - wallMs > EXPIRY_NOTICE_MS || !issuers.includes(this.#self)) continue;
      const what = `the ephemeral token ${id} expires at ${new Date(expiresMs).toISOString()}, and its launch template then stops working`;
      findings.push(
        finding(hasGroup ? 'warn' : 'info', what, `${NEW_GROUP_TOKEN} Then run "overlayd invite rm ${id}".`),
      );
    }
    return limited(findings);
  }

  #checkRefusals({ id, state, isEphemeral }: InvitationInfo, open: readonly InvitationInfo[]): Finding | [] {
    const host = this.#refused.get(id);
    if (host === undefined || state === 'open' || this.#node.members().get(host.name)?.keyHex === host.keyHex)
      return [];
    const isReplaced = open.some((other) => other.isEphemeral === isEphemeral);
    if (monotonicMs() - host.atMs >= REPORTED_MS[isReplaced ? 'replaced' : 'alone']) return [];
    const fix = isEphemeral
      ? NEW_GROUP_TOKEN
      : 'Give them a token from "overlayd invite --reusable --ttl DURATION".';
    return finding(
      'warn',
      `token ${id} ${state === 'expired' ? 'has expired' : 'was cancelled'}, and is turning hosts away, most recently "${host.name}"`,
      `${fix} If these hosts are to stay out, nothing needs to be done.`,
    );
  }
}
