/**
 * Messages about relaying. core-wasm/formats/relay.ts describes relayed VXLAN datagrams.
 *
 *   wrapper              0x40 · relay id of the destination 3, little-endian · the message to forward
 *   route probe (16)     0x20 · kind 1 · 0 ×6 · token 8, big-endian         kind 1: request, 2: answer
 *
 * An answer takes the same path as its request and repeats its random token, so only hosts on that path can
 * forge it.
 */
import { PROBE, isProbe } from '../pmtu/messages.ts';
import { readU64, writeU64 } from '../tunnel/messages.ts';

const RELAY_MESSAGE = 0x20;
const TO_RELAY = 0x40;
const WRAPPER_BYTES = 4;
const PROBE_BYTES = 16;
export const RELAYED_PROBE_BYTES = WRAPPER_BYTES + PROBE_BYTES;
const TOKEN_AT = 8;
const KIND = { request: 1, answer: 2 } as const;

export interface RouteProbe {
  readonly kind: keyof typeof KIND;
  readonly token: number;
}

export const isRelayMessage = ([type]: Uint8Array): boolean => type === RELAY_MESSAGE;

export function writeRouteProbe({ kind, token }: RouteProbe): Uint8Array {
  const bytes = new Uint8Array(PROBE_BYTES);
  bytes[0] = RELAY_MESSAGE;
  bytes[1] = KIND[kind];
  writeU64(bytes, TOKEN_AT, token);
  return bytes;
}

export function readRouteProbe(bytes: Uint8Array): RouteProbe | undefined {
  if (!isRelayMessage(bytes) || bytes.length !== PROBE_BYTES) return undefined;
  const token = readU64(bytes, TOKEN_AT);
  if (bytes[1] === KIND.request) return { kind: 'request', token };
  return bytes[1] === KIND.answer ? { kind: 'answer', token } : undefined;
}

/**
 * Wraps a message that a relay is to forward to the host with this id. A path MTU probe must keep its length,
 * so it loses four of the zeros at its end.
 */
export function wrapForRelay(id: number, message: Uint8Array): Uint8Array {
  const isPadded = isProbe(message) && message[0] === PROBE;
  const length = isPadded ? message.length : message.length + WRAPPER_BYTES;
  const bytes = new Uint8Array(length);
  bytes.set(message.subarray(0, length - WRAPPER_BYTES), WRAPPER_BYTES);
  bytes[0] = TO_RELAY;
  bytes[1] = id & 0xff;
  bytes[2] = (id >>> 8) & 0xff;
  bytes[3] = id >>> 16;
  return bytes;
}
