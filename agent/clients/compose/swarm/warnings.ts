/** Names what Swarm would do with a file, and neither Compose nor the override does. */
import { listed } from '../../../platform/base/findings/limits.ts';
import type { Deployment } from '../cluster.ts';
import { isEngineSocket } from '../host-ties/docker-api.ts';
import { knownKind } from '../host-ties/proxies.ts';
import { networksOf } from '../networks.ts';
import type { PlacedService } from '../placement.ts';
import { containersPerHost } from '../project.ts';
import type { Project } from '../project.ts';
import { hasMesh } from '../published-ports.ts';
import { groupedBy, quotedNames, servicesThat } from '../service-groups.ts';
import { deployLabels, hasRefusedAttempts, templatesOf } from './settings.ts';
import { STACK_KEY, isStackFile, isSwarmJob, needsDeclaration, swarmName } from './stack-file.ts';
import { FILE_KINDS, refusedSettings } from './swarm-only.ts';

/** The keys that Compose or the override acts on. Any other key gets a warning, also a future one. */
const EFFECTIVE = {
  deploy: ['mode', 'replicas', 'labels', 'endpoint_mode', 'placement', 'resources', 'restart_policy'],
  placement: ['constraints', 'max_replicas_per_node'],
  reservations: ['memory', 'devices'],
  restart_policy: ['condition', 'max_attempts'],
};
/** Swarm ignores these keys, and with Compose they give a container more of its host. */
const HOST_ACCESS_KEYS = ['privileged', 'devices', 'network_mode', 'pid', 'ipc', 'userns_mode'];
const MODES = /^(?:replicated|global)(?:-job)?$/;
/** The list of settings is long, so each of them names only a few of its services. */
const USERS_SHOWN = 3;

export function swarmWarnings(project: Project, deployment: Deployment): string[] {
  const { services } = deployment;
  const ofAnyProject = [
    ...(deployment.isRolledOut ? [] : refusalWarning(project, services)),
    ...replicaWarnings(services),
    ...templateWarning(project, services),
  ];
  if (!isStackFile(project)) return ofAnyProject;
  return [
    ...ofAnyProject,
    ...declarationWarning(project, services),
    ...labelWarning(project, services),
    ...restartWarning(services),
    ...ingressWarning(deployment),
    ...ignoredWarning(project, deployment),
    ...accessWarning(services),
  ];
}

export function refusalWarning(project: Project, services: readonly PlacedService[]): string[] {
  const refused = new Set(services.flatMap(({ definition }) => refusedSettings(project, definition)));
  if (refused.size === 0) return [];
  const users = services.filter(({ definition }) => refusedSettings(project, definition).length > 0);
  return [
    `Compose cannot start ${quotedNames(users)}, because only Swarm supports ${listed([...refused], Infinity)}. Remove these settings, and give each secret and config a "file" with its final content.`,
  ];
}

function replicaWarnings(services: readonly PlacedService[]): string[] {
  const multiplied = services.flatMap(({ name, definition: { deploy }, hosts }) => {
    const { replicas = 0 } = deploy;
    const isMultiplied = replicas > 0 && hosts.length > 1;
    return isMultiplied ? `service "${name}" gets ${replicas * hosts.length} containers` : [];
  });
  const crowded = services.filter(
    // To Swarm, a maximum of zero is no limit.
    ({ definition }) =>
      containersPerHost(definition) > (definition.deploy.placement?.max_replicas_per_node || Infinity),
  );

  const warnings: string[] = [];
  if (multiplied.length > 0) {
    warnings.push(
      `${listed(multiplied, Infinity)}, because deploy.replicas counts on each host of a service. Replace it with "scale", and give the number for one host.`,
    );
  }
  if (crowded.length > 0) {
    warnings.push(
      `${servicesThat(crowded, 'has', 'have')} more containers on a host than max_replicas_per_node allows. Lower the number, and list more hosts in x-hosts.`,
    );
  }
  return warnings;
}

function templateWarning(project: Project, services: readonly PlacedService[]): string[] {
  const places = groupedBy(services, (service) =>
    templatesOf(project, service, service.hosts[0]!)
      .filter(({ filled }) => filled === undefined)
      .map(({ key, variable }) => (variable === undefined ? key : `variable ${variable}`)),
  );
  if (places.size === 0) return [];
  const list = Array.from(places, ([place, users]) => `the ${place} of ${quotedNames(users)}`).join('; ');
  const volumes = places.has('volumes')
    ? ' "docker volume ls" shows the names that Swarm gave the volumes.'
    : '';
  return [
    `only Swarm can fill in the templates in ${list}. Replace each with its value, or with a variable of Compose.${volumes}`,
  ];
}

function declarationWarning(project: Project, services: readonly PlacedService[]): string[] {
  if (!needsDeclaration(project)) return [];
  return [
    `once you have changed the settings that need Swarm, nothing shows that this is a stack file. Add "${STACK_KEY}: true" at the top, so that names such as ${swarmName(project, services[0]!.name)} keep resolving.`,
  ];
}

