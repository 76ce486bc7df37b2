/** The JSON output of `overlayd services`. */
import { z } from 'zod';

const servicePortsSchema = z.object({
  protocol: z.string().describe('tcp, udp or sctp'),
  hostPort: z.int().describe('The first port on the host'),
  port: z.int().describe('The first port of the container'),
  count: z.int().describe('The number of consecutive ports'),
  hostAddress: z
    .string()
    .optional()
    .describe('The host address that the port is bound to; absent for all addresses'),
  everywhere: z.boolean().optional().describe('True for a mesh port, which all hosts open'),
  conflict: z
    .string()
    .optional()
    .describe('Another network that owns this mesh port, so clients do not reach this one'),
});

const serviceBackendSchema = z.object({
  container: z.string(),
  host: z.string(),
  alive: z.boolean().describe('False if the host of the backend is down'),
  state: z
    .string()
    .optional()
    .describe(
      'running (without a health check), healthy, starting, unhealthy, paused, draining (being stopped), gone (its host is down)',
    ),
  addresses: z.array(z.string()),
  connections: z
    .int()
    .optional()
    .describe(
      'Connections from clients on this host through the virtual IP; present only if a single name is requested',
    ),
  service: z.string().optional().describe('The service that this backend declares, as with overlayd.service'),
  prefer: z.string().optional().describe('same-host if this backend declares that preference'),
  ports: z.array(servicePortsSchema).describe('The ports that the backend publishes on its host'),
});

export const serviceSchema = z.object({
  network: z.string(),
  name: z.string().describe('The DNS name on the network'),
  mode: z
    .enum(['vip', 'dnsrr'])
    .optional()
    .describe(
      'Whether the name resolves to a virtual IP or to the addresses of the backends; absent if the name is not a service',
    ),
  prefer: z
    .string()
    .optional()
    .describe(
      'same-host if the virtual IP and the mesh ports prefer the backends on the host of the client, or on the ingress host',
    ),
  addresses: z
    .array(z.string())
    .optional()
    .describe('The virtual IPs; empty if the name resolves to the addresses of the backends'),
  ports: z
    .array(servicePortsSchema)
    .optional()
    .describe('The mesh ports opened with "overlayd services publish"'),
  members: z.array(serviceBackendSchema).describe('The backends; empty if the name has only published ports'),
});

export type Service = z.infer<typeof serviceSchema>;
export type ServiceBackend = z.infer<typeof serviceBackendSchema>;
export type ServicePorts = z.infer<typeof servicePortsSchema>;
