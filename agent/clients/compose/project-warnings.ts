/** Warns of the settings in a project that do not work across hosts, or without Swarm. */
import { runningBackends } from './cluster-warnings.ts';
import type { Deployment } from './cluster.ts';
import { apiWarnings } from './host-ties/api-warnings.ts';
import { hostPortWarnings } from './host-ties/host-ports.ts';
import { referenceWarnings } from './host-ties/references.ts';
import { sharedFileWarnings } from './host-ties/shared-files.ts';
import { localNetworkWarnings } from './local-networks.ts';
import type { PlacedService } from './placement.ts';
import type { Project } from './project.ts';
import { refusalWarning, swarmWarnings } from './swarm/warnings.ts';

/** Each cause gets one warning. `adminSocket` is the socket of this host's daemon. */
export function projectWarnings(project: Project, deployment: Deployment, adminSocket: string): string[] {
  const { services, networks } = deployment;
  // A deployment has warned of a service's copies, or has refused them, before it has created them.
  const runsEverywhere = (service: PlacedService): boolean =>
    service.hosts.every((name) => runningBackends(service, deployment).some(({ host }) => host === name));
  return [
    ...sharedFileWarnings(project, services, deployment.isRolledOut ? services.filter(runsEverywhere) : []),
    ...apiWarnings(deployment, adminSocket),
    ...hostPortWarnings(deployment),
    ...localNetworkWarnings(networks, services),
    ...referenceWarnings(services, networks, deployment.isRolledOut ? ['link'] : undefined),
    ...swarmWarnings(project, deployment),
  ];
}

/** The warnings after which Compose is sure to fail. */
export function projectObstacles(project: Project, { services, networks }: Deployment): string[] {
  return [...referenceWarnings(services, networks, ['container']), ...refusalWarning(project, services)];
}
