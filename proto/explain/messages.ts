/**
 * What a host asks another about a packet, and the answer: messages D7, u8 version 1, u8 kind. Earlier versions ignore them. They are
 * not signed, because they change nothing.
 *
 *     18 QUESTION  id u32 · text
 *     19 ANSWER    id u32 · text
 *
 * Both texts are JSON, which agent/explain reads.
 */
import { ByteReader, ByteWriter } from '../bytes.ts';
import { STATE_MAGIC, STATE_VERSION } from '../state/wire/messages.ts';

const KINDS = { question: 18, answer: 19 } as const;
/** They fit one packet. */
export const TEXT_MAX_BYTES = 1_200;

export interface ExplainMessage {
  readonly kind: 'question' | 'answer';
  readonly id: number;
  readonly text: string;
}

export function isExplainMessage(bytes: Uint8Array): boolean {
  return (
    bytes[0] === STATE_MAGIC &&
    bytes[1] === STATE_VERSION &&
    (bytes[2] === KINDS.question || bytes[2] === KINDS.answer)
  );
}

export function encodeExplain({ kind, id, text }: ExplainMessage): Uint8Array {
  return new ByteWriter(256).u8(STATE_MAGIC).u8(STATE_VERSION).u8(KINDS[kind]).u32(id).text(text).finish();
}

/** Call only if isExplainMessage is true. Throws WireError. */
export function decodeExplain(bytes: Uint8Array): ExplainMessage {
  const r = new ByteReader(bytes, 2);
  const kind = r.u8() === KINDS.question ? 'question' : 'answer';
  return { kind, id: r.u32(), text: r.text(TEXT_MAX_BYTES) };
}
