/**
 * Decides whether a service is replaceable: whether its new container may run beside its old one.
 *
 * Such a service keeps one virtual IP, so that a client which has resolved its name once reaches each later
 * container. On one host that needs a label, and a new label makes Compose recreate a container. So the label
 * changes only together with the containers.
 */
import { ENDPOINT_LABEL } from '../../overlay/endpoints/service-role.ts';
import type { Deployment } from './cluster.ts';
import type { ProjectContainer } from './engine/containers.ts';
import type { Image } from './engine/image.ts';
import { overlaydNetworks } from './network-checks.ts';
import { attachmentOf } from './network-definition.ts';
import { networksOf } from './networks.ts';
import type { PlacedService } from './placement.ts';
import { containerReferences } from './project.ts';
import type { ComposeService } from './project.ts';
import { hasMesh } from './published-ports.ts';
import { storedData } from './stored-data.ts';
import { isSwarmJob } from './swarm/stack-file.ts';

const ADDRESS_KEYS = ['ipv4_address', 'ipv6_address', 'mac_address'] as const;

/** The words after "the service", or undefined if it is replaceable. Without `image`, the files decide. */
export function whyNotReplaceable(
  service: PlacedService,
  deployment: Deployment,
  image?: Image,
): string | undefined {
  const { name, definition } = service;
  const { services } = deployment;
  const order = definition.deploy.update_config?.order;
  const data = storedData(definition, services, image?.volumes);
  const networks = networksOf(definition, overlaydNetworks(deployment));
  const isMesh = networks.some((network) => hasMesh(network, deployment));
  const hostPort = definition.ports.find(
    ({ published = '0', host_ip: ip, mode }) =>
      !isMesh || published === '0' || ip !== undefined || mode === 'host',
  );
  const attachments = definition.networks.values().map(attachmentOf).toArray();
  const fixed =
    ['container_name', 'hostname', 'mac_address'].find((key) => definition[key] !== undefined) ??
    ADDRESS_KEYS.find((key) => attachments.some((attachment) => attachment[key]));
  const isShared = services.some((other) =>
    containerReferences(other.definition).some(({ target }) => target === name),
  );

  if (isJob(service, services)) return 'is a job';
  if (data !== undefined) return `stores data (${data})`;
  if (networks.length === 0) return 'is on no network of overlayd';
  if (hostPort !== undefined) return 'holds a port of its host';
  if (fixed !== undefined) return `has a fixed ${fixed}`;
  if (isShared) return 'shares its container with another service';
  if (order === 'stop-first') return 'has the order stop-first';
  return order === 'start-first' || hasHealthCheck(definition, image) ? undefined : 'has no health check';
}

export function hasHealthCheck({ healthcheck }: ComposeService, image?: Image): boolean {
  const [kind = 'NONE'] = healthcheck?.test ?? image?.healthTest ?? [];
  return healthcheck?.disable !== true && kind !== 'NONE';
}

/** Whether the service's containers are meant to exit. */
export function isJob({ name, definition }: PlacedService, services: readonly PlacedService[]): boolean {
  return (
    isSwarmJob(definition) ||
    services.some(
      (each) => each.definition.depends_on.get(name)?.condition === 'service_completed_successfully',
    )
  );
}

/** Whether the service has the label for a virtual IP on a host. Undefined if it has no container there. */
export function hasVirtualIp(
  { name }: PlacedService,
  containers: readonly ProjectContainer[],
): boolean | undefined {
  const own = containers.filter(({ service, isOneOff }) => service === name && !isOneOff);
  const newest = own.sort((a, b) => a.createdMs - b.createdMs).at(-1);
  return newest && newest.labels[ENDPOINT_LABEL] === 'vip';
}
