/**
 * The messages of the enrolment stream after its handshake: a type byte and a body.
 * docs/internals/protocols/enrolment.md lists them. Bytes at the end of a fixed body, and messages of unknown
 * types, are ignored so that the protocol can grow.
 */
import { ipToBytes } from '../address.ts';
import { ByteReader, ByteWriter, WireError, fromHex, toHex } from '../bytes.ts';
import { readIp } from '../state/values/vtep.ts';
import { isNodeName, readKey } from './admission.ts';
import type { Refusal } from './interface.ts';
import { SECRET_BYTES } from './token.ts';

export interface JoinMessage {
  readonly type: 'join';
  readonly wantsSurvey?: true;
  /** The sender's version of overlayd. Releases up to 0.8.0 send none. */
  readonly version?: string | undefined;
  /**
   * Until 0.10.0: a JOIN of 0.8.0 has no version either, so only this flag shows that a sender is older.
   * Releases up to 0.4.0 do not announce roles.
   */
  readonly lacksRoles?: true;
  /** The sender is a Kubernetes Node, which cannot be a worker. */
  readonly needsAdmin?: true;
  /** Present if the sender has been in the cluster before: the number of its checkpoint, or 0. */
  readonly formerCheckpoint?: number;
}

export interface Age {
  /** See revocation-ages.ts. */
  readonly ageMs: number;
  /** The time since the sender itself accepted the revocation. */
  readonly heldForMs: number;
}

export type Message =
  | { readonly type: 'welcome' | 'end' | 'done' }
  | JoinMessage
  /** A hash of the sender's lists. */
  | { readonly type: 'sync'; readonly hash: string }
  | { readonly type: 'refused'; readonly refusal: Refusal }
  | {
      readonly type: 'admission' | 'revocation' | 'invitation' | 'keys' | 'survey' | 'checkpoint' | 'uplink';
      readonly bytes: Uint8Array;
    }
  /** A hash of the sender's members and revoked keys, and the keys whose revocation it did not accept. */
  | { readonly type: 'view'; readonly hash: string; readonly rejected: readonly string[] }
  /** It follows a revocation. */
  | ({ readonly type: 'age' } & Age)
  /** See address-queries.ts. */
  | { readonly type: 'address-query'; readonly port: number; readonly ip: string | undefined }
  | { readonly type: 'address-report'; readonly sourceIp: string; readonly isReached: boolean }
  /** After a WELCOME: the worker at the address that the newcomer has dialled (forwarded-joins.ts). */
  | { readonly type: 'forwarder'; readonly keyHex: string }
  /** See uplink-channels.ts. */
  | { readonly type: 'uplink-request'; readonly port: number }
  /** The secret of a reusable token (for administrators or workers) and its invitation, for an issuer. */
  | { readonly type: 'secret' | 'worker-secret'; readonly secret: Uint8Array; readonly bytes: Uint8Array };

/** The type byte is the position in this list, counted from 1. */
const TYPES: readonly Message['type'][] = [
  'join',
  'sync',
  'welcome',
  'refused',
  'admission',
  'revocation',
  'invitation',
  'end',
  'view',
  'secret',
  'keys',
  'done',
  'survey',
  'address-query',
  'address-report',
  'checkpoint',
  'uplink-request',
  'uplink',
  'age',
  'worker-secret',
  'forwarder',
];
/** The reason byte is the position in this list, counted from 0. Unknown reasons read as the first. */
const REASONS: readonly Refusal['reason'][] = [
  'unavailable',
  'used',
  'expired',
  'cancelled',
  'revoked',
  'name-taken',
  'unlisted',
  'not-member',
  'other-name',
  'name-pending',
  // Until 0.10.0: only an issuer of 0.8.0 sends this reason. Its position must stay reserved afterwards.
  'older-members',
  'worker-token',
];
/**
 * The reason `outdated` travels as `used`, with the request to upgrade in place of a host's name. That name
 * is the only text of an issuer that every release prints: "the token was already used by NAME".
 */
const OUTDATED_NAME = /^NOBODY\.UPGRADE-OVERLAYD-ON-THIS-HOST\.The-cluster-needs-version-(.+)-or-newer$/;
const outdated = (version: string): Refusal => ({
  reason: 'used',
  detail: `NOBODY.UPGRADE-OVERLAYD-ON-THIS-HOST.The-cluster-needs-version-${version}-or-newer`,
});
const JOIN_FLAG = {
  wantsSurvey: 1,
  formerCheckpoint: 4,
  needsAdmin: 16,
  version: 32,
} as const;
/** Until 0.10.0: an issuer of 0.8.0 refuses a JOIN that does not announce checkpoints (2) and roles (8). */
const SUPPORTS = { checkpoints: 2, roles: 8 } as const;
/** An age grows on its receiver, which must still be able to send and store it. */
const AGE_MAX_MS = 2 ** 48;
const HASH_BYTES = 32;
const DETAIL_MAX_BYTES = 255;

