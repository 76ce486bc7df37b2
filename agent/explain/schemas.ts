/** What `overlayd explain` asks and gets; also what hosts ask each other (proto/explain/messages.ts). */
import { z } from 'zod';

const text = z.string().max(255);

export const connectionSchema = z.object({
  from: text.describe('A container: name, alias or address'),
  to: text.describe('A container, a service, or any address'),
  protocol: z.enum(['tcp', 'udp', 'icmp']),
  port: z.int().min(0).max(65_535).describe('Of the destination; 0 with icmp'),
});

/** One host's part of the way. */
export const legSchema = z.object({
  host: text,
  network: text.optional(),
  outcome: z
    .enum(['sent', 'delivered', 'to-host', 'refused', 'dropped'])
    .describe(
      'sent: to another host; to-host: to the host itself, which may send it on; refused: the sender is told',
    ),
  to: text.optional().describe('The next host, or the container'),
  relay: text.optional().describe('The host in between that passes it on'),
  encrypted: z.boolean().optional(),
  reason: text.optional().describe('Why it is dropped, as in `overlayd status`'),
  detail: text.optional().describe('The same in words'),
});

export const explanationSchema = z.object({
  from: text.describe('Address of the sender'),
  to: text.describe('Address that it sends to'),
  arrives: z.boolean(),
  legs: z.array(legSchema),
});

/** A frame on its way to another host. */
export const arrivalSchema = z.object({
  from: text,
  vni: z.int().min(0).max(0xff_ffff),
  isSealed: z.boolean(),
  frame: z
    .string()
    .max(512)
    .regex(/^([0-9a-f]{2})+$/),
});

/** What hosts ask each other. */
export const questionSchema = z.union([
  z.object({ connection: connectionSchema }),
  z.object({ arrival: arrivalSchema }),
]);

export const replySchema = z.union([
  z.object({ error: z.string() }),
  z.object({
    leg: legSchema,
    from: text.optional(),
    to: text.optional(),
    next: arrivalSchema.optional(),
  }),
]);

export type Connection = z.infer<typeof connectionSchema>;
export type Leg = z.infer<typeof legSchema>;
export type Explanation = z.infer<typeof explanationSchema>;
export type Arrival = z.infer<typeof arrivalSchema>;
export type Question = z.infer<typeof questionSchema>;
export type Reply = z.infer<typeof replySchema>;
