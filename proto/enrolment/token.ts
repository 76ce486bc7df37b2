/**
 * The token that lets a host join: `ovd1.` and the base64url form, without padding, of
 *
 *   u8 flags (1 reusable) · first 4 bytes of the cluster id · 16-byte secret ·
 *   u8 n · n × (32-byte Ed25519 key · u8 4|16 · IP · port u16) · CRC-32
 *
 * The n hosts are the issuers, which know the secret. A host with several addresses is listed once for each.
 * The keys prove the cluster to the newcomer. The CRC turns a line that was cut or mistyped into a clear
 * error. No error message contains any part of the token.
 */
import { bytesToIp, ipToBytes } from '../address.ts';
import { ByteReader, ByteWriter, WireError, fromHex, toHex } from '../bytes.ts';
import type { Address } from '../env.ts';
import { crc32 } from '../memberlist/crc32.ts';
import { KEY_BYTES } from '../signing.ts';
import { isSameAddress } from '../swim/peer.ts';
import { label } from '../tunnel/crypto.ts';
import type { TunnelCrypto } from '../tunnel/crypto.ts';
import { tunnelPsk } from '../tunnel/psk.ts';
import type { TunnelPsk } from '../tunnel/psk.ts';
import { Secret } from '../tunnel/secret.ts';
import { EnrolmentError } from './interface.ts';

export interface Issuer {
  readonly keyHex: string;
  readonly addr: Address;
}

export interface Token {
  readonly isReusable: boolean;
  /** The first 8 hex digits of the cluster id. */
  readonly clusterPrefix: string;
  readonly secret: Secret;
  readonly issuers: readonly Issuer[];
}

type Hmac = Pick<TunnelCrypto, 'hmac'>;

export const SECRET_BYTES = 16;
export const ISSUERS_MAX = 3;
const PREFIX = 'ovd1.';
const REUSABLE = 1;
const CRC_BYTES = 4;
const TEXT_MAX = 512;
const ALPHABET = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_';
const TOKEN_LABEL = label('overlayd enrolment token v1');
const MEMBER_LABEL = label('overlayd enrolment member v1');

/**
 * Whether a value of `join` is meant as a token, valid or not. A host name such as `ovd1.example.org` is not:
 * every token continues with an A, and has no further dot.
 */
export const isToken = (text: string): boolean => /^ovd1\.(A[^.:]*|[^.:]{24,})?$/.test(text.trim());

export function encodeToken({ isReusable, clusterPrefix, secret, issuers }: Token): string {
  const out = new ByteWriter().u8(isReusable ? REUSABLE : 0);
  out.raw(fromHex(clusterPrefix)).raw(secret.reveal()).u8(issuers.length);
  for (const { keyHex, addr } of issuers) {
    const ip = ipToBytes(addr.ip);
    if (ip === undefined) throw new EnrolmentError('bad-request', `"${addr.ip}" is not an IP address`);
    out.raw(fromHex(keyHex)).bytes(ip);
    out.u8(addr.port >> 8).u8(addr.port & 0xff);
  }
  return PREFIX + toBase64Url(out.u32(crc32(out.finish())).finish());
}

/** Returns the same token, which leads first to the new addresses of its issuers among these hosts. */
export function withAddresses(text: string, hosts: readonly Issuer[]): string {
  const token = parseToken(text);
  const moved = hosts.filter(({ keyHex, addr }) => {
    const own = token.issuers.filter((each) => each.keyHex === keyHex);
    return own.length > 0 && !own.some((each) => isSameAddress(each.addr, addr));
  });
  const hasMoved = ({ keyHex }: Issuer): number => Number(moved.some((each) => each.keyHex === keyHex));
  const former = token.issuers.toSorted((a, b) => hasMoved(a) - hasMoved(b));
  return encodeToken({ ...token, issuers: [...moved, ...former].slice(0, ISSUERS_MAX) });
}

