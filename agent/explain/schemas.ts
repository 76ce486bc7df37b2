/** What `overlayd explain` asks and gets; also what hosts ask each other (proto/explain/messages.ts). */
import { z } from 'zod';

export const TEXT_MAX = 255;
const text = z.string().max(TEXT_MAX);

export const connectionSchema = z.object({
  from: text.describe('A container: name, alias or address'),
  to: text.describe('A container, a service, or any address'),
  toName: text.optional().describe('The name that the user gave, if `to` is its address'),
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
  cause: text
    .optional()
    .describe(
      'Why it does not arrive: host-down, data-port-blocked, different-networks, interface-lost, and others',
    ),
  detail: text.optional().describe('The cause in words, or a remark about a packet that arrives'),
  fix: text.optional().describe('What to do about it'),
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

/** Where a container or service is. */
const locationSchema = z.object({ name: text, ip: text, network: text, host: text, isLost: z.boolean() });

const answerSchema = z.object({
  leg: legSchema,
  from: text.optional(),
  to: text.optional(),
  next: arrivalSchema.optional(),
});

/** What hosts ask each other. Earlier versions do not answer `locate`. */
export const questionSchema = z.union([
  z.object({ connection: connectionSchema }),
  z.object({ arrival: arrivalSchema }),
  z.object({ locate: text, isDestination: z.boolean() }),
]);

export const replySchema = z.union([
  z.object({ error: z.string() }),
  answerSchema,
  z.object({ location: locationSchema.nullable() }),
]);

export type Connection = z.infer<typeof connectionSchema>;
export type Leg = z.infer<typeof legSchema>;
export type Cause = Pick<Leg, 'fix'> & { readonly cause: string; readonly detail: string };
export type Location = z.infer<typeof locationSchema>;
export type Answer = z.infer<typeof answerSchema>;
export type Explanation = z.infer<typeof explanationSchema>;
export type Arrival = z.infer<typeof arrivalSchema>;
export type Question = z.infer<typeof questionSchema>;
export type Reply = z.infer<typeof replySchema>;
