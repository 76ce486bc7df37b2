/**
 * One rtnetlink request: the largest number of segments that the stack may put into a super-frame for an interface. What
 * is needed to write others, and to read messages; and a watch of what the kernel tells of by itself.
 * rtnetlink(7), IFLA_GSO_MAX_SEGS (if_link.h).
 */
import {
  ENOBUFS,
  MSG_DONTWAIT,
  SOCK_CLOEXEC,
  SOCK_NONBLOCK,
  SOCK_RAW,
  bind,
  close,
  errno,
  errnoName,
  recv,
  sendTo,
  socket,
  watchReadable,
  write,
} from './libc.ts';

export const AF_NETLINK = 16;
export const NETLINK_ROUTE = 0;
export const NETLINK_NETFILTER = 12;
export const RTM_NEWLINK = 16;
export const RTM_GETLINK = 18;
const NLM_F_REQUEST = 1;
export const NLM_F_ACK = 4;
export const NLM_F_DUMP = 0x300;
export const NLMSG_ERROR = 2;
export const NLMSG_DONE = 3;
export const NLMSG_HEADER_SIZE = 16;
export const IFINFOMSG_SIZE = 16;
const ATTRIBUTE_HEADER_SIZE = 4;
export const IFLA_GSO_MAX_SEGS = 40;
export const RTMGRP_LINK = 1;
/** RTMGRP_IPV4_IFADDR, RTMGRP_IPV4_ROUTE, RTMGRP_IPV6_IFADDR, RTMGRP_IPV6_ROUTE. */
export const RTMGRP_ADDRESSES_AND_ROUTES = 0x10 | 0x40 | 0x100 | 0x400;
const ACK_SIZE = 256;
const SOCKADDR_NL_SIZE = 12;
const WATCH_BUFFER_SIZE = 64 * 1024;
/** Reads at a stretch; the rest waits for the next turn of the event loop. */
const READS_PER_TURN = 64;

/** Sets it for interface `index`; returns undefined, or the kernel's error name (old kernels cannot). */
export function setGsoMaxSegs(index: number, segments: number): string | undefined {
  return askNetlink(newLinkRequest(index, IFLA_GSO_MAX_SEGS, segments));
}

/** Sends a request that asks for an ACK; returns undefined, or the name of the error. */
export function askNetlink(request: Uint8Array): string | undefined {
  const answer = answerTo(request, ACK_SIZE);
  return typeof answer === 'string' ? answer : acknowledgement(answer);
}

/**
 * The same by a NETLINK_ROUTE socket that may have been opened by another process and in another namespace.
 */
export function askKernel(netlink: number, request: Uint8Array): string | undefined {
  if (!sendToKernel(netlink, request)) return 'netlink write failed';
  const answer = new Uint8Array(ACK_SIZE);
  return acknowledgement(answer.subarray(0, Math.max(0, recv(netlink, answer, answer.length, MSG_DONTWAIT))));
}

/** With an address: then our own right counts, and not that of the process which opened the socket. */
export function sendToKernel(netlink: number, bytes: Uint8Array): boolean {
  const kernel = new Uint8Array(SOCKADDR_NL_SIZE);
  new DataView(kernel.buffer).setUint16(0, AF_NETLINK, true);
  return sendTo(netlink, bytes, bytes.length, 0, kernel, kernel.length) === bytes.length;
}

/** Empties the receive queue of a netlink socket, so that the next message is the answer to the next request. */
export function discardMessages(netlink: number): void {
  const byte = new Uint8Array(1);
  while (recv(netlink, byte, byte.length, MSG_DONTWAIT) >= 0 || errno() === ENOBUFS);
}

/** The first messages that answer a request, or what went wrong. */
export function answerTo(request: Uint8Array, maxBytes: number): Uint8Array | string {
  const fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_ROUTE);
  if (fd < 0) return 'no netlink socket';
  try {
    if (write(fd, request, request.length) !== request.length) return 'netlink write failed';
    const answer = new Uint8Array(maxBytes);
    return answer.subarray(0, Math.max(0, recv(fd, answer, maxBytes, 0)));
  } finally {
    close(fd);
  }
}

/**
 * Lists all objects of a kind, such as RTM_GETLINK, whose fixed header has `headBytes`. `onPart` gets buffers of messages, which it
 * must not keep. Returns whether the list is complete.
 */
export function dumpNetlink(type: number, headBytes: number, onPart: (bytes: Uint8Array) => void): boolean {
  const fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_ROUTE);
  if (fd < 0) return false;
  try {
    if (!sendToKernel(fd, netlinkRequestOf(type, NLM_F_DUMP, [new Uint8Array(headBytes)]))) return false;
    const buffer = new Uint8Array(WATCH_BUFFER_SIZE);
    for (;;) {
      const part = buffer.subarray(0, Math.max(0, recv(fd, buffer, buffer.length, MSG_DONTWAIT)));
      const last = netlinkMessages(part).messages.at(-1)?.type ?? NLMSG_ERROR;
      if (last === NLMSG_ERROR) return false;
      onPart(part);
      if (last === NLMSG_DONE) return true;
    }
  } finally {
    close(fd);
  }
}

/**
 * Passes the kernel's messages to the multicast `groups` (a mask, for NETLINK_ROUTE of RTMGRP_…) to `onBytes`, which must not keep
 * the buffer. An empty buffer means that the socket overflowed: the caller must read the current state again. Returns a function
 * that ends the watch, or undefined if the kernel refuses it.
 */
