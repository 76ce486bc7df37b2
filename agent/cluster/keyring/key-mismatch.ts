/**
 * Advice about a machine whose gossip keys differ from those of this host. A revoked machine must never get
 * the keys.
 */
import type { Banned } from '../../../proto/swim/interface.ts';
import { CUT_OFF } from '../../platform/base/findings/causes.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { someNames } from '../../platform/base/findings/limits.ts';
import { aged } from '../../platform/base/findings/notices.ts';
import { ANY_INVITE, returnToEarlierCluster } from '../../platform/base/invite-advice.ts';
import { setting } from '../../platform/base/setting.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';

export interface KeySource {
  readonly isEncrypted: boolean;
  /** The keys come from a closed cluster, not from a keyring file. */
  readonly isClosed: boolean;
}

/** `senders`: when the last message from each IP address arrived, if it could not be decrypted. */
export function checkUndecryptable(
  now: number,
  senders: ReadonlyMap<string, number>,
  revoked: readonly Banned[],
  isClosed = false,
  shown = (ip: string): string => ip,
): Finding[] {
  const sharing =
    'That host has no keyring, or other keys. Give it the same key file in its setting "keyring", or compare "overlayd keyring ls" on both hosts.';
  const findings = [...senders].flatMap(([ip, atMs]) => {
    const what = `gossip from ${shown(ip)} cannot be decrypted with any key of this host`;
    const fix = isClosed ? closedFix(ip, revoked) : unlessRevoked(sharing, ip, revoked);
    return aged({ check: 'keyring', severity: 'warn', what, cure: fix, possibleCauses: CUT_OFF }, now - atMs);
  });
  return limited(findings);
}

/**
 * Replaces `checkUndecryptable` on the only host that a closed cluster has ever had. The members of an
 * earlier cluster keep calling the address of a host that was reinstalled.
 */
export function checkEarlierCluster(
  now: number,
  senders: ReadonlyMap<string, number>,
  { nodeName, isInit }: Pick<RunConfig, 'nodeName' | 'isInit'>,
): Finding[] {
  if (senders.size === 0) return [];

  const latestMs = Math.max(...senders.values());
  const finding: Finding = {
    check: 'keyring',
    severity: 'warn',
    what: `gossip from ${someNames([...senders.keys()])} cannot be decrypted, and this host is the only member of its cluster: this machine may belong to an earlier cluster`,
    cure: `${returnToEarlierCluster(nodeName, isInit)} Only if the sender is a new host, give it a token from ${ANY_INVITE}.`,
    possibleCauses: CUT_OFF,
  };
  return aged(finding, now - latestMs);
}

/** The name of the revoked host because of which this IP address is blocked. */
export function revokedAt(ip: string, revoked: readonly Banned[]): string | undefined {
  return revoked.find(({ addr }) => addr?.ip === ip)?.name;
}

/** `fix`: the advice to share keys with the machine at `ip`. */
export function unlessRevoked(fix: string, ip: string, revoked: readonly Banned[]): string {
  const known = revokedAt(ip, revoked);
  if (known !== undefined) return revokedFix(known);
  // A host that was down when it was revoked has no known address.
  const names = revoked.filter(({ addr }) => addr === undefined).map(({ name }) => name);
  if (names.length === 0) return fix;
  return `If that machine is a revoked host (${someNames(names)}), stop overlayd there and give it no keys. Otherwise: ${fix}`;
}

export function closedFix(ip: string, revoked: readonly Banned[]): string {
  const sharing = `A member fetches the key by itself within seconds. To add a host, give it a token from ${ANY_INVITE}.`;
  const known = revokedAt(ip, revoked);
  return known === undefined ? unlessRevoked(sharing, ip, revoked) : revokedFix(known, true);
}

/** The advice about a machine at the blocked address of the revoked host `name`. */
export function revokedFix(name: string, isClosed = false): string {
  const stop = `If ${name} still runs there, stop overlayd there, and remove it from ${setting('join')}.`;
  return isClosed
    ? `If another member has that address now, ${unblockFix(name)} ${stop} If ${name} was reinstalled, give it a token from ${ANY_INVITE}.`
    : `If another host has that address now, or ${name} was reinstalled, ${unblockFix(name)} ${stop}`;
}

/** The end of a sentence that tells how to free the address of the revoked host `name`. */
export function unblockFix(name: string): string {
  return `run "overlayd identities forget ${name}" on an administrator. That frees the name and the address of ${name}, and its key stays revoked.`;
}
