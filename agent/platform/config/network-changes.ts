/**
 * Compares the networks before and after a reload, and refuses changes that are impossible while a network
 * runs.
 */
import { OverlaydError } from '../base/errors.ts';
import type { NetworkConfig } from './run-config.ts';

export interface NetworkChanges {
  readonly added: readonly NetworkConfig[];
  readonly removed: readonly NetworkConfig[];
  /** Networks whose gateway, host-gateway or ip-range has changed. */
  readonly changed: readonly NetworkConfig[];
}

/** Keys that cannot change while the network runs, and why. */
const FIXED = {
  vni: 'it identifies the network on all hosts',
  tap: 'containers are attached to that interface',
  encrypted: "hosts would drop each other's traffic",
  subnet: 'its containers have addresses in it',
  subnet6: 'its containers have addresses in it',
  mtu: 'its containers have inherited it',
} as const satisfies Partial<Record<keyof NetworkConfig, string>>;

/** Throws OverlaydError if the change needs a restart, or two reloads. */
export function networkChanges(
  running: readonly NetworkConfig[],
  wanted: readonly NetworkConfig[],
): NetworkChanges {
  const before = new Map(running.map((network) => [network.name, network]));
  const names = new Set(wanted.map(({ name }) => name));
  const added = wanted.filter(({ name }) => !before.has(name));
  const removed = running.filter(({ name }) => !names.has(name));
  const changed: NetworkConfig[] = [];
  const fixed: string[] = [];
  for (const network of wanted) {
    const was = before.get(network.name);
    if (was === undefined) continue;
    fixed.push(...fixedKeys(was, network));
    const isChanged = (['gateway', 'gateway6', 'hostGateway', 'ipRange'] as const).some(
      (key) => was[key] !== network[key],
    );
    if (isChanged) changed.push(network);
  }
  if (fixed.length > 0) {
    throw new OverlaydError('OVL_RELOAD_NEEDS_RESTART', `reload refused: ${fixed.join('; ')}`, {
      hint: 'Nothing was changed. Undo the edit, or restart overlayd and recreate the containers on this network. Unnamed TAPs are numbered by position in the file: set tap= to keep the name.',
      details: { needRestart: ['networks'] },
    });
  }
  for (const network of added) refuseReuse(network, removed);
  return { added, removed, changed };
}

function fixedKeys(was: NetworkConfig, network: NetworkConfig): string[] {
  return (Object.keys(FIXED) as (keyof typeof FIXED)[])
    .filter((key) => was[key] !== network[key])
    .map((key) => {
      const values = `${String(was[key] ?? 'none')} to ${String(network[key] ?? 'none')}`;
      return `${key} of network "${network.name}" changed from ${values}, but ${FIXED[key]}`;
    });
}

/**
 * Refuses to reuse the VNI or TAP of a removed network: if the new one failed, the old one could not be
 * restored.
 */
function refuseReuse({ name, vni, tap }: NetworkConfig, removed: readonly NetworkConfig[]): void {
  const reused = removed.find((other) => other.vni === vni || other.tap === tap);
  if (reused === undefined) return;
  const what = reused.vni === vni ? `VNI ${vni}` : `TAP ${tap}`;
  throw new OverlaydError(
    'OVL_RELOAD_NEEDS_RESTART',
    `reload refused: network "${name}" reuses ${what} of the removed network "${reused.name}"`,
    {
      hint: `Nothing was changed. Remove "${reused.name}" and reload, then add "${name}" and reload again; or choose another value.`,
      details: { needRestart: ['networks'] },
    },
  );
}
