/** Schemas of membership for the API and `-o json`. */
import { z } from 'zod';
import { count } from '../../platform/api/schema.ts';

export const memberStates = ['alive', 'suspect', 'dead', 'left'] as const;

export const memberStateSchema = z.enum(memberStates);

export const joinResultSchema = z.object({
  joined: count,
  errors: z.array(z.object({ addr: z.string(), error: z.string(), hint: z.string().optional() })),
});

export type JoinResult = z.infer<typeof joinResultSchema>;
