/**
 * Describes conflicts between network definitions, and how to fix them. The advice never removes a network
 * that is in use, nor one that protects its containers better than the network that would remain.
 */
import { lostProtectionText } from '../../../../proto/networks/protections.ts';
import { originOf } from '../../../../proto/networks/resolve.ts';
import type {
  NetworkConflict,
  NetworkResolution,
  ResolvedNetwork,
} from '../../../../proto/networks/resolve.ts';
import type { NetworkValue } from '../../../../proto/state/values/network.ts';
import { listed } from '../../../platform/base/findings/limits.ts';
import type { Log } from '../../../platform/base/log.ts';
import type { NetworkConflictEntry } from '../schemas.ts';

/** Whether the network with this ID has containers or a TAP on some host, or is in a host's configuration. */
export type IsInUse = (id: string) => boolean;

export function describeConflict(conflict: NetworkConflict, isInUse: IsInUse): NetworkConflictEntry {
  return { reason: conflict.reason, message: messageOf(conflict), hint: adviceFor(conflict, isInUse) };
}

function messageOf(conflict: NetworkConflict): string {
  const { reason, owner, rejected, rejectedId, standing } = conflict;
  const { name, vni, made } = rejected;
  const other = authorOf(standing);
  if (reason === 'same-subnet')
    return `subnet ${rejected.subnet}, chosen for network "${name}", overlaps that of "${standing.value.name}": they are isolated, but no container can be on both`;
  if (reason === 'same-vni')
    return `${owner} uses VNI ${vni} for network "${name}", and ${other} uses it for "${standing.value.name}": no host can be attached to both`;
  const apart = made === undefined ? '' : `; the network of ${owner} continues separately, as ${rejectedId}`;
  if (!isHalfEncrypted(conflict))
    return `${owner} and ${other} define network "${name}" differently (${differencesText(rejected, standing.value)}): the definition of ${other} wins${apart}`;
  const [encrypted, unencrypted] = rejected.encrypted ? [owner, other] : [other, owner];
  return `network "${name}" is encrypted on ${encrypted} and unencrypted on ${unencrypted}: no traffic passes between the two${apart}`;
}

function adviceFor(conflict: NetworkConflict, isInUse: IsInUse): string {
  const { reason, owner, rejected, rejectedId, standing } = conflict;
  const remove = ({ name }: NetworkValue, id: string): string => {
    const command = `"overlayd networks rm ${id}"`;
    if (reason === 'same-name') return `Remove the network that no container uses: ${command}.`;
    return `Remove "${name}", which no container uses, and create it again with the same options, but another ${reason === 'same-vni' ? 'VNI' : 'subnet'}: ${command}.`;
  };
  const mayRemove = (id: string, value: NetworkValue, remaining: NetworkValue): boolean =>
    !isInUse(id) && (reason !== 'same-name' || lostProtectionText(value, remaining) === undefined);
  const kept = standing.made ?? standing.value;
  if (rejected.made !== undefined && mayRemove(rejectedId, rejected, kept))
    return remove(rejected, rejectedId);
  if (standing.made !== undefined && mayRemove(standing.id, kept, rejected)) return remove(kept, standing.id);
  if (rejected.made === undefined) {
    const goal =
      reason === 'same-vni'
        ? 'Give one of them another VNI'
        : 'Use the same name, VNI, subnet, gateway and encryption on all hosts';
    return `${goal}: change or remove "${rejected.name}" in the setting "networks" on ${owner}.`;
  }
  if (reason === 'same-subnet') return 'Ignore this, unless a container needs both networks.';
  const show = '"overlayd networks ls" shows the IDs, and "overlayd networks inspect ID" the containers';
  if (reason === 'same-vni')
    return `Both networks are in use. Stop the containers of one of them; "overlayd doctor" then shows the next step. ${show}.`;
  const lostText = lostProtectionText(rejected, kept);
  const stop = (which: string): string =>
    `Stop the containers on ${which}; "overlayd doctor" then shows how to remove it. ${show}.`;
  if (lostText === undefined) return stop(`the network of ${owner}`);
  if (lostProtectionText(kept, rejected) !== undefined)
    return `Each network has a protection that the other lacks. Move the containers to a network with another name, and then remove both. ${show}.`;
  const weaker = `the network of ${authorOf(standing)}, which is not ${lostText}`;
  if (standing.definers.length === 0) return stop(weaker);
  return `Remove ${weaker}, from the configuration of ${listed(standing.definers)}.`;
}

/**
 * Whether only one of two definitions with the same name or VNI is encrypted. Each side then drops the
 * other's frames.
 */
export function isHalfEncrypted({ reason, rejected, standing }: NetworkConflict): boolean {
  return reason !== 'same-subnet' && rejected.encrypted !== standing.value.encrypted;
}

function differencesText(rejected: NetworkValue, standing: NetworkValue): string {
  const fields = ['vni', 'subnet', 'subnet6', 'gateway', 'mtu', 'encrypted'] as const;
  const isMtuGiven = [rejected, standing].some(({ made }) => made?.chosen.mtu === false);
  const differ = fields.filter(
    (field) => rejected[field] !== standing[field] && (field !== 'mtu' || isMtuGiven),
  );
  const texts = differ.map((field) => `${field} ${rejected[field] || '-'} and ${standing[field] || '-'}`);
  return texts.join(', ') || 'labels, options, IPv6 or being internal';
}

function authorOf(network: ResolvedNetwork): string {
  return originOf(network)?.creator ?? network.definers[0] ?? 'another host';
}

/** The conflicts that a network has won or lost. */
export function conflictsOf(network: ResolvedNetwork, { conflicts }: NetworkResolution): NetworkConflict[] {
  return conflicts.filter(
    ({ rejectedId, standing }) => rejectedId === network.id || standing.id === network.id,
  );
}

/**
 * Logs each conflict once. The log names no network to remove, because the records of its users may arrive
 * later.
 */
export class ConflictReporter {
  readonly #log: Log;
  #reported = new Set<string>();

  constructor(log: Log) {
    this.#log = log;
  }

  check({ conflicts }: NetworkResolution): void {
    const seen = new Set<string>();
    for (const conflict of conflicts) {
      const { owner, rejected, rejectedId, standing, reason } = conflict;
      const key = JSON.stringify([reason, owner, rejectedId, rejected.vni, standing.id]);
      seen.add(key);
      if (this.#reported.has(key)) continue;
      const { name: network, vni } = rejected;
      const hint =
        rejected.made === undefined ? adviceFor(conflict, () => true) : '"overlayd doctor" shows the fix.';
      const fields = { peer: owner, network, vni, standing: standing.value.name, reason };
      this.#log[isHalfEncrypted(conflict) ? 'error' : 'warn'](fields, `${messageOf(conflict)}. ${hint}`);
    }
    this.#reported = seen;
  }
}
