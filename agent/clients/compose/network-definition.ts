/** A network of a project, as `docker compose config` prints it. */
import { z } from 'zod';
import { mapOf, scalar } from './schema-parts.ts';

export const networkSchema = z.object({
  name: z.string(),
  driver: z.string().optional(),
  driver_opts: mapOf(scalar),
  external: z.boolean().default(false),
  internal: z.boolean().default(false),
  labels: mapOf(scalar),
  ipam: z
    .object({
      config: z
        .array(z.object({ subnet: z.string().optional(), gateway: z.string().optional() }))
        .default([]),
    })
    .optional(),
});

export type ComposeNetwork = z.infer<typeof networkSchema>;
