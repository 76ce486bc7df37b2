/** The admin API for published ports. */
import { z } from 'zod';
import { defineRoute, named, route } from '../../platform/api/route.ts';
import type { Route } from '../../platform/api/route.ts';
import { parsePortRange, portsOfRange } from '../../platform/config/port-ranges.ts';
import type { HostPort } from '../../platform/config/port-ranges.ts';
import { MESH_PORTS_MAX, keyOfPort } from './mesh-ports.ts';
import type { ServicePublisher } from './service-publisher.ts';

const openPortSchema = z.object({
  network: z.string(),
  /** The ID of the container's endpoint. */
  endpoint: z.string(),
  /** Absent until the container runtime has reported the name. */
  container: z.string().optional(),
  protocol: z.enum(['tcp', 'udp', 'sctp']),
  /** Absent if the port is open on all addresses of this host. */
  hostIp: z.string().optional(),
  hostPort: z.int(),
  containerIps: z.array(z.string()),
  containerPort: z.int(),
});
export type OpenPort = z.infer<typeof openPortSchema>;
named('PublishedPort', openPortSchema);

const port = z.int().min(1).max(65_535);
const servicePortSchema = z.object({
  protocol: z.enum(['tcp', 'udp']),
  hostPort: port.describe('The port on every ingress host'),
  port: port.describe('The port on which the containers listen'),
  changed: z.boolean().optional().describe('In a response: the command has changed this port'),
  note: z.string().optional().describe('In a response: present if no container has the name yet'),
});
named('ServicePort', servicePortSchema);

const publishedServicePortSchema = z.object({
  network: z.string().describe('The name of the network'),
  name: z.string().describe('The name or alias of the containers, in lower case'),
  ...servicePortSchema.omit({ changed: true, note: true }).shape,
});
export type PublishedServicePort = z.infer<typeof publishedServicePortSchema>;
named('PublishedServicePort', publishedServicePortSchema);

/** The limit of ports in one command. */
export const COMMAND_PORTS_MAX = 256;
const servicePortsSchema = z.array(servicePortSchema).min(1).max(COMMAND_PORTS_MAX);
export type ServicePorts = z.infer<typeof servicePortsSchema>;

const changeSchema = z.strictObject({
  network: z.string().optional().describe('Required if no network or several networks have the name'),
  ports: servicePortsSchema,
});
named('ServicePortsChange', changeSchema);
const manyChangesSchema = z.strictObject({
  services: z
    .array(
      z.strictObject({
        network: z.string().describe('The name or ID of the network'),
        name: z.string().describe('The name or alias of the containers'),
        ports: servicePortsSchema,
      }),
    )
    .min(1)
    .refine(
      (services) => services.flatMap(({ ports }) => ports).length <= COMMAND_PORTS_MAX,
      `expected at most ${COMMAND_PORTS_MAX} ports in all`,
    ),
});
export type ManyPortChanges = z.infer<typeof manyChangesSchema>;
named('ServicePortsChanges', manyChangesSchema);
const parameters = { name: 'The name or alias of the containers' };

function portCount(texts: readonly string[]): number {
  return texts.reduce((sum, text) => sum + (parsePortRange(text)?.count ?? 0), 0);
}

/** The ranges are counted before they are expanded, because another host may have sent them. */
export const portRangesSchema = z
  .array(z.string().refine((text) => parsePortRange(text) !== undefined, 'expected a port or a range'))
  .refine((texts) => portCount(texts) <= MESH_PORTS_MAX, `expected at most ${MESH_PORTS_MAX} ports`)
  .describe(`Ports and ranges such as 443/udp or 8000-8010/tcp, with at most ${MESH_PORTS_MAX} ports in all`);

/** Expands ranges that `portRangesSchema` has accepted. */
export function portsOfTexts(texts: readonly string[]): HostPort[] {
  return texts.flatMap((text) => portsOfRange(parsePortRange(text)!));
}

const CLOSED_REASONS = 'in-use, excluded (by ingress-ports), ingress-off or failed';
export const closedRangeSchema = z.object({
  ports: z.string().max(32).describe('A port or a range'),
  reason: z.string().max(64).describe(CLOSED_REASONS),
});
export type ClosedRange = z.infer<typeof closedRangeSchema>;

const checkSchema = z.object({
  closed: z.array(closedRangeSchema.extend({ host: z.string() })),
  unknown: z.array(
    z.object({ host: z.string(), reason: z.string().describe('host-down, no-answer or unconfirmed') }),
  ),
});
export type MeshPortCheck = z.infer<typeof checkSchema>;
named('MeshPortCheck', checkSchema);

