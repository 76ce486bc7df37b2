/** The API field and the flag that stand for the label `overlayd.prefer` where there are no labels. */
import { Option } from 'commander';
import { z } from 'zod';
import { SAME_HOST } from '../../../proto/services/preference.ts';

export const preferSchema = z
  .literal(SAME_HOST, `the only value is ${SAME_HOST}`)
  .optional()
  .describe("Its services and mesh ports prefer the backends on the client's host, or on the ingress host");
export type Prefer = z.infer<typeof preferSchema>;

export function preferOption(): Option {
  return new Option('--prefer <WHERE>', 'the backends that its services use first').choices([SAME_HOST]);
}
