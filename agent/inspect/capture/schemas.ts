/** The JSON schemas of the capture API. */
import { z } from 'zod';

export const capturedFrameSchema = z.object({
  timeMs: z.number().describe('Milliseconds since 1970'),
  network: z.string(),
  fromPeer: z
    .boolean()
    .describe('True if the frame came from another host, false if from a container or this host'),
  reason: z.string().optional().describe('The drop reason. Absent if the frame was not dropped'),
  length: z.int(),
  bytes: z.string().describe('The start of the frame, in base64'),
});

export const captureSchema = z.object({
  frames: z.array(capturedFrameSchema),
  lost: z.int().describe('The number of frames that were missed because the client read too slowly'),
});

export type CapturedFrame = z.infer<typeof capturedFrameSchema>;