export function encodeMessage(message: Message): Uint8Array {
  const out = new ByteWriter().u8(TYPES.indexOf(message.type) + 1);
  if ('hash' in message) out.raw(fromHex(message.hash));
  if (message.type === 'forwarder') out.raw(fromHex(message.keyHex));
  if (message.type === 'join') writeJoin(out, message);
  if (message.type === 'view') out.u8(message.rejected.length).raw(fromHex(message.rejected.join('')));
  if (message.type === 'refused') {
    const { reason, detail } =
      message.refusal.reason === 'outdated' ? outdated(message.refusal.detail) : message.refusal;
    out.u8(REASONS.indexOf(reason)).text(detail);
    if (message.refusal.isByOperator) out.u8(1);
  }
  if (message.type === 'age') out.varint(message.ageMs).varint(message.heldForMs);
  if ('port' in message) out.varint(message.port);
  if (message.type === 'address-query') {
    out.u8(Number(message.ip !== undefined));
    if (message.ip !== undefined) out.bytes(ipToBytes(message.ip)!);
  }
  if (message.type === 'address-report')
    out.u8(Number(message.isReached)).bytes(ipToBytes(message.sourceIp)!);
  if ('secret' in message) out.raw(message.secret);
  if ('bytes' in message) out.raw(message.bytes);
  return out.finish();
}

/** undefined for an unknown type. Throws WireError. */
export function decodeMessage(bytes: Uint8Array): Message | undefined {
  const r = new ByteReader(bytes);
  const type = TYPES[r.u8() - 1];
  // The bytes are copied, because `slice` of a Node.js buffer would share its memory.
  const copy = (length: number): Uint8Array => Uint8Array.from(r.take(length));
  switch (type) {
    case undefined:
      return undefined;
    case 'join':
      return readJoin(r);
    case 'sync':
      return { type, hash: toHex(r.take(HASH_BYTES)) };
    case 'view':
      return {
        type,
        hash: toHex(r.take(HASH_BYTES)),
        rejected: Array.from({ length: r.u8() }, () => readKey(r)),
      };
    case 'refused':
      return { type, refusal: readRefusal(r) };
    case 'forwarder':
      return { type, keyHex: readKey(r) };
    case 'age':
      return { type, ageMs: Math.min(r.varint(), AGE_MAX_MS), heldForMs: r.varint() };
    case 'address-query':
      return { type, port: readPort(r), ip: r.u8() === 0 ? undefined : readIp(r) };
    case 'uplink-request':
      return { type, port: readPort(r) };
    case 'address-report':
      return { type, isReached: r.u8() !== 0, sourceIp: readIp(r) };
    case 'secret':
    case 'worker-secret':
      return { type, secret: copy(SECRET_BYTES), bytes: copy(r.left) };
    case 'admission':
    case 'revocation':
    case 'invitation':
    case 'keys':
    case 'survey':
    case 'checkpoint':
    case 'uplink':
      return { type, bytes: copy(r.left) };
    default:
      return { type };
  }
}

function readPort(r: ByteReader): number {
  const port = r.varint(0xffff);
  if (port === 0) throw new WireError('nothing can be sent to port 0');
  return port;
}

function readRefusal(r: ByteReader): Refusal {
  const reason = REASONS[r.u8()] ?? 'unavailable';
  const text = r.text(DETAIL_MAX_BYTES);
  const detail = isNodeName(text) ? text : '';
  if (reason === 'revoked' && r.left > 0 && r.u8() === 1) return { reason, detail, isByOperator: true };
  const needed = OUTDATED_NAME.exec(detail)?.[1];
  return needed === undefined ? { reason, detail } : { reason: 'outdated', detail: needed };
}

function writeJoin(
  out: ByteWriter,
  { wantsSurvey, formerCheckpoint, lacksRoles, needsAdmin, version }: JoinMessage,
): void {
  const flags =
    (wantsSurvey ? JOIN_FLAG.wantsSurvey : 0) |
    (lacksRoles ? 0 : SUPPORTS.checkpoints | SUPPORTS.roles) |
    (needsAdmin ? JOIN_FLAG.needsAdmin : 0) |
    (formerCheckpoint === undefined ? 0 : JOIN_FLAG.formerCheckpoint) |
    (version === undefined ? 0 : JOIN_FLAG.version);
  out.u8(flags);
  if (formerCheckpoint !== undefined) out.varint(formerCheckpoint);
  if (version !== undefined) out.text(version);
}

function readJoin(r: ByteReader): JoinMessage {
  const flags = r.left > 0 ? r.u8() : 0;
  return {
    type: 'join',
    ...((flags & JOIN_FLAG.wantsSurvey) !== 0 && { wantsSurvey: true }),
    ...((flags & SUPPORTS.roles) === 0 && { lacksRoles: true }),
    ...((flags & JOIN_FLAG.needsAdmin) !== 0 && { needsAdmin: true }),
    ...((flags & JOIN_FLAG.formerCheckpoint) !== 0 && { formerCheckpoint: r.varint() }),
    ...((flags & JOIN_FLAG.version) !== 0 && { version: r.text(DETAIL_MAX_BYTES) }),
  };
}
