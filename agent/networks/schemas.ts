/** Schemas of networks for the API and `-o json`. */
import { z } from 'zod';
import { count } from '../api/schema.ts';

export const networkSummarySchema = z.object({
  name: z.string(),
  vni: z.int(),
  /** Absent if this host does not take part in the network. */
  tap: z.string().optional(),
  mtu: z.int().optional(),
  subnet: z.string().optional(),
  /** The second family. A configured network with IPv6 only has it as `subnet`. */
  subnet6: z.string().optional(),
  encrypted: z.boolean(),
  /** 32 hex digits, the same on every host. Like the next two, absent from daemons that cannot create networks. */
  id: z.string().optional(),
  /** Internal network: no external connectivity. */
  internal: z.boolean().optional(),
  /** Its containers reach those of other routed networks. */
  routed: z.boolean().optional(),
  /** Ports that its containers publish answer on every host. */
  mesh: z.boolean().optional(),
  /**
   * `conflict`: hosts defined the network or its numbers differently; `networks inspect` shows details and the cure.
   */
  status: z.enum(['ok', 'conflict']).optional(),
  /** Other hosts that take part in it. */
  peers: count,
  /** Forwarding entries, local and remote. Absent if this host does not take part, because it gets no records then. */
  macs: count.optional(),
});

export type NetworkSummary = z.infer<typeof networkSummarySchema>;

export const networkUseSchema = z.object({
  host: z.string(),
  /** Unknown for hosts with a configured network, unless this host has it too. */
  endpoints: count.optional(),
  /** For the first few endpoints. */
  names: z.array(z.string()),
  /** A TAP was created with `networks attach`. */
  attached: z.boolean(),
  /** Unreachable: shows its last records. */
  away: z.boolean(),
});

export type NetworkUse = z.infer<typeof networkUseSchema>;

export const networkConflictSchema = z.object({
  reason: z.enum(['same-name', 'same-vni', 'same-subnet']),
  /** The problem and the cure. */
  message: z.string(),
  hint: z.string(),
});

export type NetworkConflictEntry = z.infer<typeof networkConflictSchema>;

export const networkDetailSchema = networkSummarySchema.extend({
  gateway: z.string().optional(),
  gateway6: z.string().optional(),
  defaultGateways: z
    .array(z.string())
    .optional()
    .describe(
      "Gateway addresses that the network's definition does not specify: the first address of each subnet.",
    ),
  labels: z.record(z.string(), z.string()).optional(),
  /** The host that created it; absent for networks from configurations. */
  createdBy: z.string().optional(),
  /** Hosts with the network in their configuration, sorted. */
  configuredOn: z.array(z.string()).optional(),
  /** Participating hosts, including this one. */
  uses: z.array(networkUseSchema).optional(),
  conflicts: z.array(networkConflictSchema).optional(),
  /** Problems that this host sees, with the cure. */
  warnings: z.array(z.string()).optional(),
  /** Addresses that Docker on this host may allocate. */
  ipRange: z.string().optional(),
  exits: z
    .array(z.enum(['IPv4', 'IPv6']))
    .optional()
    .describe('Egress via this host: how its containers reach destinations outside the network'),
  docker: z
    .object({
      exists: z.boolean().describe('Whether the network exists in Docker on this host'),
      command: z.string().describe('The command that creates the network in Docker, the same on every host'),
      problem: z.string().optional().describe('Why overlayd could not create the Docker network'),
    })
    .optional()
    .describe('Absent on a host without the Docker driver, and for networks from a configuration'),
  /** Names of the other hosts that take part, sorted. */
  members: z.array(z.string()),
  /** Plain VXLAN endpoints without gossip. */
  staticPeers: z.array(z.object({ ip: z.string(), macs: z.array(z.string()) })),
});

export type NetworkDetail = z.infer<typeof networkDetailSchema>;

export const networkRemovalSchema = z.object({
  name: z.string(),
  id: z.string(),
  /** Hosts whose endpoint list was truncated. */
  cut: z.array(networkUseSchema),
});

export type NetworkRemoval = z.infer<typeof networkRemovalSchema>;

export const fdbEntrySchema = z.object({
  network: z.string(),
  vni: z.int(),
  mac: z.string(),
  ips: z.array(z.string()),
  /** Node name of its host; absent behind a static peer. */
  owner: z.string().optional(),
  /** Underlay address for frames to it. */
  vtep: z.string().optional(),
  local: z.boolean(),
  /** The container's name, if its host knows it from Docker. */
  name: z.string().optional(),
});

export type FdbEntry = z.infer<typeof fdbEntrySchema>;
