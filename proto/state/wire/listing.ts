/**
 * Messages with which a host asks another for the containers or services of networks that it holds no records of:
 * D7, u8 version 1, u8 kind. They travel over TCP, only to hosts with the capability `listing`, and are not signed,
 * because they change nothing.
 *
 *     22 LIST    id u32 · text
 *     23 LISTED  id u32 · text
 *
 * Both texts are JSON; agent/inspect/listings/schemas.ts describes them.
 */
import { ByteReader, ByteWriter } from '../../bytes.ts';
import { STATE_MAGIC, STATE_VERSION } from './messages.ts';

const KINDS = { request: 22, response: 23 } as const;
export const LISTING_MAX_BYTES = { request: 64 << 10, response: 8 << 20 } as const;

export interface ListingMessage {
  readonly kind: keyof typeof KINDS;
  readonly id: number;
  readonly text: string;
}

export function isListingMessage(bytes: Uint8Array): boolean {
  const isKind = bytes[2] === KINDS.request || bytes[2] === KINDS.response;
  return bytes[0] === STATE_MAGIC && bytes[1] === STATE_VERSION && isKind;
}

export function encodeListing({ kind, id, text }: ListingMessage): Uint8Array {
  return new ByteWriter(256).u8(STATE_MAGIC).u8(STATE_VERSION).u8(KINDS[kind]).u32(id).text(text).finish();
}

/** Call only if isListingMessage is true. Throws WireError. */
export function decodeListing(bytes: Uint8Array): ListingMessage {
  const reader = new ByteReader(bytes, 2);
  const kind = reader.u8() === KINDS.request ? 'request' : 'response';
  return { kind, id: reader.u32(), text: reader.text(LISTING_MAX_BYTES[kind]) };
}
