/**
 * The wire format of the requests and responses of `overlayd explain`. Each message starts with the byte 0xD7, the version 1
 * and the kind. Earlier versions of overlayd ignore these messages. They are not signed, because they change no state.
 *
 *     18 REQUEST   id u32 · text
 *     19 RESPONSE  id u32 · text
 *
 * The text is JSON, as defined in agent/inspect/explain/schemas.ts.
 */
import { ByteReader, ByteWriter } from '../bytes.ts';
import { STATE_MAGIC, STATE_VERSION } from '../state/wire/messages.ts';

const KINDS = { request: 18, response: 19 } as const;
/** The size limit of the text, chosen so that a message fits in one packet. */
export const TEXT_MAX_BYTES = 1_200;

export interface ExplainMessage {
  readonly kind: 'request' | 'response';
  readonly id: number;
  readonly text: string;
}

export function isExplainMessage(bytes: Uint8Array): boolean {
  return (
    bytes[0] === STATE_MAGIC &&
    bytes[1] === STATE_VERSION &&
    (bytes[2] === KINDS.request || bytes[2] === KINDS.response)
  );
}

export function encodeExplain({ kind, id, text }: ExplainMessage): Uint8Array {
  return new ByteWriter(256).u8(STATE_MAGIC).u8(STATE_VERSION).u8(KINDS[kind]).u32(id).text(text).finish();
}

/** Call only if isExplainMessage is true. Throws WireError. */
export function decodeExplain(bytes: Uint8Array): ExplainMessage {
  const r = new ByteReader(bytes, 2);
  const kind = r.u8() === KINDS.request ? 'request' : 'response';
  return { kind, id: r.u32(), text: r.text(TEXT_MAX_BYTES) };
}
