/** Findings about host keys that are not accepted: this host's own, and those of running peers. */
import type { GrantedNetworks } from '../../../proto/state/grant.ts';
import type { Identities } from '../../../proto/state/trust/identities.ts';
import type { SwimNode } from '../../../proto/swim/interface.ts';
import { decodeMeta } from '../../../proto/swim/meta.ts';
import { CAUSE } from '../../platform/base/findings/causes.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { keyText } from './identity-names.ts';
import { ANY_INVITE, inviteWith } from '../../platform/base/invite-advice.ts';

export type KeyFinding = Finding & { readonly cure: string };

const finding = (what: string, fix: string): KeyFinding => ({
  check: 'identity',
  severity: 'error',
  what,
  cure: fix,
});

/** `networks` are those that this host had as a worker. */
export function revokedSelfFinding(
  { admitted }: Identities,
  self: string,
  by: string,
  networks: GrantedNetworks | undefined,
): KeyFinding {
  const again =
    admitted === undefined
      ? `To add it again, run "overlayd identities forget ${self}" on a member, and start this host with an empty state directory.`
      : `To add it again, run "overlayd leave --forget" here, and join with a token from ${inviteWith(networks)}.`;
  const undo = `If "overlayd revoke" was a mistake, run "overlayd revoke --undo ${self}" on a member instead.`;
  const what = `this host was revoked by ${by}, so other hosts reject it`;
  return { ...finding(what, `${again} ${undo}`), id: CAUSE.excluded };
}

export function checkSelfListed({ listed }: Identities, self: string, keyHex: string): KeyFinding[] {
  if (listed === undefined || listed.get(self)?.keyHex === keyHex) return [];
  return [
    finding(
      'the list of identities does not contain this host with its current key, so hosts with such a list reject it',
      `Add this line to the identities file: ${self} ${keyText(keyHex)}`,
    ),
  ];
}

export function rejectedFinding(identities: Identities, peer: string, keyHex: string): KeyFinding {
  const { listed, admitted } = identities;
  const rejecting = (why: string): string => `rejecting ${peer}, ${why}; its announcements are ignored`;
  if (admitted !== undefined && admitted.get(peer)?.keyHex !== keyHex) {
    const invite = admitted.has(peer)
      ? inviteWith(identities.networksOf(peer), `--replace ${peer}`)
      : ANY_INVITE;
    return finding(
      rejecting('whose key has not been admitted'),
      `To admit it, give it a token from ${invite}.`,
    );
  }
  if (listed === undefined) {
    const holder = identities.nameOf(identities.usableKeyOf(peer) ?? '') ?? peer;
    const fix =
      holder === peer
        ? `If it was reinstalled, run: overlayd identities forget ${peer}`
        : `Change its setting "node-name", because "${peer}" stays reserved as a former name of "${holder}".`;
    return finding(rejecting('whose key differs from the one first seen'), fix);
  }
  const line = `"${peer} ${keyText(keyHex)}"`;
  const [why, edit] = listed.has(peer)
    ? ['whose key differs from the one in the list of identities', `replace its line with ${line} in`]
    : ['which is not in the list of identities', `add the line ${line} to`];
  return finding(rejecting(why), `To accept it, ${edit} the identities file and send SIGHUP.`);
}

/**
 * A rejected key is a problem only while a member with that name runs and its current run is not accepted.
 */
export function checkRejected(identities: Identities, swim: Pick<SwimNode, 'member'>): Finding[] {
  const refused = identities.refusedKeys();
  if (refused.size === 0) return [];
  const pins = new Map(Array.from(identities.pins(), (pin) => [pin.name, pin]));
  const findings = [...refused].flatMap(([name, keys]) => {
    const member = swim.member(name);
    if (member?.state !== 'alive' && member?.state !== 'suspect') return [];
    const pin = pins.get(name);
    const isAccepted =
      pin !== undefined &&
      pin.minEpoch === decodeMeta(member.meta)?.epoch &&
      pin.keyHex === identities.usableKeyOf(name);
    const latest = [...keys].at(-1);
    return isAccepted || latest === undefined ? [] : [rejectedFinding(identities, name, latest)];
  });
  return limited(findings);
}
