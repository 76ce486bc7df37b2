/** The format of the inputs of the target `core`. */
import { concat, u32 } from '../../model/bytes.ts';
import { ScriptFormat } from '../script.ts';
import { OPEN, RELAYED_PEER, relayIdOf, sessionIndexOf } from './host.ts';
import { FROM_RELAY, TYPE_ENCRYPTED } from './secrecy.ts';

/** Consecutive packets with the same kind and option arrive together. */
export const PACKET_KINDS = [
  /** One read from the TAP in TAPS: a virtio header and a frame. */
  'frame',
  /** A datagram at the data port, from the address in SENDERS. The sender has no key. */
  'datagram',
  /** The header and the plaintext of an encrypted datagram, which the cipher accepts. */
  'encrypted',
] as const;
export type PacketKind = (typeof PACKET_KINDS)[number];

const KINDS = [
  ...PACKET_KINDS,
  /** The receiver of the last output replies. The option has the TCP flags. */
  'reply',
  /** The receiver of the last output returns an ICMP error, whose header is the body. */
  'error',
  /** Adds bytes to the previous packet: 256 for each unit of the option, and the body's first byte. */
  'grow',
  /** Adds as many successors of the previous packet as the option says. The body selects what changes. */
  'repeat',
  /** Adds as many variations of the previous packet as the option says. The packet and the body seed them. */
  'vary',
  /** Sets the outer TOS byte of later datagrams. If the body is not empty, they use the alternate port. */
  'underlay',
  /** Selects the part of later output that the kernel refuses. */
  'fail',
  'wait',
  /** The kernel forwards some frames with each entry of the flow cache. */
  'hit',
  /** The main thread changes a table. The option and the body's first byte select the change. */
  'change',
  /** The main thread changes a policy, and has the held packets decided again. */
  'policy',
] as const;
export type Kind = (typeof KINDS)[number];

export const FORMAT = new ScriptFormat(KINDS);

/** A packet's option selects its TAP or sender. These bits leave its fields as the fuzzer wrote them. */
export const [KEEPS_LENGTHS, KEEPS_CHECKSUMS] = [0x40, 0x80];
export const SOURCE_MASK = 0x3f;

/** The last port does not exist. */
export const TAPS = [
  0,
  1,
  2,
  3,
  4,
  5,
  6,
  7,
  OPEN.port,
  OPEN.portWithoutOffloads,
  OPEN.receivingPort,
  'host link',
  'punt',
  99,
] as const;
export const WAITS_MS = [1, 60, 300, 1100, 3100, 11_000, 35_000, 130_000, 310_000, 86_400_000, 2 ** 32];

export const [VNET_BYTES, PUNT_HEADER_BYTES, VXLAN_BYTES] = [12, 32, 8];

/** The first four bytes of a datagram for a relay or from a relay. */
export function relayHeader(type: number, peer: number): Uint8Array {
  return Uint8Array.of(type, relayIdOf(peer), 0, 0);
}

/** The sender and the body of the step with which a member sends this plaintext. */
export function encryptedBy(peer: number, plaintext: Uint8Array): [sender: number, body: Uint8Array] {
  const isRelayed = peer === RELAYED_PEER;
  const type = isRelayed
    ? relayHeader(TYPE_ENCRYPTED | FROM_RELAY, peer)
    : Uint8Array.of(TYPE_ENCRYPTED, 1, 0, 0);
  return [isRelayed ? 0 : peer, concat(type, u32(sessionIndexOf(peer)), new Uint8Array(8), plaintext)];
}
