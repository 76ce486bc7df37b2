/**
 * Netlink for rtnetlink and netfilter: requests and dumps, and the messages and attributes in them.
 * netlink(7), rtnetlink(7). netlink-monitor.ts receives the multicast notifications.
 *
 * No call waits for a response. The kernel handles a request during the call that sends it, and fills the
 * next part of a dump during each read. A failure is returned as the name of the error, such as "EEXIST".
 */
import { randomInt } from 'node:crypto';
import { close as closeAsync, write } from 'node:fs';
import { viewOf } from '../../../../proto/bytes.ts';
import { OverlaydError } from '../../base/errors.ts';
import {
  EAGAIN,
  ENOBUFS,
  MSG_DONTWAIT,
  SOCK_CLOEXEC,
  SOCK_RAW,
  SOL_SOCKET,
  bind,
  close,
  errno,
  errnoName,
  recv,
  sendTo,
  setsockopt,
  socket,
} from '../libc.ts';

export const AF_NETLINK = 16;
export const [NETLINK_ROUTE, NETLINK_NETFILTER] = [0, 12];
export const [RTM_NEWLINK, RTM_DELLINK, RTM_GETLINK] = [16, 17, 18];
const NLM_F_REQUEST = 1;
export const [NLM_F_ACK, NLM_F_DUMP] = [4, 0x300];
export const [NLM_F_REPLACE, NLM_F_EXCL, NLM_F_CREATE, NLM_F_APPEND] = [0x100, 0x200, 0x400, 0x800];
export const [NLMSG_ERROR, NLMSG_DONE] = [2, 3];
const NLMSG_HEADER_SIZE = 16;
export const IFINFOMSG_SIZE = 16;
const ATTRIBUTE_HEADER_SIZE = 4;
/** Removes the flags NLA_F_NESTED and NLA_F_NET_BYTEORDER from an attribute's type. */
const TYPE_MASK = 0x3fff;
export const IFLA_GSO_MAX_SEGS = 40;
const [SO_SNDBUF, SO_SNDBUFFORCE] = [7, 32];
const ACK_SIZE = 256;
const SOCKADDR_NL_SIZE = 12;
/** The kernel assigns the process ID as a port ID, or else a negative number. These are neither. */
const OWN_PORT_IDS = { from: 2 ** 30, to: 2 ** 31 };
const BUFFER_SIZE = 64 * 1024;
/** All responses are read into this buffer, and copied from there. */
const buffer = new Uint8Array(BUFFER_SIZE);

export interface NetlinkMessage {
  readonly type: number;
  readonly body: Uint8Array;
}

type BodyFilter = (body: Uint8Array) => boolean;

/** Sends an rtnetlink request that has NLM_F_ACK. Returns undefined, or the name of the error. */
export function askNetlink(request: Uint8Array): string | undefined {
  return withSocket(NETLINK_ROUTE, (fd) => askOn(fd, request));
}

/**
 * Like `askNetlink`, on Node's thread pool. It is for a request that keeps the kernel busy for many
 * milliseconds.
 */
export async function askNetlinkAsync(request: Uint8Array): Promise<string | undefined> {
  const fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_ROUTE);
  if (fd < 0) return errnoName(errno());
  try {
    const error = await new Promise<NodeJS.ErrnoException | null>((resolve) => write(fd, request, resolve));
    return error === null ? readAcknowledgement(fd) : (error.code ?? error.message);
  } finally {
    close(fd);
  }
}

/**
 * Like `askNetlink`, on an open socket, which may come from another process and another network namespace.
 */
export function askOn(fd: number, request: Uint8Array): string | undefined {
  return sendToKernel(fd, request) ? readAcknowledgement(fd) : errnoName(errno());
}

function readAcknowledgement(fd: number): string | undefined {
  const answer = new Uint8Array(ACK_SIZE);
  return acknowledgement(answer.subarray(0, Math.max(0, recv(fd, answer, answer.length, MSG_DONTWAIT))));
}

