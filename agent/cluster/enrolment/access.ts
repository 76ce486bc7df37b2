/**
 * Checks the settings that decide who can join this host. A host without a membership or a keyring runs
 * alone, and only the setting `open` lets any machine join. A host that expects other hosts must not run
 * alone, because it would look healthy while its containers are cut off.
 */
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { someNames } from '../../platform/base/findings/limits.ts';
import { setting } from '../../platform/base/setting.ts';
import { formatHostPort } from '../../platform/config/address.ts';
import type { RunConfig, Seed } from '../../platform/config/run-config.ts';
import { ClusterFile } from '../../platform/store/cluster-file.ts';
import { membersBefore } from '../../platform/store/known-peers.ts';
import { ROSTER_FILE } from '../../platform/store/roster-file.ts';
import { StateFile } from '../../platform/store/state-file.ts';
import { joinRefusal } from '../gossip/join-refusal.ts';

/** Throws OverlaydError if a daemon must not start with these settings and its state directory. */
export function checkAccess(config: RunConfig): void {
  const { stateDir, isOpen, gossipEncryption } = config;
  if (new ClusterFile(stateDir).exists()) return;

  const closing = closingSetting(config);
  if (closing !== undefined && isOpen) {
    throw new OverlaydError('OVL_CONFIG_INVALID', `the setting "open" contradicts ${closing}`, {
      hint: `For a closed cluster, remove ${setting('open')}.`,
      exitCode: 2,
    });
  }
  if (closing !== undefined || isOpen || gossipEncryption === 'required') return;

  if (gossipEncryption === 'transition') throw unannouncedTransition();
  const peers = formerPeers(stateDir);
  if (peers.length > 0) throw formerCluster(peers);
  checkNoSeeds(config.join);
}

/** For a host that runs alone. Throws OverlaydError. */
export function checkNoSeeds(seeds: readonly Seed[]): void {
  if (seeds.length === 0) return;
  const addresses = seeds.map(({ host, port }) => formatHostPort(host, port));
  throw joinRefusal(addresses, `To run alone, remove ${setting('join')}.`);
}

/** `open` stays in the configuration when a running cluster is closed, so it does not prevent a start. */
export function checkUnusedOpen({ isOpen, gossipEncryption }: RunConfig, isClosed: boolean): Finding[] {
  if (!isOpen || (!isClosed && gossipEncryption !== 'required')) return [];
  const what = isClosed
    ? 'the setting "open" has no effect in a closed cluster, but would open this host to any machine if it lost its state directory'
    : 'the setting "open" has no effect, because hosts need the keyring';
  const cure = `Remove ${setting('open')}, and restart overlayd.`;
  return [{ check: 'config', severity: 'info', what, cure }];
}

export const RUNS_ALONE = {
  check: 'membership',
  severity: 'info',
  what: 'this host runs alone, and no other host can join it',
  cure: 'To create a cluster, run "overlayd init". To join one, run the command that "overlayd invite" prints on a member.',
} satisfies Finding;

function closingSetting({ isInit, isKubernetes, token }: RunConfig): string | undefined {
  if (token !== undefined) return 'the token in the setting "join"';
  if (isKubernetes) return 'the setting "kubernetes"';
  return isInit ? 'the setting "init"' : undefined;
}

/** A host that stops without containers leaves its cluster, and only the roster remembers it then. */
function formerPeers(stateDir: string): string[] {
  const roster = new StateFile(stateDir, ROSTER_FILE).peek();
  return [...new Set([...membersBefore(stateDir), ...roster.map(({ ip }) => ip)])];
}

function formerCluster(peers: readonly string[]): OverlaydError {
  const message = `this host was in a cluster with ${someNames(peers)}, but has no membership, no keyring and no setting "open"`;
  const steps = [
    `To stay in an open cluster, which any machine can join, set ${setting('open', true)}.`,
    'To close that cluster, run "overlayd init --adopt" while its hosts run, also before an upgrade.',
    `If the cluster has a keyring, set ${setting('keyring')}.`,
    'To give up that cluster, remove the setting "join", and run "overlayd leave --forget" and "overlayd init".',
  ];
  return new OverlaydError('OVL_OPEN_CLUSTER', message, { hint: steps.join(' '), exitCode: 2 });
}

function unannouncedTransition(): OverlaydError {
  const message = 'gossip encryption is in transition, which lets any machine join without the keyring';
  return new OverlaydError('OVL_OPEN_CLUSTER', message, {
    hint: `Set ${setting('open', true)} until all hosts have the keyring. If they have it, remove ${setting('gossip-encryption')}.`,
    exitCode: 2,
  });
}
