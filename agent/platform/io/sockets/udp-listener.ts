/**
 * A UDP socket that replies from the address that each client has sent to. On a host with several addresses,
 * the kernel would choose the source by the route, and the client would ignore the reply. node:dgram has no
 * access to IP_PKTINFO (ip(7)) or IPV6_PKTINFO (RFC 3542 §6).
 */
import { closeSync, openSync } from 'node:fs';
import * as libc from '../libc.ts';
import { u32Bytes } from '../netlink/netlink.ts';
import { addressFamily, ipText, readSockaddr, sockaddr } from '../sockaddr.ts';

export interface UdpClient {
  readonly ip: string;
  readonly port: number;
  /** The address of this host that the client has sent to. */
  readonly localIp: string;
  /** The socket address and the control message of a reply. */
  readonly envelope: Uint8Array;
}

const [SO_SNDBUF, IPV6_V6ONLY] = [7, 26];
/** The kernel limits the size to net.core.wmem_max. */
const SEND_BUFFER_BYTES = 1 << 20;
/** `device` and `address` are offsets in struct in_pktinfo or in6_pktinfo. */
const FAMILIES = {
  [libc.AF_INET]: { level: 0, receiveInfo: 8, controlBytes: 32, device: 0, address: [4, 8] },
  [libc.AF_INET6]: { level: 41, receiveInfo: 49, controlBytes: 40, device: 16, address: [0, 16] },
} as const;
/** A struct mmsghdr, followed by the buffers that it points to. `info` is the data of the control message. */
const AT = { received: 56, iovec: 64, name: 80, control: 112, info: 128, payload: 152 } as const;
/** The offset of the address in struct sockaddr_in6. */
const SIN6_ADDR = 8;
const PAYLOAD_MAX_BYTES = 65_535;
/** Other sockets get their turn after this many datagrams. */
const BURST = 32;

/** All listeners of a thread use this memory, which never moves. */
const memory = new Uint8Array(new SharedArrayBuffer(AT.payload + PAYLOAD_MAX_BYTES));
const view = new DataView(memory.buffer);
const base = libc.addressOf(memory);
new BigUint64Array(memory.buffer, 0, 9).set(
  [base + AT.name, 0, base + AT.iovec, 1, base + AT.control, 0, 0, 0, base + AT.payload].map(BigInt),
);

export class UdpListener {
  readonly port: number;
  readonly #fd: number;
  readonly #family: keyof typeof FAMILIES;
  #stopWatching: (() => void) | undefined;
  #isOpen = true;

  /** Throws an error with the `code` of the failed call, such as EADDRINUSE. */
  constructor(ip: string, port: number) {
    const family = (this.#family = addressFamily(ip));
    const { level, receiveInfo } = FAMILIES[family];
    const address = sockaddr(ip, port);
    // When a thread ends, Node.js closes the descriptors from node:fs. The socket therefore replaces a
    // descriptor from there.
    const fd = (this.#fd = openSync('/dev/null', 'r'));
    const socket = libc.socket(family, libc.SOCK_DGRAM | libc.SOCK_CLOEXEC | libc.SOCK_NONBLOCK, 0);
    try {
      check(socket);
      check(libc.dup3(socket, fd, libc.O_CLOEXEC));
      if (family === libc.AF_INET6) check(libc.setsockopt(fd, level, IPV6_V6ONLY, u32Bytes(1), 4));
      check(libc.setsockopt(fd, level, receiveInfo, u32Bytes(1), 4));
      libc.setsockopt(fd, libc.SOL_SOCKET, SO_SNDBUF, u32Bytes(SEND_BUFFER_BYTES), 4);
      check(libc.bind(fd, address, address.length));
      check(libc.getsockname(fd, address, u32Bytes(address.length)));
    } catch (error) {
      closeSync(fd);
      throw error;
    } finally {
      if (socket >= 0) libc.close(socket);
    }
    this.port = readSockaddr(address)!.port;
  }

  start(handle: (bytes: Uint8Array, client: UdpClient) => void): void {
    this.#stopWatching = libc.watchReadable(this.#fd, () => {
      for (let i = 0; i < BURST && this.#isOpen; i++) {
        this.#setLengths(PAYLOAD_MAX_BYTES);
        if (libc.recvmmsgAt(this.#fd, base, 1, 0) !== 1) return;
        if (this.#hasMappedSource()) continue;
        const end = AT.payload + view.getUint32(AT.received, true);
        handle(Buffer.from(memory.subarray(AT.payload, end)), this.#client());
      }
    });
  }

  /** Drops the datagram if the socket's send buffer is full. */
  reply({ envelope }: UdpClient, bytes: Uint8Array): void {
    if (!this.#isOpen) return;
    memory.set(envelope, AT.name);
    memory.set(bytes, AT.payload);
    this.#setLengths(bytes.length);
    libc.sendmsgAt(this.#fd, base, 0);
  }

  close(): void {
    if (!this.#isOpen) return;
    this.#isOpen = false;
    this.#stopWatching?.();
    closeSync(this.#fd);
  }

  /**
   * The kernel delivers an IPv6 datagram whose source is IPv4-mapped, although no real sender has such an
   * address. It would pass for any IPv4 client, such as 127.0.0.1.
   */
  #hasMappedSource(): boolean {
    if (this.#family !== libc.AF_INET6) return false;
    const at = AT.name + SIN6_ADDR;
    return view.getUint32(at) === 0 && view.getUint32(at + 4) === 0 && view.getUint32(at + 8) === 0xffff;
  }

  /** Describes the sender of the datagram in `memory`. */
  #client(): UdpClient {
    const { device, address } = FAMILIES[this.#family];
    const local = memory.subarray(AT.info + address[0], AT.info + address[1]);
    const isIpv6 = this.#family === libc.AF_INET6;
    // A multicast address cannot be a source. For IPv4, the kernel has already replaced it.
    if (isIpv6 && local[0] === 0xff) local.fill(0);
    // The routes choose the reply's interface, unless its source is link-local.
    const isLinkLocal = isIpv6 && local[0] === 0xfe && (local[1]! & 0xc0) === 0x80;
    if (!isLinkLocal) view.setUint32(AT.info + device, 0);
    const envelope = Buffer.from(memory.subarray(AT.name, AT.payload));
    const { ip, port } = readSockaddr(envelope)!;
    return { ip, port, localIp: ipText(local), envelope };
  }

  /** Sets msg_namelen, msg_controllen and iov_len. */
  #setLengths(payloadBytes: number): void {
    view.setUint32(8, AT.control - AT.name, true);
    view.setUint32(40, FAMILIES[this.#family].controlBytes, true);
    view.setUint32(AT.iovec + 8, payloadBytes, true);
  }
}

function check(result: number): void {
  if (result >= 0) return;
  const code = libc.errnoName(libc.errno());
  throw Object.assign(new Error(`cannot open a UDP socket: ${code}`), { code });
}
