/** Netlink requests whose response has several messages, and the attributes in them. netlink(7). */
import { OverlaydError } from '../base/errors.ts';
import {
  EAGAIN,
  MSG_DONTWAIT,
  SOCK_CLOEXEC,
  SOCK_RAW,
  SOL_SOCKET,
  close,
  errno,
  errnoName,
  recv,
  setsockopt,
  socket,
} from './libc.ts';
import { AF_NETLINK, NLMSG_ERROR, netlinkMessages, sendToKernel, u32Bytes } from './rtnetlink.ts';

export const NLM_F_DUMP = 0x300;
const NLMSG_DONE = 3;
const [SO_SNDBUF, SO_SNDBUFFORCE] = [7, 32];
const BUFFER_BYTES = 64 * 1024;
/** Removes the flags NLA_F_NESTED and NLA_F_NET_BYTEORDER. */
const TYPE_MASK = 0x3fff;

/**
 * Sends a request and returns the bodies of the response's messages, or the name of the error. The kernel handles a request during
 * the call that sends it, and fills the next part of a dump during each read, so this never waits.
 */
export function queryNetlink(protocol: number, request: Uint8Array): Uint8Array[] | string {
  const fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, protocol);
  if (fd < 0) return errnoName(errno());
  try {
    return queryOn(fd, request);
  } finally {
    close(fd);
  }
}

/** Like `queryNetlink`, on an open socket. After an error, further messages may remain in the socket. */
export function queryOn(fd: number, request: Uint8Array): Uint8Array[] | string {
  if (request.length > BUFFER_BYTES) growSendBuffer(fd, request.length);
  return sendToKernel(fd, request) ? readResponse(fd) : errnoName(errno());
}

/** Like `queryNetlink`, but throws OverlaydError. `what` completes "cannot …". */
export function requireNetlink(protocol: number, request: Uint8Array, what: string): Uint8Array[] {
  const response = queryNetlink(protocol, request);
  if (typeof response === 'string') throw new OverlaydError('OVL_NETLINK', `cannot ${what}: ${response}`);
  return response;
}

function growSendBuffer(fd: number, bytes: number): void {
  if (setsockopt(fd, SOL_SOCKET, SO_SNDBUFFORCE, u32Bytes(bytes), 4) < 0)
    setsockopt(fd, SOL_SOCKET, SO_SNDBUF, u32Bytes(bytes), 4);
}

function readResponse(fd: number): Uint8Array[] | string {
  const buffer = new Uint8Array(BUFFER_BYTES);
  const bodies: Uint8Array[] = [];
  for (;;) {
    const length = recv(fd, buffer, buffer.length, MSG_DONTWAIT);
    if (length < 0 && errno() !== EAGAIN) return errnoName(errno());
    if (length <= 0) return bodies;
    for (const { type, body } of netlinkMessages(buffer.slice(0, length)).messages) {
      if (type !== NLMSG_ERROR && type !== NLMSG_DONE) bodies.push(body);
      else if (body.length >= 4 && viewOf(body).getInt32(0, true) < 0)
        return errnoName(-viewOf(body).getInt32(0, true));
    }
  }
}

export function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

/** The attributes in their order, as type and value. */
export function attributeList(bytes: Uint8Array = new Uint8Array()): [number, Uint8Array][] {
  const view = viewOf(bytes);
  const list: [number, Uint8Array][] = [];
  for (let at = 0; at + 4 <= bytes.length;) {
    const length = view.getUint16(at, true);
    if (length < 4 || at + length > bytes.length) break;
    list.push([view.getUint16(at + 2, true) & TYPE_MASK, bytes.subarray(at + 4, at + length)]);
    at += (length + 3) & ~3;
  }
  return list;
}

export type Attributes = ReadonlyMap<number, Uint8Array>;

export function attributeMap(bytes: Uint8Array | undefined): Attributes {
  return new Map(attributeList(bytes));
}

/** The text up to the first zero byte; empty for a missing attribute. */
export function textOf(bytes: Uint8Array = new Uint8Array()): string {
  const end = bytes.indexOf(0);
  return Buffer.from(end < 0 ? bytes : bytes.subarray(0, end)).toString();
}

/** A 32-bit attribute in the byte order of this machine, as rtnetlink uses it. */
export function hostU32(bytes: Uint8Array | undefined): number | undefined {
  return bytes?.length === 4 ? viewOf(bytes).getUint32(0, true) : undefined;
}

/** A 32-bit attribute in network byte order, as nf_tables uses it. */
export function networkU32(bytes: Uint8Array | undefined): number | undefined {
  return bytes?.length === 4 ? viewOf(bytes).getUint32(0) : undefined;
}
