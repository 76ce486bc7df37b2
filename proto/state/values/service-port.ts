/**
 * Record of a service's mesh port (table 5, scope 0):
 *
 *   key    network id 16 bytes · u8 protocol · u16 host port
 *   value  u8 flags (1 closed again, 2 standalone) · changed at, ms since 1970, varint ·
 *          backend port varint · name text · changed by text
 *
 * The record belongs to the cluster: other hosts republish it when its author is gone. Bytes after the end
 * belong to later versions.
 */
import { ByteReader, ByteWriter, WireError, fromHex, toHex } from '../../bytes.ts';
import { ALIAS_MAX_BYTES } from './aliases.ts';

export interface ServicePortKey {
  /** 32 hex digits. */
  readonly network: string;
  /** IANA's number. */
  readonly protocol: number;
  readonly hostPort: number;
}

export interface ServicePortValue {
  readonly isClosed: boolean;
  /**
   * The port does not depend on the network's option `mesh`. A stored port without this flag stays closed
   * while `mesh` is false.
   */
  readonly isStandalone?: true;
  readonly atMs: number;
  /** The backends' port. */
  readonly port: number;
  /** The service's name, in lower case. */
  readonly name: string;
  /** The host on which the command was run. */
  readonly by: string;
}

const KEY_BYTES = 19;
const ID_BYTES = 16;
const FLAG_CLOSED = 1;
const FLAG_STANDALONE = 2;
const PORT_MAX = 0xffff;
/** The longest name that a record can hold. Only an alias can be longer. */
export const SERVICE_NAME_MAX_BYTES = 64;
const NODE_MAX_BYTES = 255;

export function servicePortKey({ network, protocol, hostPort }: ServicePortKey): Uint8Array {
  return new ByteWriter(KEY_BYTES)
    .raw(fromHex(network))
    .u8(protocol)
    .u8(hostPort >> 8)
    .u8(hostPort & 0xff)
    .finish();
}

/** Throws WireError. */
export function decodeServicePortKey(key: Uint8Array): ServicePortKey {
  if (key.length !== KEY_BYTES) throw new WireError('the key of a published port has 19 bytes');
  const r = new ByteReader(key);
  return { network: toHex(r.take(ID_BYTES)), protocol: r.u8(), hostPort: r.u8() * 256 + r.u8() };
}

export function encodeServicePort(value: ServicePortValue): Uint8Array {
  const { isClosed, isStandalone, atMs, port, name, by } = value;
  return new ByteWriter(64)
    .u8((isClosed ? FLAG_CLOSED : 0) | (isStandalone ? FLAG_STANDALONE : 0))
    .varint(atMs)
    .varint(port)
    .text(name)
    .text(by)
    .finish();
}

/** Throws WireError. */
export function decodeServicePort(value: Uint8Array): ServicePortValue {
  const r = new ByteReader(value);
  const flags = r.u8();
  return {
    isClosed: (flags & FLAG_CLOSED) !== 0,
    ...((flags & FLAG_STANDALONE) !== 0 && { isStandalone: true }),
    atMs: r.varint(),
    port: r.varint(PORT_MAX),
    name: r.text(ALIAS_MAX_BYTES),
    by: r.text(NODE_MAX_BYTES),
  };
}
