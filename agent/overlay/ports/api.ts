/** The admin API for published ports. */
import { z } from 'zod';
import { defineRoute, named, route } from '../../platform/api/route.ts';
import type { Route } from '../../platform/api/route.ts';
import type { ServiceName } from './service-publisher.ts';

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
});
named('ServicePort', servicePortSchema);
const servicePortsSchema = z.array(servicePortSchema).min(1).max(256);
export type ServicePorts = z.infer<typeof servicePortsSchema>;
const changeSchema = z.strictObject({
  network: z.string().optional().describe('Required if several networks have the name'),
  ports: servicePortsSchema,
});
named('ServicePortsChange', changeSchema);
const parameters = { name: 'The name or alias of the containers' };

export const portsApi = {
  list: defineRoute({
    method: 'GET',
    path: '/v1/ports',
    summary: 'List the ports that this host publishes for its containers (docker run -p)',
    response: z.array(openPortSchema),
  }),
  publish: defineRoute({
    method: 'POST',
    path: '/v1/services/:name/publish',
    summary: 'Open mesh ports for running containers of a network with --opt mesh',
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
};

interface PortCommands {
  list(): readonly OpenPort[];
  /** `publish` and `unpublish` throw OverlaydError. */
  publish(service: ServiceName, ports: ServicePorts): Promise<void>;
  unpublish(service: ServiceName, ports: ServicePorts): Promise<void>;
}

export function portsRoutes(commands: PortCommands): Route[] {
  return [
    route(portsApi.list, () => commands.list()),
    route(portsApi.publish, async ({ parameters: { name = '' }, body: { network, ports } }) => {
      await commands.publish({ name, network }, ports);
      return ports;
    }),
    route(portsApi.unpublish, async ({ parameters: { name = '' }, body: { network, ports } }) => {
      await commands.unpublish({ name, network }, ports);
      return ports;
    }),
  ];
}