/** Ignores surrounding white space. Throws EnrolmentError with the code `token-invalid`. */
export function parseToken(text: string): Token {
  const trimmed = text.trim();
  if (!trimmed.startsWith(PREFIX))
    throw new EnrolmentError('token-invalid', `the token does not start with "${PREFIX}"`);
  try {
    if (trimmed.length > TEXT_MAX) throw new WireError('token too long');
    return readToken(fromBase64Url(trimmed.slice(PREFIX.length)));
  } catch (error) {
    if (!(error instanceof WireError)) throw error;
    throw new EnrolmentError('token-invalid', 'the token is incomplete or mistyped');
  }
}

/** The form of a token for logs and other output: `ovd1.ID…`, or `ovd1.…` if it is invalid. */
export function redactToken(crypto: Hmac, text: string): string {
  try {
    return `${PREFIX}${tokenId(crypto, parseToken(text).secret)}…`;
  } catch (error) {
    if (!(error instanceof EnrolmentError)) throw error;
    return `${PREFIX}…`;
  }
}

/** The public id of a token and its invitation: 8 hex digits. */
export const tokenId = (crypto: Hmac, secret: Secret): string => idText(tokenPsk(crypto, secret).id);

export const idText = (id: number): string => id.toString(16).padStart(8, '0');

/** The psk of a newcomer's handshake. */
export const tokenPsk = (crypto: Hmac, secret: Secret): TunnelPsk =>
  tunnelPsk(crypto, crypto.hmac(secret.reveal(), TOKEN_LABEL));

/** The psk of a handshake between members. It is no secret: their identity keys authenticate them. */
export const memberPsk = (crypto: Hmac, clusterId: string): TunnelPsk =>
  tunnelPsk(crypto, crypto.hmac(fromHex(clusterId), MEMBER_LABEL));

function readToken(bytes: Uint8Array): Token {
  const body = bytes.subarray(0, Math.max(0, bytes.length - CRC_BYTES));
  if (new ByteReader(bytes, body.length).u32() !== crc32(body)) throw new WireError('token checksum');
  const r = new ByteReader(body);
  const flags = r.u8();
  const clusterPrefix = toHex(r.take(4));
  const secret = new Secret(r.take(SECRET_BYTES).slice());
  const issuers = Array.from({ length: r.u8() }, () => readIssuer(r));
  if (flags > REUSABLE || issuers.length === 0 || issuers.length > ISSUERS_MAX || r.left > 0)
    throw new WireError('token content');
  return { isReusable: flags === REUSABLE, clusterPrefix, secret, issuers };
}

function readIssuer(r: ByteReader): Issuer {
  const keyHex = toHex(r.take(KEY_BYTES));
  const ip = bytesToIp(r.take(r.u8()));
  const port = r.u8() * 256 + r.u8();
  if (ip === undefined || port === 0) throw new WireError('token address');
  return { keyHex, addr: { ip, port } };
}

function toBase64Url(bytes: Uint8Array): string {
  let text = '';
  for (let bit = 0; bit < bytes.length * 8; bit += 6) {
    const pair = (bytes[bit >> 3]! << 8) | (bytes[(bit >> 3) + 1] ?? 0);
    text += ALPHABET[(pair >> (10 - (bit & 7))) & 63]!;
  }
  return text;
}

function fromBase64Url(text: string): Uint8Array {
  const digits = Array.from(text, (character) => ALPHABET.indexOf(character));
  const bytes = Uint8Array.from({ length: (digits.length * 6) >> 3 }, (_, i) => {
    const at = Math.floor((i * 8) / 6);
    return ((digits[at]! << 6) | digits[at + 1]!) >> (4 - ((i * 8) % 6));
  });
  // Encoding the result again detects foreign characters and unused bits that are set.
  if (toBase64Url(bytes) !== text) throw new WireError('not base64url');
  return bytes;
}
