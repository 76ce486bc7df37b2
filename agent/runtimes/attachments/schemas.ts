/** The requests and responses of the attach API. */
import { z } from 'zod';
import { POLICY_MODES } from '../../../proto/networks/options.ts';
import { ALIASES_MAX } from '../../../proto/state/values/aliases.ts';
import { HEALTH } from '../../../proto/state/values/endpoint.ts';
import { preferSchema } from '../../overlay/endpoints/prefer-option.ts';

const NAME_MAX_CHARS = 253;
const PATH_MAX_CHARS = 1_024;
export const PORTS_MAX = 4_096;

const textSchema = z.string().regex(/^\P{Cc}+$/u, 'must not be empty or contain control characters');
const nameSchema = textSchema.max(NAME_MAX_CHARS);
const portNumberSchema = z.int().min(1).max(65_535);

const portSchema = z.strictObject({
  protocol: z.enum(['tcp', 'udp', 'sctp']),
  hostIp: z.string().optional().describe('Absent for all addresses of the host'),
  hostPort: z.int().min(0).max(65_535).describe('0 for any free port'),
  port: portNumberSchema.describe('The port in the container'),
  isHeld: z.boolean().optional().describe('The runtime binds the host port itself, as Podman does'),
});
export type AttachmentPort = z.infer<typeof portSchema>;

/** A field that is absent keeps its value. */
export const descriptionSchema = z.strictObject({
  name: nameSchema.optional().describe("The container's name in DNS and in listings"),
  aliases: z
    .array(nameSchema)
    .max(ALIASES_MAX)
    .optional()
    .describe('Further names. Containers with a common alias form a service'),
  service: nameSchema.optional().describe('The service of which the container is a backend'),
  prefer: preferSchema,
  health: z
    .enum(HEALTH)
    .optional()
    .describe('Decides whether the container gets connections of its services'),
});
export type Description = z.infer<typeof descriptionSchema>;

/** The lists of network policy, in the grammar of proto/policy/rules.ts. */
const policyShape = {
  allow: z
    .string()
    .optional()
    .describe('Ingress rules, such as "web:80, host". An empty text allows nothing'),
  allowOut: z.string().optional().describe('Egress rules. Without them, egress is open'),
  groups: z.string().optional().describe('Further names by which rules match the container, with commas'),
};

const ignoredSchema = z.array(z.string()).optional().describe('The keys of CNI arguments without effect');

export const attachRequestSchema = z.strictObject({
  runtime: z
    .string()
    .regex(/^[a-z][a-z0-9-]{0,31}$/, 'use lower-case letters, digits and dashes')
    .describe('The caller, such as cni or netavark'),
  network: nameSchema.describe('Name or ID of the network'),
  container: textSchema.max(PATH_MAX_CHARS).describe("The runtime's ID of the container"),
  interface: textSchema.describe('Name of the interface in the namespace'),
  netns: textSchema.max(PATH_MAX_CHARS).describe('Path of the network namespace'),
  ...descriptionSchema.shape,
  ips: z.array(z.string()).max(2).optional().describe('Fixed addresses, at most one of each family'),
  mac: z.string().optional(),
  ports: z.array(portSchema).max(PORTS_MAX).optional().describe('Ports to publish'),
  ...policyShape,
  ignored: ignoredSchema,
});
export type AttachRequest = z.infer<typeof attachRequestSchema>;

export const attachmentSchema = z.object({
  id: z.string(),
  runtime: z.string(),
  network: z.string().describe('Name of the network'),
  container: z.string(),
  interface: z.string(),
  netns: z.string(),
  name: z.string(),
  aliases: z.array(z.string()),
  service: z.string().optional(),
  prefer: z.string().optional(),
  project: z.string().optional().describe("The Compose project of Podman's container"),
  wantsVip: z.literal(true).optional().describe("Podman's container has the label overlayd.endpoint=vip"),
  health: z.enum(HEALTH),
  mac: z.string(),
  mtu: z.int(),
  addresses: z.array(
    z.object({
      cidr: z.string().describe('The address with its prefix length'),
      gateway: z.string().optional().describe('The default gateway; absent if there is none'),
    }),
  ),
  routes: z.array(z.string()).describe('On-link routes, which only an attachment of 0.8.0 has'),
  dns: z.object({ servers: z.array(z.string()).describe('Empty if the network has no DNS server') }),
  upstream: z.array(z.string()).optional().describe("The DNS servers for outside names, if not the host's"),
  ports: z.array(portSchema).describe('The published ports'),
  ...policyShape,
  ignored: ignoredSchema,
  policyMode: z
    .enum(POLICY_MODES)
    .optional()
    .describe('The mode of the network, if the attachment has rules'),
});
export type Attachment = z.infer<typeof attachmentSchema>;
