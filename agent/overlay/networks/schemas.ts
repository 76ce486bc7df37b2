/** Schemas of networks for the API and `-o json`. */
import { z } from 'zod';
import { POLICY_MODES } from '../../../proto/networks/options.ts';
import { count } from '../../platform/api/schema.ts';

export const networkSummarySchema = z.object({
  name: z.string(),
  vni: z.int(),
  /** Absent if this host is not attached to the network. */
  tap: z.string().optional(),
  mtu: z.int().optional(),
  subnet: z.string().optional(),
  /** The IPv6 subnet of a dual-stack network. A network with only IPv6 has it in `subnet`. */
  subnet6: z.string().optional(),
  encrypted: z.boolean(),
  /**
   * 32 hex digits, the same on every host. Like the next two, absent from daemons that cannot create
   * networks.
   */
  id: z.string().optional(),
  /** Internal network: no external connectivity. */
  internal: z.boolean().optional(),
  /** The network's containers reach those of other routed networks. */
  routed: z.boolean().optional(),
  /** The ports that the network's containers publish are open on every host. */
  mesh: z.boolean().optional(),
  /** The mode of network policy. */
  policy: z.enum(POLICY_MODES).optional(),
  options: z
    .array(z.string())
    .optional()
    .describe(
      'The options that differ from their defaults, as `NAME` or `NAME=VALUE`, with `internal` and `allow-out`',
    ),
  egressHosts: z.array(z.string()).optional().describe('The egress hosts that the network names, if any'),
  /**
   * `conflict` means that hosts defined the network differently. `networks inspect` shows the details and the
   * fix.
   */
  status: z.enum(['ok', 'conflict']).optional(),
  /** The number of other hosts that are attached to the network. */
  peers: count,
  /**
   * The number of local and remote forwarding entries. Absent if this host is not attached, because it then
   * receives none.
   */
  macs: count.optional(),
});

export type NetworkSummary = z.infer<typeof networkSummarySchema>;

export const networkUseSchema = z.object({
  host: z.string(),
  /**
   * The host's number of endpoints. For a configured network it is known only if this host has the network
   * too.
   */
  endpoints: count.optional(),
  atLeast: z
    .boolean()
    .optional()
    .describe(
      'Only in a large cluster, for a host that has not answered: `endpoints` is a lower bound, and `names` is empty',
    ),
  /** The names and addresses of the host's first few endpoints. */
  names: z.array(z.string()),
  /** A TAP was created with `networks attach`. */
  attached: z.boolean(),
  /** The host is unreachable, and the values are from its last records. */
  away: z.boolean(),
});

export type NetworkUse = z.infer<typeof networkUseSchema>;

export const networkConflictSchema = z.object({
  reason: z.enum(['same-name', 'same-vni', 'same-subnet']),
  /** Describes the conflict and how to fix it. */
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
  allowOut: z
    .array(z.string())
    .optional()
    .describe('The outbound rules of the stored entry `*`, which apply to all containers'),
  /** The host that created the network. Absent for configured networks. */
  createdBy: z.string().optional(),
  /** Hosts with the network in their configuration, sorted. */
  configuredOn: z.array(z.string()).optional(),
  /** The hosts that are attached to the network, including this one. */
  uses: z.array(networkUseSchema).optional(),
  conflicts: z.array(networkConflictSchema).optional(),
  /** Problems that this host sees, each with its fix. */
  warnings: z.array(z.string()).optional(),
  unconfirmed: z
    .array(z.string())
    .optional()
    .describe(
      'Only after an update that hosts confirm, such as `policy`, `allowOut` or `encrypted`: the hosts that have not done so',
    ),
  changed: z
    .boolean()
    .optional()
    .describe('Only after `create` and `update`: whether the request has changed anything'),
  /** Addresses that Docker on this host may allocate. */
  ipRange: z.string().optional(),
  exits: z
    .array(z.enum(['IPv4', 'IPv6']))
    .optional()
    .describe('Egress via this host: how its containers reach destinations outside the network'),
  egressVia: z
    .array(z.object({ destination: z.string(), hosts: z.array(z.string()), host: z.string().optional() }))
    .optional()
    .describe('The named hosts of each destination, and the one that this host uses, if any is usable'),
  docker: z
    .object({
      exists: z.boolean().describe('Whether the network exists in Docker on this host'),
      command: z.string().describe('The command that creates the network in Docker, the same on every host'),
      problem: z.string().optional().describe('Why overlayd could not create the Docker network'),
      pending: z
        .boolean()
        .optional()
        .describe('overlayd will create the Docker network when Docker responds'),
    })
    .optional()
    .describe('Absent on a host without the Docker driver, and for networks from a configuration'),
  /** The names of the other attached hosts, sorted. */
  members: z.array(z.string()),
  /** VTEPs that speak plain VXLAN and do not gossip. */
  staticPeers: z.array(z.object({ ip: z.string(), macs: z.array(z.string()) })),
});

export type NetworkDetail = z.infer<typeof networkDetailSchema>;

export const stoppedContainersSchema = z.object({
  host: z.string(),
  runtime: z.string().describe('docker or podman'),
  keepsNetwork: z
    .boolean()
    .describe('The runtime keeps its own network, so the containers need no reconnection'),
  names: z.array(z.string()).describe('The first 100 names'),
  total: count,
});

export type StoppedContainers = z.infer<typeof stoppedContainersSchema>;

const strandedSchema = z.object({
  ports: z
    .array(z.object({ service: z.string(), hostPort: z.int(), port: z.int(), protocol: z.string() }))
    .describe('The ports of `services publish` that end with the network'),
  stopped: z.array(stoppedContainersSchema).describe('The stopped containers that need the network'),
  unknownHosts: z.array(z.string()).describe('The hosts whose stopped containers may be missing'),
});

export type Stranded = z.infer<typeof strandedSchema>;

export const networkRemovalSchema = z.object({
  name: z.string(),
  id: z.string(),
  /** The hosts whose endpoints or TAPs were disconnected by a forced removal. */
  cut: z.array(networkUseSchema),
  stranded: strandedSchema.optional(),
  warnings: z.array(z.string()).optional(),
});

export type NetworkRemoval = z.infer<typeof networkRemovalSchema>;

export const fdbEntrySchema = z.object({
  network: z.string(),
  vni: z.int(),
  mac: z.string(),
  ips: z.array(z.string()),
  /** The name of the endpoint's host. Absent for an endpoint behind a static peer. */
  owner: z.string().optional(),
  /** The underlay address to which frames for this MAC are sent. */
  vtep: z.string().optional(),
  local: z.boolean(),
  /** The container's name, if its host knows it from Docker. */
  name: z.string().optional(),
  project: z.string().optional().describe("The container's Compose project"),
});

export type FdbEntry = z.infer<typeof fdbEntrySchema>;