/** Sends a request and returns the bodies of the response's messages, or the name of the error. */
export function queryNetlink(
  protocol: number,
  request: Uint8Array,
  isWanted?: BodyFilter,
): Uint8Array[] | string {
  return withSocket(protocol, (fd) => queryOn(fd, request, isWanted));
}

/** Like `queryNetlink`, on an open socket. After an error, further messages may remain in the socket. */
export function queryOn(fd: number, request: Uint8Array, isWanted?: BodyFilter): Uint8Array[] | string {
  if (request.length > BUFFER_SIZE) growSendBuffer(fd, request.length);
  if (!sendToKernel(fd, request)) return errnoName(errno());
  const bodies: Uint8Array[] = [];
  for (;;) {
    const length = recv(fd, buffer, buffer.length, MSG_DONTWAIT);
    if (length < 0 && errno() !== EAGAIN) return errnoName(errno());
    if (length <= 0) return bodies;
    for (const { type, body } of netlinkMessages(buffer.subarray(0, length))) {
      const isStatus = type === NLMSG_ERROR || type === NLMSG_DONE;
      const error = isStatus ? errorIn(body) : undefined;
      if (error !== undefined) return error;
      if (!isStatus && isWanted?.(body) !== false) bodies.push(body.slice());
    }
  }
}

/** Like `queryNetlink`, but throws OverlaydError. `what` completes "cannot …". */
export function requireNetlink(protocol: number, request: Uint8Array, what: string): Uint8Array[] {
  const response = queryNetlink(protocol, request);
  if (typeof response === 'string')
    throw new OverlaydError('OVL_NETLINK', `cannot ${what}: ${response}`, { details: { errno: response } });
  return response;
}

/**
 * Names the destination, so that the kernel checks the capabilities of this process, not of the one that
 * opened the socket.
 */
export function sendToKernel(fd: number, bytes: Uint8Array): boolean {
  return sendTo(fd, bytes, bytes.length, 0, netlinkAddress(0), SOCKADDR_NL_SIZE) === bytes.length;
}

/**
 * Empties the receive queue of a netlink socket, so that the next message is the answer to the next request.
 */
export function discardMessages(fd: number): void {
  const byte = new Uint8Array(1);
  while (recv(fd, byte, byte.length, MSG_DONTWAIT) >= 0 || errno() === ENOBUFS);
}

function withSocket<T>(protocol: number, use: (fd: number) => T): T | string {
  const fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, protocol);
  if (fd < 0) return errnoName(errno());
  try {
    return use(fd);
  } finally {
    // After a change of nftables, this close waits tens of milliseconds for the kernel to free the old rules.
    if (protocol === NETLINK_NETFILTER) closeAsync(fd, () => undefined);
    else close(fd);
  }
}

/** A struct sockaddr_nl. `groups` is a mask of multicast groups. */
export function netlinkAddress(groups: number, portId = 0): Uint8Array {
  return new Uint8Array(Uint32Array.of(AF_NETLINK, portId, groups).buffer);
}

/**
 * Gives a new socket a port ID that no recently closed one had. The owner of an nftables table needs that,
 * because a socket's close frees its ID first, and removes the tables of that ID some time later.
 */
export function bindOwnPortId(fd: number): void {
  bind(fd, netlinkAddress(0, randomInt(OWN_PORT_IDS.from, OWN_PORT_IDS.to)), SOCKADDR_NL_SIZE);
}

function growSendBuffer(fd: number, bytes: number): void {
  if (setsockopt(fd, SOL_SOCKET, SO_SNDBUFFORCE, u32Bytes(bytes), 4) < 0)
    setsockopt(fd, SOL_SOCKET, SO_SNDBUF, u32Bytes(bytes), 4);
}

/** The messages in a buffer, up to the first one that is truncated or has a wrong length. */
export function netlinkMessages(bytes: Uint8Array): NetlinkMessage[] {
  const view = viewOf(bytes);
  const messages = [];
  for (let at = 0; at + NLMSG_HEADER_SIZE <= bytes.length;) {
    const length = view.getUint32(at, true);
    if (length < NLMSG_HEADER_SIZE || at + length > bytes.length) break;
    const body = bytes.subarray(at + NLMSG_HEADER_SIZE, at + length);
    messages.push({ type: view.getUint16(at + 4, true), body });
    at += padded(length);
  }
  return messages;
}

