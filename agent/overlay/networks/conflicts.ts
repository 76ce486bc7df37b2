/** Describes conflicts between network definitions, and how to fix them. */
import type { NetworkConflict, NetworkResolution, ResolvedNetwork } from '../../../proto/networks/resolve.ts';
import type { NetworkValue } from '../../../proto/state/values/network.ts';
import type { Log } from '../../platform/base/log.ts';
import type { NetworkConflictEntry } from './schemas.ts';

export function describeConflict(conflict: NetworkConflict): NetworkConflictEntry {
  const { reason, owner, rejected, rejectedId, standing } = conflict;
  const { name, vni, made } = rejected;
  const other = authorOf(standing);
  const remove = `"overlayd networks rm ${rejectedId}"`;
  const configure = `change or remove --network name=${name} on ${owner}`;
  if (isHalfEncrypted(conflict)) {
    const [encrypted, clear] = rejected.encrypted ? [owner, other] : [other, owner];
    return {
      reason,
      message: `network "${name}" is encrypted on ${encrypted} and unencrypted on ${clear}: no traffic passes between these hosts`,
      hint:
        made === undefined
          ? `Use the same setting on all hosts: ${configure}.`
          : `Remove the newer network: ${remove}.`,
    };
  }
  switch (reason) {
    case 'same-name': {
      const apart =
        made === undefined ? '' : `; the network of ${owner} continues separately, as ${rejectedId}`;
      return {
        reason,
        message: `${owner} and ${other} define network "${name}" differently (${differing(rejected, standing.value)}): the definition of ${other} wins${apart}`,
        hint:
          made === undefined
            ? `Use the same name, VNI, subnet, gateway and MTU on all hosts: ${configure}.`
            : `Move the containers to the winning network, then remove the other: ${remove}.`,
      };
    }
    case 'same-vni':
      return {
        reason,
        message: `${owner} uses VNI ${vni} for network "${name}", and ${other} uses it for "${standing.value.name}": no host can be attached to both`,
        hint:
          made === undefined
            ? `Give one of them another VNI: ${configure}.`
            : `Remove "${name}" and create it again to get another VNI: ${remove}.`,
      };
    default:
      return {
        reason,
        message: `subnet ${rejected.subnet}, chosen for network "${name}", overlaps that of "${standing.value.name}": they are isolated, but no container can be on both`,
        hint: `Ignore this, or remove "${name}" and create it again to get another subnet: ${remove}.`,
      };
  }
}

/** Whether only one of the two definitions is encrypted. Each side then drops the other's frames. */
export function isHalfEncrypted({ rejected, standing }: NetworkConflict): boolean {
  return rejected.vni === standing.value.vni && rejected.encrypted !== standing.value.encrypted;
}

function differing(rejected: NetworkValue, standing: NetworkValue): string {
  const fields = ['vni', 'subnet', 'subnet6', 'gateway', 'mtu', 'encrypted'] as const;
  const differ = fields.filter((field) => rejected[field] !== standing[field]);
  const texts = differ.map((field) => `${field} ${rejected[field] || '-'} and ${standing[field] || '-'}`);
  return texts.join(', ') || 'labels, IPv6 or purpose';
}

function authorOf({ made, definers }: ResolvedNetwork): string {
  return made?.made.creator ?? definers[0] ?? 'another host';
}

/** The conflicts that a network has won or lost. */
export function conflictsOf(
  network: ResolvedNetwork,
  { conflicts }: NetworkResolution,
): NetworkConflictEntry[] {
  const concerned = conflicts.filter(
    ({ rejectedId, standing }) => rejectedId === network.id || standing.id === network.id,
  );
  return concerned.map(describeConflict);
}

/** Logs each conflict once. */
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
      const { message, hint } = describeConflict(conflict);
      const { name: network, vni } = rejected;
      const fields = { peer: owner, network, vni, standing: standing.value.name, reason };
      this.#log[isHalfEncrypted(conflict) ? 'error' : 'warn'](fields, `${message}. ${hint}`);
    }
    this.#reported = seen;
  }
}
