/**
 * The JSON schemas of the explain API, and of the requests and responses between hosts
 * (proto/state/wire/rpc.ts). Field names are part of the wire format.
 */
import { z } from 'zod';
import { verdictSchema } from '../flows/schemas.ts';

export const TEXT_MAX = 255;
const text = z.string().max(TEXT_MAX);

export const connectionSchema = z.object({
  from: text.describe('The source: a container, a service or an outside address'),
  to: text.describe('The destination: a container, a service, a host, a DNS name or any IP address'),
  toName: text.optional().describe('The name that the user gave, if `to` is its address'),
  isDnsName: z.boolean().optional().describe('Nothing in the cluster has the name `to`'),
  isVacant: z.boolean().optional().describe('No container of the cluster has the address `to`'),
  protocol: z.enum(['tcp', 'udp', 'icmp']),
  port: z.int().min(0).max(65_535).describe('The destination port, or 0 for icmp'),
});

/** One hop of the path: what one host does with the packet. */
export const legSchema = z.object({
  host: text,
  network: text.optional(),
  outcome: z
    .enum(['sent', 'delivered', 'to-host', 'refused', 'dropped'])
    .describe(
      'sent: forwarded to another host; to-host: passed to the network stack of the host; refused: dropped with an error to the sender',
    ),
  to: text.optional().describe('The next host, or the container that receives the packet'),
  relay: text.optional().describe('The host that relays the packet, if the path is not direct'),
  encrypted: z.boolean().optional(),
  reason: text.optional().describe('The drop reason, as shown by `overlayd status`'),
  cause: text
    .optional()
    .describe(
      'Why the packet does not arrive: host-down, data-port-blocked, different-networks, interface-lost, and others',
    ),
  detail: text.optional().describe('A description of the cause, or a remark about a packet that arrives'),
  fix: text.optional().describe('How to fix the problem'),
  firewall: z
    .object({
      verdict: z.enum(['allow', 'deny', 'unknown']),
      name: text.optional().describe('The firewall or chain that drops the packet, or may drop it'),
    })
    .optional()
    .describe("What the host's firewall does with the packet and its reply, if they pass it"),
  policy: z
    .array(
      z.object({
        container: text,
        direction: z.enum(['in', 'out']),
        verdict: verdictSchema,
        why: text.describe('The rule or the reason'),
      }),
    )
    .max(2)
    .optional()
    .describe(
      "The verdicts of network policy at the sender's and the receiver's port, if they are on this host",
    ),
});

const backendSchema = z.object({
  container: z.string(),
  host: z.string(),
  address: z.string(),
  state: z.string().describe('As in `overlayd services inspect`'),
  result: z
    .enum(['arrives', 'not-accepted', 'does-not-arrive', 'unused', 'unchecked'])
    .describe(
      'not-accepted: the packet arrives, but no program takes it; unused: the backend gets no connections in its state',
    ),
  detail: z.string().optional(),
  fix: z.string().optional(),
});

export const explanationSchema = z.object({
  from: text.describe('The source address'),
  to: text.describe('The destination address'),
  arrives: z
    .boolean()
    .describe('For a service and a port, false if one of the backends in use is not reached'),
  verdict: z
    .enum(['allow', 'deny'])
    .optional()
    .describe(
      'deny: network policy or the isolation of networks stops the packet. Absent if a fault stops it',
    ),
  legs: z.array(legSchema),
  service: z
    .object({ name: z.string(), backends: z.array(backendSchema) })
    .optional()
    .describe(
      'The result for each backend, if the destination is a service and a port. `legs` lead to one of them',
    ),
});

/** A frame that one host would send to the next host. `frame` is in hexadecimal. */
export const arrivalSchema = z.object({
  from: text,
  vni: z.int().min(0).max(0xff_ffff),
  isSealed: z.boolean(),
  frame: z
    .string()
    .max(512)
    .regex(/^([0-9a-f]{2})+$/),
});

/** The host and network on which a container or service was found. */
const locationSchema = z.object({ name: text, ip: text, network: text, host: text, isLost: z.boolean() });

const hopResultSchema = z.object({
  leg: legSchema,
  from: text.optional(),
  to: text.optional(),
  next: arrivalSchema.optional(),
  /**
   * Whether a container's packet is for this host, and its source address at the destination. `source` is
   * absent if the packet cannot reach a published port: it has no route, or is a query for overlayd's
   * resolver.
   */
  stack: z.object({ isLocal: z.boolean(), source: text.optional() }).optional(),
});

/** The requests between hosts. */
export const requestSchema = z.union([
  // Until 0.10.0: without `followsPorts`, a host of 0.8.0 responds with the hop through a published port.
  z.object({ connection: connectionSchema, followsPorts: z.boolean().optional() }),
  z.object({ hostPort: connectionSchema }),
  z.object({ inbound: connectionSchema }),
  z.object({ arrival: arrivalSchema }),
  z.object({
    locate: text,
    isDestination: z.boolean(),
    isService: z.boolean().optional(),
    isHost: z.boolean().optional(),
  }),
]);

export const responseSchema = z.union([
  z.object({ error: z.string() }),
  hopResultSchema,
  z.object({ hasAddress: z.boolean() }),
  z.object({ location: locationSchema.nullable() }),
]);

export type Connection = z.infer<typeof connectionSchema>;
export type Leg = z.infer<typeof legSchema>;
export type Cause = Pick<Leg, 'fix'> & { readonly cause: string; readonly detail: string };
export type Location = z.infer<typeof locationSchema>;
export type HopResult = z.infer<typeof hopResultSchema>;
export type Explanation = z.infer<typeof explanationSchema>;
export type TriedBackend = z.infer<typeof backendSchema>;
export type Arrival = z.infer<typeof arrivalSchema>;
export type ExplainRequest = z.infer<typeof requestSchema>;
export type ExplainResponse = z.infer<typeof responseSchema>;
