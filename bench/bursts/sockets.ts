/**
 * The sockets that send a burst and record its arrival. The kernel stamps each packet when it arrives, and
 * a recording socket has room for a whole burst, so nothing has to read it while a daemon is timed.
 */
import { inNamespace } from '../../agent/platform/io/netns.ts';
import {
  AF_INET,
  Arena,
  SOCKADDR_BYTES,
  SOCK_DGRAM,
  SOL_SOCKET,
  SO_RCVBUFFORCE,
  checked,
  setOption,
  sys,
} from '../generator/sockets.ts';
import type { Endpoint } from '../harness/host-pair.ts';

export interface Packet {
  /** This view is valid until the next packet is read. */
  readonly bytes: Uint8Array;
  readonly arrivalNs: bigint;
}

const AF_PACKET = 17;
const SOCK_RAW = 3;
const ETH_P_IP = 0x0800;
const SOCKADDR_LL_BYTES = 20;
const SO_SNDBUFFORCE = 32;
const SO_MEMINFO = 55;
const SOL_UDP = 17;
const UDP_SEGMENT = 103;
const UDP_GRO = 104;
const SOL_PACKET = 263;
const PACKET_VNET_HDR = 15;
const MSG_DONTWAIT = 0x40;
const SIOCGSTAMPNS = 0x8907;
const CLOCK_REALTIME = 0;

const PORT = 7100;
const SOCKET_BUFFER_BYTES = 64 << 20;
const PACKET_BYTES = 128 << 10;

/** Offsets in the arena. */
const ARGUMENT = 0;
const ARGUMENT_LENGTH = 32;
const PACKET = 64;
const arena = new Arena(PACKET + PACKET_BYTES);

/** Opens a socket whose writes the kernel splits into datagrams as late as possible. */
export function openSource(from: Endpoint, to: Endpoint, datagramBytes: number): number {
  const fd = inNetns(from.netns, () => checked('socket', sys.socket(AF_INET, SOCK_DGRAM, 0)));
  setOption(arena, ARGUMENT, fd, SOL_SOCKET, SO_SNDBUFFORCE, SOCKET_BUFFER_BYTES);
  setOption(arena, ARGUMENT, fd, SOL_UDP, UDP_SEGMENT, datagramBytes);
  arena.writeAddress(ARGUMENT, to.address, PORT);
  checked('connect', sys.connect(fd, arena.base + ARGUMENT, SOCKADDR_BYTES));
  return fd;
}

/** Sends all of `memory`, with `frameBytes` in each write. */
export function sendAll(fd: number, memory: Arena, frameBytes: number): void {
  for (let offset = 0; offset < memory.bytes.length; offset += frameBytes)
    checked('send', sys.send(fd, memory.base + offset, frameBytes, MSG_DONTWAIT));
}

/** Opens the recording socket at which a burst ends. */
export function openSink({ netns, address }: Endpoint): number {
  const fd = openRecorder(netns, AF_INET, SOCK_DGRAM);
  setOption(arena, ARGUMENT, fd, SOL_UDP, UDP_GRO, 1);
  arena.writeAddress(ARGUMENT, address, PORT);
  checked('bind', sys.bind(fd, arena.base + ARGUMENT, SOCKADDR_BYTES));
  return fd;
}

/** Opens a recording socket for the IPv4 frames that a device receives. Each begins with a virtio header. */
export function openCapture(netns: string, device: string): number {
  const fd = openRecorder(netns, AF_PACKET, SOCK_RAW);
  setOption(arena, ARGUMENT, fd, SOL_PACKET, PACKET_VNET_HDR, 1);
  const index = inNetns(netns, () => sys.interfaceIndex(device));
  // A struct sockaddr_ll begins with the family, the protocol and the interface.
  arena.view.setUint16(ARGUMENT, AF_PACKET, true);
  arena.view.setUint16(ARGUMENT + 2, ETH_P_IP, false);
  arena.view.setInt32(ARGUMENT + 4, index, true);
  checked('bind', sys.bind(fd, arena.base + ARGUMENT, SOCKADDR_LL_BYTES));
  return fd;
}

function openRecorder(netns: string, family: number, type: number): number {
  const fd = inNetns(netns, () => checked('socket', sys.socket(family, type, 0)));
  setOption(arena, ARGUMENT, fd, SOL_SOCKET, SO_RCVBUFFORCE, SOCKET_BUFFER_BYTES);
  // The first request for a timestamp fails, and turns the timestamps on.
  sys.ioctl(fd, SIOCGSTAMPNS, arena.base + ARGUMENT);
  return fd;
}

/** The memory of the packets that wait in a socket. It is the first field of SO_MEMINFO. */
export function queuedBytes(fd: number): number {
  arena.view.setUint32(ARGUMENT_LENGTH, Uint32Array.BYTES_PER_ELEMENT, true);
  const [value, length] = [arena.base + ARGUMENT, arena.base + ARGUMENT_LENGTH];
  checked('getsockopt', sys.getsockopt(fd, SOL_SOCKET, SO_MEMINFO, value, length));
  return arena.view.getUint32(ARGUMENT, true);
}

/** Reads the packets that wait in a recording socket. */
export function* queuedPackets(fd: number): Generator<Packet> {
  for (;;) {
    const length = sys.recv(fd, arena.base + PACKET, PACKET_BYTES, MSG_DONTWAIT);
    if (length < 0) return;
    checked('ioctl', sys.ioctl(fd, SIOCGSTAMPNS, arena.base + ARGUMENT));
    yield { bytes: arena.bytes.subarray(PACKET, PACKET + length), arrivalNs: readTimespec() };
  }
}

/** Reads the clock that stamps the packets. */
export function nowNs(): bigint {
  checked('clock_gettime', sys.clockGettime(CLOCK_REALTIME, arena.base + ARGUMENT));
  return readTimespec();
}

function readTimespec(): bigint {
  return arena.view.getBigInt64(ARGUMENT, true) * 1_000_000_000n + arena.view.getBigInt64(ARGUMENT + 8, true);
}

function inNetns(name: string, use: () => number): number {
  return inNamespace(`/run/netns/${name}`, use);
}
