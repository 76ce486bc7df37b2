/** JSON of captured frames. */
import { z } from 'zod';

export const capturedFrameSchema = z.object({
  timeMs: z.number().describe('Milliseconds since 1970'),
  network: z.string(),
  fromPeer: z.boolean().describe('true: from another host, false: from a container or this host'),
  reason: z.string().optional().describe('Why it was dropped; absent: it went on'),
  length: z.int(),
  bytes: z.string().describe('The first ones, base64'),
});

export const captureSchema = z.object({
  frames: z.array(capturedFrameSchema),
  lost: z.int().describe('Frames that were not read in time'),
});

export type CapturedFrame = z.infer<typeof capturedFrameSchema>;
