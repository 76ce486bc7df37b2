/** Schemas for the parts of an endpoint's description that are stored over a restart. */
import { z } from 'zod';
import { HEALTH } from '../../../proto/state/values/endpoint.ts';

const port = z.int().min(0).max(65_535);

export const portsSchema = z
  .array(
    z.object({
      protocol: z.int().min(0).max(255),
      hostPort: port,
      port,
      count: port,
      hostIp: z.string().exactOptional(),
    }),
  )
  .readonly();

export const roleSchema = z.object({
  health: z.enum(HEALTH),
  isRoundRobin: z.boolean(),
  isLabelled: z.boolean(),
  prefersSameHost: z.literal(true).exactOptional(),
  wantsVip: z.literal(true).exactOptional(),
});

export const textsSchema = z.array(z.string()).readonly();
