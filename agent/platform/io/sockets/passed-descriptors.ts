/** Passes file descriptors between processes over a Unix socket: SCM_RIGHTS in unix(7), cmsg(3). */
import { MSG_DONTWAIT, SCM_RIGHTS, SOL_SOCKET, addressOf, close, recvmmsgAt, sendmsgAt } from '../libc.ts';

// struct msghdr { name*, namelen, iov*, iovlen, control*, controllen, flags }; struct mmsghdr appends the
// length.
const MSGHDR_BYTES = 56;
const MMSGHDR_BYTES = 64;
const IOVEC_BYTES = 16;
const CMSGHDR_BYTES = 16;
const MSG_CMSG_CLOEXEC = 0x4000_0000;

/**
 * Returns the number of message bytes sent, or -1. `address` is the destination for a socket that is not
 * connected.
 */
export function sendDescriptors(
  socketFd: number,
  message: Uint8Array,
  fds: readonly number[],
  address: Uint8Array = new Uint8Array(),
): number {
  const buffer = layOut(fds.length, address.length, message.length);
  const { view, bytes, controlAt, addressAt, messageAt } = buffer;
  view.setBigUint64(controlAt, BigInt(CMSGHDR_BYTES + 4 * fds.length), true);
  view.setInt32(controlAt + 8, SOL_SOCKET, true);
  view.setInt32(controlAt + 12, SCM_RIGHTS, true);
  for (const [i, fd] of fds.entries()) view.setInt32(controlAt + CMSGHDR_BYTES + 4 * i, fd, true);
  bytes.set(address, addressAt);
  bytes.set(message, messageAt);
  return sendmsgAt(socketFd, buffer.base, 0);
}

/**
 * Receives the next message and its descriptors from a connected socket that preserves message boundaries.
 * Returns undefined if no message is waiting. An empty `message` means that the peer has closed the
 * connection.
 */
export function receiveDescriptors(
  socketFd: number,
  maxBytes: number,
  maxDescriptors: number,
): { readonly message: Uint8Array; readonly fds: readonly number[] } | undefined {
  const { base, view, bytes, controlAt, messageAt } = layOut(maxDescriptors, 0, maxBytes);
  if (recvmmsgAt(socketFd, base, 1, MSG_DONTWAIT | MSG_CMSG_CLOEXEC) !== 1) return undefined;
  const message = bytes.slice(messageAt, messageAt + view.getUint32(MSGHDR_BYTES, true));
  const hasControl = Number(view.getBigUint64(40, true)) >= CMSGHDR_BYTES;
  const controlBytes = hasControl ? Number(view.getBigUint64(controlAt, true)) : CMSGHDR_BYTES;
  const fds: number[] = [];
  for (let at = CMSGHDR_BYTES; at + 4 <= controlBytes; at += 4) fds.push(view.getInt32(controlAt + at, true));
  return { message, fds };
}

export function closeAll(fds: readonly number[]): void {
  for (const fd of fds) close(fd);
}

interface Buffer {
  readonly base: number;
  readonly view: DataView;
  readonly bytes: Uint8Array;
  readonly controlAt: number;
  readonly addressAt: number;
  readonly messageAt: number;
}

/** Lays out a struct mmsghdr and all buffers that it points to in one block of memory. */
function layOut(descriptors: number, addressBytes: number, messageBytes: number): Buffer {
  const control = CMSGHDR_BYTES + 4 * descriptors;
  const iovAt = MMSGHDR_BYTES;
  const controlAt = iovAt + IOVEC_BYTES;
  const addressAt = (controlAt + control + 7) & ~7;
  const messageAt = addressAt + addressBytes;
  // Shared memory never moves.
  const bytes = new Uint8Array(new SharedArrayBuffer(messageAt + messageBytes));
  const base = addressOf(bytes);
  const view = new DataView(bytes.buffer);
  const word = (at: number, value: number): void => view.setBigUint64(at, BigInt(value), true);
  word(0, addressBytes === 0 ? 0 : base + addressAt);
  view.setUint32(8, addressBytes, true);
  word(16, base + iovAt);
  word(24, 1);
  word(32, base + controlAt);
  word(40, control);
  word(iovAt, base + messageAt);
  word(iovAt + 8, messageBytes);
  return { base, view, bytes, controlAt, addressAt, messageAt };
}
