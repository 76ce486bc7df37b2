/**
 * The wire format of requests to another host, and of their responses. A message starts with the byte 0xD7,
 * the version 1 and its kind, followed by `id u32 · text`. The text is JSON. The messages are not signed,
 * because they change no state.
 */
import { ByteReader, ByteWriter } from '../../bytes.ts';
import { STATE_MAGIC, STATE_VERSION } from './messages.ts';

/** The kind of a procedure's two messages, and the size limit of their texts. */
export type Procedure = Record<RpcMessage['type'], { readonly kind: number; readonly maxBytes: number }>;

export interface RpcMessage {
  readonly type: 'request' | 'response';
  readonly id: number;
  readonly text: string;
}

/**
 * Asks what a host would do with a packet (agent/inspect/explain/schemas.ts). Each message fits in one UDP
 * packet.
 */
export const EXPLAIN: Procedure = {
  request: { kind: 18, maxBytes: 1_200 },
  response: { kind: 19, maxBytes: 1_200 },
};

/**
 * Asks for the containers or services of networks that this host holds no records of
 * (agent/inspect/listings/schemas.ts). The messages travel over TCP, and only to hosts with the capability
 * `listing`. Hosts with the capability `meshPortCheck` also tell which mesh ports they do not open.
 */
export const LISTING: Procedure = {
  request: { kind: 22, maxBytes: 64 << 10 },
  response: { kind: 23, maxBytes: 8 << 20 },
};

/**
 * Asks which mode and encryption a host has applied to a network (agent/commands/host-reports.ts). Each
 * message fits in one UDP packet. Hosts without the capability `policy` ignore it.
 */
export const POLICY_MODE: Procedure = {
  request: { kind: 26, maxBytes: 256 },
  response: { kind: 27, maxBytes: 256 },
};

/**
 * Asks for a page of a host's flow log, or of the policies of its containers
 * (agent/inspect/flows/schemas.ts). The messages travel over TCP, and only to hosts with the capability
 * `policy`.
 */
export const FLOWS: Procedure = {
  request: { kind: 28, maxBytes: 4 << 10 },
  response: { kind: 29, maxBytes: 2 << 20 },
};

/**
 * Asks for a host's stopped containers on a network (agent/inspect/listings/stranded.ts). The messages travel
 * over TCP.
 */
export const STOPPED: Procedure = {
  request: { kind: 30, maxBytes: 64 << 10 },
  response: { kind: 31, maxBytes: 256 << 10 },
};

/**
 * Asks for a daemon's findings (agent/inspect/doctor/other-hosts.ts). The messages travel over TCP, and only
 * to hosts with the capability `doctor`.
 */
export const DOCTOR: Procedure = {
  request: { kind: 32, maxBytes: 256 },
  response: { kind: 33, maxBytes: 64 << 10 },
};

/**
 * Asks for the descriptions of a host's containers (agent/inspect/discovery/exchange.ts). The messages travel
 * over TCP, and only to hosts whose endpoint records have a digest.
 */
export const DESCRIPTIONS: Procedure = {
  request: { kind: 34, maxBytes: 64 << 10 },
  response: { kind: 35, maxBytes: 512 << 10 },
};

/**
 * Asks for the number and the first names of a host's endpoints on a network
 * (agent/commands/networks/endpoint-counts.ts). Each message fits in one UDP packet, and goes only to a
 * host whose interest record is rounded.
 */
export const ENDPOINT_COUNT: Procedure = {
  request: { kind: 36, maxBytes: 256 },
  response: { kind: 37, maxBytes: 1_200 },
};

/**
 * Asks whether a container of a host has a name on a network (agent/runtimes/starts/name-holders.ts). Each
 * message fits in one UDP packet.
 */
export const NAME_HOLDER: Procedure = {
  request: { kind: 38, maxBytes: 1_200 },
  response: { kind: 39, maxBytes: 1_200 },
};

/**
 * Asks whether a host treats a backend as serving (agent/commands/draining/backend-reports.ts). Each message
 * fits in one UDP packet.
 */
export const BACKEND_STATE: Procedure = {
  request: { kind: 40, maxBytes: 1_200 },
  response: { kind: 41, maxBytes: 256 },
};

export function isRpcMessage({ request, response }: Procedure, bytes: Uint8Array): boolean {
  const isKind = bytes[2] === request.kind || bytes[2] === response.kind;
  return bytes[0] === STATE_MAGIC && bytes[1] === STATE_VERSION && isKind;
}

export function encodeRpc(procedure: Procedure, { type, id, text }: RpcMessage): Uint8Array {
  const { kind } = procedure[type];
  return new ByteWriter(256).u8(STATE_MAGIC).u8(STATE_VERSION).u8(kind).u32(id).text(text).finish();
}

/** Call it only if `isRpcMessage` is true. Throws WireError. */
export function decodeRpc(procedure: Procedure, bytes: Uint8Array): RpcMessage {
  const reader = new ByteReader(bytes, 2);
  const type = reader.u8() === procedure.request.kind ? 'request' : 'response';
  return { type, id: reader.u32(), text: reader.text(procedure[type].maxBytes) };
}
