/** JSON of `overlayd services`. */
import { z } from 'zod';

const servicePortsSchema = z.object({
  protocol: z.string().describe('tcp, udp or sctp'),
  hostPort: z.int().describe('The first port on the host'),
  port: z.int().describe('The first port of the container'),
  count: z.int().describe('How many neighbouring ports'),
  hostAddress: z.string().optional().describe('Absent: all addresses of the host'),
  everywhere: z.boolean().optional().describe('true: all hosts open it'),
  conflict: z
    .string()
    .optional()
    .describe('The network that has the port in its place: clients do not get to this one'),
});

const serviceBackendSchema = z.object({
  container: z.string(),
  host: z.string(),
  alive: z.boolean().describe('false: its host does not answer'),
  state: z
    .string()
    .optional()
    .describe(
      'running (without a health check), healthy, starting, unhealthy, paused, draining (being stopped), gone (with its host)',
    ),
  addresses: z.array(z.string()),
  connections: z
    .int()
    .optional()
    .describe("Of clients on this host, by the service's address; only where one name is asked for"),
  ports: z.array(servicePortsSchema).describe('Published on its host'),
});

export const serviceSchema = z.object({
  network: z.string(),
  name: z.string().describe('Containers of the network find the members by this name'),
  mode: z
    .enum(['vip', 'dnsrr'])
    .optional()
    .describe(
      "What the name gives: the service's own address, or those of its members; absent: it is no service",
    ),
  addresses: z.array(z.string()).optional().describe("The service's own; none: the name gives its members"),
  ports: z.array(servicePortsSchema).optional().describe('Opened by "overlayd services publish"'),
  members: z.array(serviceBackendSchema),
});

export type Service = z.infer<typeof serviceSchema>;
export type ServiceBackend = z.infer<typeof serviceBackendSchema>;
export type ServicePorts = z.infer<typeof servicePortsSchema>;