/**
 * Returns undefined if the message is an ACK (an NLMSG_ERROR with the error 0), or else the name of the
 * error.
 */
export function acknowledgement(message: Uint8Array): string | undefined {
  if (message.length < NLMSG_HEADER_SIZE + 4) return 'short netlink answer';
  if (viewOf(message).getUint16(4, true) !== NLMSG_ERROR) return 'unexpected netlink answer';
  return errorIn(message.subarray(NLMSG_HEADER_SIZE));
}

function errorIn(body: Uint8Array): string | undefined {
  const error = body.length < 4 ? 0 : viewOf(body).getInt32(0, true);
  return error < 0 ? errnoName(-error) : undefined;
}

/** `parts`: the fixed header of the message type, then the attributes. */
export function netlinkRequestOf(type: number, flags: number, parts: readonly Uint8Array[]): Uint8Array {
  const request = new Uint8Array(Buffer.concat([new Uint8Array(NLMSG_HEADER_SIZE), ...parts]));
  const view = viewOf(request);
  view.setUint32(0, request.length, true);
  view.setUint16(4, type, true);
  view.setUint16(6, NLM_F_REQUEST | flags, true);
  view.setUint32(8, 1, true); // The sequence number.
  return request;
}

/** The attribute is padded to four bytes. Its length field does not count the padding. */
export function attributeOf(type: number, value: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(ATTRIBUTE_HEADER_SIZE + padded(value.length));
  bytes.set(new Uint8Array(Uint16Array.of(ATTRIBUTE_HEADER_SIZE + value.length, type).buffer));
  bytes.set(value, ATTRIBUTE_HEADER_SIZE);
  return bytes;
}

export const u32Bytes = (value: number): Uint8Array => new Uint8Array(Uint32Array.of(value).buffer);

/**
 * The attributes as type and value, up to the first one with a wrong length. With `only`, just the first one
 * of that type.
 */
export function attributeList(bytes: Uint8Array = new Uint8Array(), only?: number): [number, Uint8Array][] {
  const view = viewOf(bytes);
  const list: [number, Uint8Array][] = [];
  for (let at = 0; at + ATTRIBUTE_HEADER_SIZE <= bytes.length;) {
    const length = view.getUint16(at, true);
    if (length < ATTRIBUTE_HEADER_SIZE || at + length > bytes.length) break;
    const type = view.getUint16(at + 2, true) & TYPE_MASK;
    if (only === undefined || type === (only & TYPE_MASK)) {
      list.push([type, bytes.subarray(at + ATTRIBUTE_HEADER_SIZE, at + length)]);
      if (only !== undefined) break;
    }
    at += padded(length);
  }
  return list;
}

export type Attributes = ReadonlyMap<number, Uint8Array>;

export function attributeMap(bytes: Uint8Array | undefined): Attributes {
  return new Map(attributeList(bytes));
}

export function bytesAttribute(attributes: Uint8Array, type: number): Uint8Array | undefined {
  return attributeList(attributes, type)[0]?.[1];
}

/** A 32-bit attribute in the byte order of this machine, as rtnetlink uses it. */
export function hostU32(bytes: Uint8Array | undefined): number | undefined {
  return bytes?.length === 4 ? viewOf(bytes).getUint32(0, true) : undefined;
}

/** A 32-bit attribute in network byte order, as nf_tables uses it. */
export function networkU32(bytes: Uint8Array | undefined): number | undefined {
  return bytes?.length === 4 ? viewOf(bytes).getUint32(0) : undefined;
}

/** The text up to the first zero byte; empty for a missing attribute. */
export function textOf(bytes: Uint8Array = new Uint8Array()): string {
  const end = bytes.indexOf(0);
  return Buffer.from(end < 0 ? bytes : bytes.subarray(0, end)).toString();
}

function padded(length: number): number {
  return (length + 3) & ~3;
}