export function watchNetlink(
  groups: number,
  onBytes: (bytes: Uint8Array) => void,
  protocol = NETLINK_ROUTE,
): (() => void) | undefined {
  const fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC | SOCK_NONBLOCK, protocol);
  if (fd < 0) return undefined;
  const address = new DataView(new ArrayBuffer(SOCKADDR_NL_SIZE));
  address.setUint16(0, AF_NETLINK, true);
  address.setUint32(8, groups, true);
  if (bind(fd, new Uint8Array(address.buffer), SOCKADDR_NL_SIZE) < 0) {
    close(fd);
    return undefined;
  }
  const buffer = new Uint8Array(WATCH_BUFFER_SIZE);
  const stopWatching = watchReadable(fd, () => {
    for (let i = 0; i < READS_PER_TURN; i++) {
      const length = recv(fd, buffer, buffer.length, MSG_DONTWAIT);
      if (length > 0) onBytes(buffer.subarray(0, length));
      else if (length < 0 && errno() === ENOBUFS) {
        // The kernel drops further messages without another error until the queue is empty.
        discardMessages(fd);
        onBytes(buffer.subarray(0, 0));
      } else return;
    }
  });
  return () => {
    stopWatching();
    close(fd);
  };
}

/** One message of a buffer that netlink filled. */
export interface NetlinkMessage {
  readonly type: number;
  /** What is behind its header. */
  readonly body: Uint8Array;
}

/** The messages in a buffer, up to the first that is cut short or lies about its length; then it is not whole. */
export function netlinkMessages(bytes: Uint8Array): { messages: NetlinkMessage[]; isWhole: boolean } {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const messages: NetlinkMessage[] = [];
  for (let at = 0; at + NLMSG_HEADER_SIZE <= bytes.length;) {
    const length = view.getUint32(at, true);
    if (length < NLMSG_HEADER_SIZE || at + length > bytes.length) return { messages, isWhole: false };
    messages.push({
      type: view.getUint16(at + 4, true),
      body: bytes.subarray(at + NLMSG_HEADER_SIZE, at + length),
    });
    at += (length + 3) & ~3;
  }
  return { messages, isWhole: true };
}

/** A request with its header written; what is behind that stays zero. */
export function netlinkRequest(type: number, flags: number, bodyBytes: number): DataView {
  const length = NLMSG_HEADER_SIZE + bodyBytes;
  const view = new DataView(new ArrayBuffer(length));
  view.setUint32(0, length, true);
  view.setUint16(4, type, true);
  view.setUint16(6, NLM_F_REQUEST | flags, true);
  view.setUint32(8, 1, true); // sequence
  return view;
}

/** A request with the parts of its body: the fixed head of its kind, and attributes. */
export function netlinkRequestOf(type: number, flags: number, parts: readonly Uint8Array[]): Uint8Array {
  const body = Buffer.concat(parts);
  const request = new Uint8Array(netlinkRequest(type, flags, body.length).buffer);
  request.set(body, NLMSG_HEADER_SIZE);
  return request;
}

/** RTM_NEWLINK for an existing interface with one u32 attribute. */
export function newLinkRequest(index: number, attribute: number, value: number): Uint8Array {
  const head = new DataView(new ArrayBuffer(IFINFOMSG_SIZE));
  head.setInt32(4, index, true); // ifi_index; family, flags and change mask stay zero
  const parts = [new Uint8Array(head.buffer), attributeOf(attribute, u32Bytes(value))];
  return netlinkRequestOf(RTM_NEWLINK, NLM_F_ACK, parts);
}

/** Padded to four bytes, which its length does not count. */
export function attributeOf(type: number, value: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(ATTRIBUTE_HEADER_SIZE + ((value.length + 3) & ~3));
  bytes.set(new Uint8Array(Uint16Array.of(ATTRIBUTE_HEADER_SIZE + value.length, type).buffer));
  bytes.set(value, ATTRIBUTE_HEADER_SIZE);
  return bytes;
}

export const u32Bytes = (value: number): Uint8Array => new Uint8Array(Uint32Array.of(value).buffer);

/** Value of the u32 attribute `type` in a row of attributes; undefined when it is not there or not four bytes long. */
export function u32Attribute(attributes: Uint8Array, type: number): number | undefined {
  const value = bytesAttribute(attributes, type);
  if (value?.length !== 4) return undefined;
  return new DataView(value.buffer, value.byteOffset, value.byteLength).getUint32(0, true);
}

/** Value of the attribute `type` in a row of attributes; undefined when it is not there. */
export function bytesAttribute(attributes: Uint8Array, type: number): Uint8Array | undefined {
  const view = new DataView(attributes.buffer, attributes.byteOffset, attributes.byteLength);
  for (let at = 0; at + ATTRIBUTE_HEADER_SIZE <= attributes.length;) {
    const length = view.getUint16(at, true);
    if (length < ATTRIBUTE_HEADER_SIZE || at + length > attributes.length) return undefined;
    if (view.getUint16(at + 2, true) === type) {
      return attributes.subarray(at + ATTRIBUTE_HEADER_SIZE, at + length);
    }
    at += (length + 3) & ~3;
  }
  return undefined;
}

/** undefined when the message is an ACK (an NLMSG_ERROR whose error is 0), else the error's name. */
export function acknowledgement(message: Uint8Array): string | undefined {
  if (message.length < NLMSG_HEADER_SIZE + 4) return 'short netlink answer';
  const view = new DataView(message.buffer, message.byteOffset, message.length);
  if (view.getUint16(4, true) !== NLMSG_ERROR) return 'unexpected netlink answer';
  const error = view.getInt32(NLMSG_HEADER_SIZE, true);
  return error === 0 ? undefined : errnoName(-error);
}
