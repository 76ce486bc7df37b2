/**
 * A network of a project, as `docker compose config` prints it. The objects keep unknown keys, so that
 * network-settings.ts can refuse them.
 */
import { z } from 'zod';
import { mapOf, scalar } from './schema-parts.ts';

export const poolSchema = z.looseObject({
  subnet: z.string().optional(),
  gateway: z.string().optional(),
  ip_range: z.string().optional(),
  aux_addresses: mapOf(scalar),
});

export const ipamSchema = z.looseObject({
  driver: z.string().default('default'),
  options: mapOf(scalar),
  config: z.array(poolSchema).default([]),
});

export const networkSchema = z.looseObject({
  name: z.string(),
  driver: z.string().optional(),
  driver_opts: mapOf(scalar),
  external: z.boolean().default(false),
  internal: z.boolean().default(false),
  /** Any container may attach to a network of overlayd. */
  attachable: z.boolean().optional(),
  enable_ipv4: z.boolean().optional(),
  enable_ipv6: z.boolean().optional(),
  labels: mapOf(scalar),
  ipam: ipamSchema.prefault({ options: {} }),
});

export type ComposeNetwork = z.infer<typeof networkSchema>;

const attachmentSchema = z.object({
  ipv4_address: z.string().optional(),
  ipv6_address: z.string().optional(),
  mac_address: z.string().optional(),
  link_local_ips: z.array(z.string()).optional(),
});

export type Attachment = z.infer<typeof attachmentSchema>;

/** Reads a value under the key `networks` of a service. */
export function attachmentOf(value: unknown): Attachment {
  return attachmentSchema.safeParse(value).data ?? {};
}
