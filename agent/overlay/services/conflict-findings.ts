/**
 * Describes unrelated containers under one name (name-conflicts.ts), for the doctor and the
 * log. Records do not name the runtime of a container, so the fixes name both Docker and Podman. No fix says
 * which container to remove, because a restart makes the original look like the newer one.
 */
import type { ConflictingContainer, NameConflict } from './name-conflicts.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { listed, listedHosts } from '../../platform/base/findings/limits.ts';
import { quoted } from '../../platform/base/shell.ts';

const check = 'duplicate-name';
const POD_NAME = /\.pod\.cluster\.local$/;
const OWN_NETWORK = 'create a network with "overlayd networks create NETWORK"';
const REPLICAS =
  'If they are replicas, give each the label overlayd.service=NAME, with Podman the network option service=NAME, or with CNI the argument SERVICE=NAME.';

/**
 * One finding covers each set of hosts or projects, because a project has several containers. `isUsed` tells
 * whether a client of this host has connected to a name.
 */
export function conflictFindings(
  network: string,
  conflicts: readonly NameConflict[],
  isUsed: (name: string) => boolean,
): Finding[] {
  const groups = new Map<string, NameConflict[]>();
  for (const conflict of conflicts) {
    const { kind, containers } = conflict;
    const parties = containers.map(({ host, project }) => (kind === 'copies' ? host : project));
    const key = JSON.stringify([kind, isOfPods(conflict), ...new Set(parties)]);
    groups.getOrInsertComputed(key, () => []).push(conflict);
  }
  return Array.from(groups.values(), (group) =>
    group[0]!.kind === 'copies' ? copiesFinding(network, group) : projectsFinding(network, group, isUsed),
  );
}

export function describeContainer({ name, host, project }: ConflictingContainer): string {
  return `"${name}" on ${host}${project === undefined ? '' : ` (project ${project})`}`;
}

function copiesFinding(network: string, group: readonly NameConflict[]): Finding {
  const containers = group.flatMap((conflict) => conflict.containers);
  const what = `containers on network "${network}" have the same name, so connections to ${namesIn(group)} are balanced over them: ${describeAll(group)}`;
  if (group.some(isOfPods)) {
    const hosts = listedHosts(new Set(containers.map(({ host }) => host)));
    const cure = `Kubernetes has replaced the pod, but the earlier one is still running. If this lasts, start the kubelet on the Node that has not stopped it, which is one of ${hosts}.`;
    return { check, severity: 'warn', what, cure };
  }

  const names = new Set(containers.map(({ name }) => name));
  const target = names.size === 1 ? quoted(containers[0]!.name) : 'CONTAINER';
  // A renamed container keeps its aliases, and would only hide the conflict.
  const separate = group.some(({ hasAlias }) => hasAlias)
    ? `If both are needed, ${OWN_NETWORK}, and move one of them there with its clients.`
    : `If both are needed, rename one with "docker rename ${target} NAME" or "podman rename ${target} NAME", or recreate it if the name is also its host name or alias.`;
  return { check, severity: 'warn', what, cure: `${removal(target)} ${separate} ${REPLICAS}` };
}

/** Projects often share a reverse proxy's network, and a service name such as `app` that no client uses. */
function projectsFinding(
  network: string,
  group: readonly NameConflict[],
  isUsed: (name: string) => boolean,
): Finding {
  const isHarmful = group.some(({ hasClients, names }) => hasClients === true || names.some(isUsed));
  const effect = `connections to ${namesIn(group)} ${isHarmful ? 'are' : 'would be'} balanced over them`;
  const separate = `To separate the projects, ${OWN_NETWORK}, name it in the Compose file of one project, and start that project again. If they must share the network, rename the service in one of them.`;
  return {
    check,
    severity: isHarmful ? 'warn' : 'info',
    what: `containers of different projects share a name on network "${network}", so ${effect}: ${describeAll(group)}`,
    cure: `${separate} ${removal('CONTAINER')} ${REPLICAS}`,
  };
}

function removal(container: string): string {
  return `If one was started by mistake, save any data that it has received, and remove it on its host with "docker rm -f ${container}" or "podman rm -f ${container}".`;
}

function isOfPods({ containers }: NameConflict): boolean {
  return containers.every(({ name }) => POD_NAME.test(name));
}

function namesIn(group: readonly NameConflict[]): string {
  const names = new Set(group.flatMap((conflict) => conflict.names));
  return listed([...names].sort().map((name) => `"${name}"`));
}

function describeAll(group: readonly NameConflict[]): string {
  const texts = new Set(group.flatMap(({ containers }) => containers.map(describeContainer)));
  return listed([...texts].sort());
}
