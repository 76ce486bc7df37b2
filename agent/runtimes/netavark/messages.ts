/**
 * The input of a netavark plugin (plugin API 1.0.0). netavark writes null for a missing value, and Podman
 * omits the field.
 */
import { z } from 'zod';
import { preferSchema } from '../../overlay/endpoints/prefer-option.ts';

const PORT_MAX = 65_535;

const optionsSchema = z.record(z.string(), z.string()).nullish();
const portNumberSchema = z.int().min(1).max(PORT_MAX);

/** Unknown fields are kept, because `create` has to return them. */
export const networkSchema = z.looseObject({
  name: z.string().min(1),
  subnets: z
    .array(
      z.object({ subnet: z.string(), gateway: z.string().nullish(), lease_range: z.unknown().optional() }),
    )
    .nullish(),
  routes: z.array(z.unknown()).nullish(),
  network_dns_servers: z.array(z.string()).nullish(),
  network_interface: z.string().nullish(),
  ipv6_enabled: z.boolean().nullish(),
  internal: z.boolean().nullish(),
  options: optionsSchema,
  labels: optionsSchema,
  ipam_options: optionsSchema,
});
export type PodmanNetwork = z.infer<typeof networkSchema>;

const portMappingSchema = z
  .object({
    host_ip: z.string().nullish(),
    host_port: portNumberSchema,
    container_port: portNumberSchema,
    /** One protocol, or several with commas between them. */
    protocol: z
      .string()
      .transform((text) => text.split(','))
      .pipe(z.array(z.enum(['tcp', 'udp', 'sctp'])).max(3)),
    /** The number of consecutive ports. */
    range: z.int().min(0).max(PORT_MAX).nullish(),
  })
  .refine(
    ({ host_port, container_port, range }) =>
      Math.max(host_port, container_port) + (range ?? 1) - 1 <= PORT_MAX,
    `the range of ports ends above ${PORT_MAX}`,
  );
export type PortMapping = z.infer<typeof portMappingSchema>;

const optionalText = z.string().optional();
const containerOptionsSchema = z.strictObject(
  {
    service: optionalText,
    prefer: preferSchema,
    allow: optionalText,
    'allow-out': optionalText,
    groups: optionalText,
  },
  {
    // Podman splits "allow=a,b" at the comma, and passes "b" as another option.
    error: (issue) =>
      issue.code === 'unrecognized_keys'
        ? `unknown option ${JSON.stringify(issue.keys[0])}: the options are service, prefer, allow, allow-out and groups, and "+" separates the items of a list`
        : undefined,
  },
);

/**
 * Only the fields that identify the attachment, so that a teardown succeeds after a setup with invalid
 * values.
 */
export const teardownSchema = z.object({
  container_id: z.string().min(1),
  network: z.object({ name: z.string().min(1), options: optionsSchema }),
  network_options: z.object({ interface_name: z.string().min(1) }),
});
export type Teardown = z.infer<typeof teardownSchema>;

export const setupSchema = teardownSchema.extend({
  container_name: z.string().min(1),
  port_mappings: z.array(portMappingSchema).nullish(),
  network: networkSchema,
  network_options: teardownSchema.shape.network_options.extend({
    aliases: z.array(z.string()).nullish(),
    static_ips: z.array(z.string()).nullish(),
    static_mac: z.string().nullish(),
    /** The options of `--network NAME:KEY=VALUE` that Podman itself does not know. */
    options: containerOptionsSchema.nullish(),
  }),
});
export type Setup = z.infer<typeof setupSchema>;