/** Swarm keeps the labels of a service apart from those of its containers. */
function labelWarning(project: Project, services: readonly PlacedService[]): string[] {
  const conflicts = services.flatMap(({ name, definition }) =>
    [...deployLabels(project, definition)]
      .filter(([key, value]) => (definition.labels.get(key) ?? value) !== value)
      .map(([key]) => `${key} of "${name}"`),
  );
  if (conflicts.length === 0) return [];
  return [
    `labels and deploy.labels have different values for ${listed(conflicts)}, and the containers get the value in labels. Remove one of the two.`,
  ];
}

/** The override sets no policy here, because it would repeat a service that is meant to run once. */
function restartWarning(services: readonly PlacedService[]): string[] {
  const isAwaited = (name: string): boolean =>
    services.some(
      ({ definition }) => definition.depends_on.get(name)?.condition === 'service_completed_successfully',
    );
  const lacking = services.filter(
    ({ name, definition }) =>
      (definition.restart ?? definition.deploy.restart_policy) === undefined &&
      !isSwarmJob(definition) &&
      !isAwaited(name),
  );
  if (lacking.length === 0) return [];
  return [
    `${servicesThat(lacking, 'stays', 'stay', Infinity)} down after an exit or a reboot, because only Swarm restarts by default. Add "restart: always", or "restart: no" to a service that runs once.`,
  ];
}

function ingressWarning(deployment: Deployment): string[] {
  const { services, networks, cluster, existing } = deployment;
  const byNetwork = groupedBy(services, ({ definition, hosts }) => {
    const hasIngress = definition.ports.some(({ mode, host_ip: ip }) => mode !== 'host' && ip === undefined);
    const attached = networksOf(definition, networks).filter(({ kind }) => kind !== 'local');
    const isOpenOnAll =
      hosts.length === cluster.hosts.length || attached.some((each) => hasMesh(each, deployment));
    const usable = attached.find((network) => !network.definition.internal);
    return hasIngress && !isOpenOnAll && usable !== undefined ? [usable.name] : [];
  });
  if (byNetwork.size === 0) return [];

  const users = [...byNetwork.values()].flat();
  const fixes = Array.from(byNetwork.keys(), (name) => {
    const when = existing.has(name) ? '' : ' once that network exists';
    return `run "overlayd networks update ${name} --opt mesh"${when}`;
  });
  return [
    `the ports of ${quotedNames(users)} open only on the service's own hosts, whereas Swarm opens them on all. If that is enough, give them "mode: host". To open the other ports of a network on all hosts, ${fixes.join(', and ')}.`,
  ];
}

function ignoredWarning(project: Project, { services, isRolledOut }: Deployment): string[] {
  const ignored = groupedBy(services, (service) => ignoredSettings(project, service));
  if (isRolledOut) ignored.delete('update_config');
  if (ignored.size === 0) return [];
  const update = ignored.has('update_config') ? ' "overlayd deploy" obeys update_config.' : '';
  return [`these features need Swarm, and have no effect now: ${withUsers(ignored)}.${update}`];
}

function accessWarning(services: readonly PlacedService[]): string[] {
  const keys = groupedBy(services, ({ definition }) => HOST_ACCESS_KEYS.filter((key) => definition[key]));
  if (keys.size === 0) return [];
  return [
    `Swarm ignores these settings, but Compose applies them: ${withUsers(keys)}. Remove those that the containers do not need.`,
  ];
}

function withUsers(settings: ReadonlyMap<string, readonly PlacedService[]>): string {
  return Array.from(settings, ([setting, users]) => `${setting} (${quotedNames(users, USERS_SHOWN)})`).join(
    ', ',
  );
}

function ignoredSettings(project: Project, placed: PlacedService): string[] {
  const { definition: service } = placed;
  const { deploy } = service;
  const beyond = (settings: object | undefined, effective: readonly string[], prefix = ''): string[] =>
    Object.keys(settings ?? {})
      .filter((key) => !effective.includes(key) && !key.startsWith('x-'))
      .map((key) => prefix + key);
  // Compose mounts a file as it is on the host.
  const permissions = FILE_KINDS.filter((kind) =>
    service[kind].some(
      ({ source, uid, gid, mode }) =>
        (uid ?? gid ?? mode) !== undefined && project[kind].get(source)?.file !== undefined,
    ),
  );
  // A proxy gets a warning of its own.
  const hasSocket =
    knownKind(placed) === undefined && service.volumes.some(({ source = '' }) => isEngineSocket(source));
  const isChecked = service.healthcheck !== undefined && service.healthcheck.disable !== true;

  return [
    ...beyond(deploy, EFFECTIVE.deploy),
    ...(MODES.test(deploy.mode ?? 'replicated') ? [] : [`mode: ${deploy.mode}`]),
    ...beyond(deploy.placement, EFFECTIVE.placement, 'placement.'),
    ...beyond(deploy.resources?.reservations, EFFECTIVE.reservations, 'resources.reservations.'),
    ...beyond(deploy.restart_policy, EFFECTIVE.restart_policy, 'restart_policy.'),
    ...(hasRefusedAttempts(project, service) ? ['restart_policy.max_attempts without on-failure'] : []),
    ...permissions.map((kind) => `the uid, gid and mode of ${kind}`),
    ...(hasSocket ? ["finding Swarm's services through Docker's socket"] : []),
    ...(isChecked ? ['replacing a container whose health check fails'] : []),
  ];
}
