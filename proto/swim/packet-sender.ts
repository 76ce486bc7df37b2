import type { Address } from '../env.ts';
import { encodeMessage } from '../memberlist/messages.ts';
import type { Message } from '../memberlist/messages.ts';
import {
  COMPOUND_HEADER_BYTES,
  COMPOUND_PART_BYTES,
  CRC_HEADER_BYTES,
  encryptPacket,
} from '../memberlist/packet.ts';
import type { BroadcastQueue } from './broadcast-queue.ts';
import { OUT_KEY } from './context.ts';
import type { SwimContext } from './context.ts';
import type { Members } from './member-table.ts';
import { isSameAddress } from './peer.ts';
import type { Peer } from './peer.ts';
import { retransmitLimit } from './timing.ts';
import { MIN_PROTOCOL, maxProtocol } from './versions.ts';

/** A compound message has at most 255 parts, and one may be a probe. */
const PARTS_MAX = 254;

/**
 * Builds UDP packets: the message itself, then as many broadcasts as fit, those about members first.
 *
 * memberlist adds a CRC to gossip and direct messages. Here probes and acks get one too if they carry
 * broadcasts. Otherwise a damaged alive message would be accepted, and its intact copies ignored because they
 * have the same incarnation.
 */
export class PacketSender {
  readonly #context: SwimContext;
  readonly #queue: BroadcastQueue;
  readonly #table: Members;

  constructor(context: SwimContext, queue: BroadcastQueue, table: Members) {
    this.#context = context;
    this.#queue = queue;
    this.#table = table;
  }

  /** Bytes for messages in one packet. Reserves space for a CRC, although not every packet has one. */
  get budgetBytes(): number {
    const { packetBytes, label } = this.#context.settings;
    const encryptionBytes = this.#context.encryption?.overheadBytes ?? 0;
    return packetBytes - CRC_HEADER_BYTES - encryptionBytes - (label.length === 0 ? 0 : 2 + label.length);
  }

  /**
   * Sends one message, followed by broadcasts if `to` is the address of the member `peer`. Other receivers
   * get none: they could use up the transmissions meant for members, or abuse us to amplify traffic.
   */
  send(now: number, to: Address, message: Message, peer: Peer | undefined): void {
    const first = encodeMessage(message);
    if (peer === undefined || !isSameAddress(to, peer.addr)) {
      this.#transmit(to, [first], false);
      return;
    }
    const left = this.budgetBytes - first.length - COMPOUND_HEADER_BYTES - COMPOUND_PART_BYTES;
    const broadcasts = this.#broadcasts(now, left, peer);
    this.#transmit(to, [first, ...broadcasts], broadcasts.length > 0 && supportsCrc(peer));
  }

  /** No broadcasts are waiting. */
  get isQuiet(): boolean {
    return this.#queue.size === 0 && this.#context.delegate.hasBroadcasts?.() === false;
  }

  /** Sends exactly these messages. */
  sendPlain(to: Address, messages: readonly Message[], peer: Peer | undefined): void {
    this.#transmit(to, messages.map(encodeMessage), peer !== undefined && supportsCrc(peer));
  }

  /** Sends a packet of broadcasts, if there are any. */
  gossip(now: number, peer: Peer): void {
    const messages = this.#broadcasts(now, this.budgetBytes - COMPOUND_HEADER_BYTES, peer);
    if (messages.length > 0) this.#transmit(peer.addr, messages, supportsCrc(peer));
  }

  /** Size limit of a user message, without its type byte. */
  get userBytes(): number {
    return this.budgetBytes - 1;
  }

  /** Sends the messages in order, in few packets. Throws RangeError if one exceeds a packet. */
  sendUser(to: Address, messages: readonly Uint8Array[]): void {
    if (messages.some(({ length }) => length > this.userBytes)) {
      throw new RangeError(`a user message over UDP has ${this.userBytes} bytes at most`);
    }
    const packets: Message[][] = [];
    let left = 0;
    for (const bytes of messages) {
      const size = COMPOUND_PART_BYTES + 1 + bytes.length;
      if (size > left || packets.at(-1)?.length === PARTS_MAX) {
        packets.push([]);
        left = this.budgetBytes - COMPOUND_HEADER_BYTES;
      }
      packets.at(-1)!.push({ type: 'user', bytes });
      left -= size;
    }
    for (const parts of packets) this.sendPlain(to, parts, this.#table.atExactly(to));
  }

  #broadcasts(now: number, budget: number, peer: Peer): Uint8Array[] {
    const { settings, delegate } = this.#context;
    const isLost = this.#context.fault?.('broadcast.lost') === true;
    const limit = isLost ? 1 : retransmitLimit(settings.retransmitMult, this.#table.size);
    const messages = this.#queue.take(COMPOUND_PART_BYTES, budget, limit, PARTS_MAX);
    if (!settings.takesUserData(peer.meta ?? new Uint8Array(0))) return messages;
    let left = budget;
    for (const message of messages) left -= message.length + COMPOUND_PART_BYTES;
    // Every user message also needs a type byte.
    const overhead = COMPOUND_PART_BYTES + 1;
    if (left <= overhead) return messages;
    for (const bytes of delegate.broadcasts(now, overhead, left)) {
      left -= bytes.length + overhead;
      if (left < 0 || messages.length >= PARTS_MAX) {
        this.#context.counts.drop('user-broadcast-too-long');
        break;
      }
      messages.push(encodeMessage({ type: 'user', bytes }));
    }
    return messages;
  }

  #transmit(to: Address, messages: readonly Uint8Array[], crc: boolean): void {
    const { counts, settings, transmits, encryption } = this.#context;
    if (encryption?.isSilent === true) return;
    for (const message of messages) counts.add(OUT_KEY[message[0] as number] as string);
    const { label, compress } = settings;
    const bytes = encryptPacket(messages, crc, { label, compress, encryptor: encryption?.encryptorFor(to) });
    transmits.push({ to, bytes });
  }
}

function supportsCrc(peer: Peer): boolean {
  return maxProtocol(peer.vsn) >= MIN_PROTOCOL.crc;
}
