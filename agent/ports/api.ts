/** Routes of published ports. */
import { z } from 'zod';
import { defineRoute, named, route } from '../api/route.ts';
import type { Route } from '../api/route.ts';
import type { ServiceName } from './service-publisher.ts';

const openPortSchema = z.object({
  network: z.string(),
  /** Docker's ID of the container's place in the network. */
  endpoint: z.string(),
  /** The container's name, where Docker has told it. */
  container: z.string().optional(),
  protocol: z.enum(['tcp', 'udp', 'sctp']),
  /** Absent: all addresses of this host. */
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
  hostPort: port.describe('Of all hosts'),
  port: port.describe('Of the containers'),
});
named('ServicePort', servicePortSchema);
const servicePortsSchema = z.array(servicePortSchema).min(1).max(256);
export type ServicePorts = z.infer<typeof servicePortsSchema>;
const changeSchema = z.strictObject({
  network: z.string().optional().describe('Where several networks have the name'),
  ports: servicePortsSchema,
});
named('ServicePortsChange', changeSchema);
const parameters = { name: 'Name that containers are found by' };

export const portsApi = {
  list: defineRoute({
    method: 'GET',
    path: '/v1/ports',
    summary: 'Ports of this host that lead to containers (docker run -p)',
    response: z.array(openPortSchema),
  }),
  publish: defineRoute({
    method: 'POST',
    path: '/v1/services/:name/publish',
    summary: 'Open ports of all hosts for running containers of a network with --opt mesh',
    response: servicePortsSchema,
    parameters,
    body: changeSchema,
  }),
  unpublish: defineRoute({
    method: 'POST',
    path: '/v1/services/:name/unpublish',
    summary: 'Close such ports again',
    response: servicePortsSchema,
    parameters,
    body: changeSchema,
  }),
};

interface PortCommands {
  list(): readonly OpenPort[];
  /** These throw OverlaydError. */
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