const claimedSchema = z.array(
  named(
    'ClaimedPort',
    servicePortSchema.pick({ protocol: true, hostPort: true }).extend({
      state: z
        .string()
        .describe(`open, unpublished, or the reason why the port is closed: ${CLOSED_REASONS}`),
    }),
  ),
);

const rangesSchema = named('PortRanges', z.strictObject({ ports: portRangesSchema }));

export const portsApi = {
  list: defineRoute({
    method: 'GET',
    path: '/v1/ports',
    summary: 'List the ports that this host publishes for its containers (docker run -p)',
    response: z.array(openPortSchema),
  }),
  published: defineRoute({
    method: 'GET',
    path: '/v1/service-ports',
    summary: 'List the mesh ports that are published for services, with or without containers',
    response: z.array(publishedServicePortSchema),
  }),
  publish: defineRoute({
    method: 'POST',
    path: '/v1/services/:name/publish',
    summary: 'Open mesh ports for the containers of a name',
    response: servicePortsSchema,
    parameters,
    body: changeSchema,
  }),
  previewPublish: defineRoute({
    method: 'POST',
    path: '/v1/previews/publish/:name',
    skipsWrites: true,
    summary: 'Check that mesh ports have no other holder. The network need not exist. Nothing is changed',
    response: servicePortsSchema,
    parameters,
    body: changeSchema,
  }),
  unpublish: defineRoute({
    method: 'POST',
    path: '/v1/services/:name/unpublish',
    summary: 'Close the mesh ports of a service',
    response: servicePortsSchema,
    parameters,
    body: changeSchema,
  }),
  publishMany: defineRoute({
    method: 'POST',
    path: '/v1/service-ports/publish',
    summary: 'Open the mesh ports of several services, all or none, with one change of the firewall',
    response: manyChangesSchema,
    body: manyChangesSchema,
  }),
  unpublishMany: defineRoute({
    method: 'POST',
    path: '/v1/service-ports/unpublish',
    summary: 'Close the mesh ports of several services, all or none, with one change of the firewall',
    response: manyChangesSchema,
    body: manyChangesSchema,
  }),
  claim: defineRoute({
    method: 'POST',
    path: '/v1/mesh-ports/claim',
    summary: 'Hand ports that other programs have used on this host over to the mesh ports',
    response: claimedSchema,
    body: rangesSchema,
  }),
  check: defineRoute({
    method: 'POST',
    path: '/v1/mesh-ports/check',
    skipsWrites: true,
    summary: 'Ask all hosts which of these ports they do not open as mesh ports. Nothing is changed',
    response: checkSchema,
    body: rangesSchema,
  }),
  confirm: defineRoute({
    method: 'POST',
    path: '/v1/mesh-ports/confirm',
    skipsWrites: true,
    summary: 'Check these ports once all live hosts have applied their last publication or its removal',
    response: checkSchema,
    body: rangesSchema,
  }),
};

interface PortCommands {
  list(): readonly OpenPort[];
  servicePorts(): readonly PublishedServicePort[];
  /** Rejects with OverlaydError. */
  claim(ports: readonly HostPort[]): Promise<z.infer<typeof claimedSchema>>;
}

/** The listings serve `portsApi.check` and `portsApi.confirm`, because they query other hosts. */
export function portsRoutes(commands: PortCommands): Route[] {
  return [
    route(portsApi.list, () => commands.list()),
    route(portsApi.published, () => commands.servicePorts()),
    route(portsApi.claim, ({ body }) => commands.claim(portsOfTexts(body.ports))),
  ];
}

export function servicePortRoutes(
  commands: Pick<ServicePublisher, 'publish' | 'publishMany' | 'checkFree' | 'unpublish'>,
): Route[] {
  return [
    route(portsApi.previewPublish, async ({ parameters: { name = '' }, body: { network, ports } }) => {
      await commands.checkFree({ name, network }, ports);
      return ports;
    }),
    route(portsApi.publish, async ({ parameters: { name = '' }, body: { network, ports } }) => {
      const { changed, note } = await commands.publish({ name, network }, ports);
      return ports.map((each) => ({ ...each, changed: changed.has(keyOfPort(each)), note }));
    }),
    route(portsApi.unpublish, async ({ parameters: { name = '' }, body: { network, ports } }) => {
      await commands.unpublish([{ name, network, ports }]);
      return ports.map((each) => ({ ...each, changed: true }));
    }),
    route(portsApi.publishMany, async ({ body }) => {
      await commands.publishMany(body.services);
      return body;
    }),
    route(portsApi.unpublishMany, async ({ body }) => {
      await commands.unpublish(body.services);
      return body;
    }),
  ];
}
