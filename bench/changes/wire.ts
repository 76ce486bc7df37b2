/** The gossip sockets of the simulated members, with memberlist's framing and encryption. */
import { randomBytes } from 'node:crypto';
import type { Socket as UdpSocket } from 'node:dgram';
import { connect, createServer } from 'node:net';
import type { Socket } from 'node:net';
import { monotonicMs } from '../../agent/platform/base/clock.ts';
import { aesGcm } from '../../agent/platform/crypto/aes-gcm.ts';
import { numericSocket, sendDatagram } from '../../agent/platform/io/sockets/numeric-socket.ts';
import type { Address } from '../../proto/env.ts';
import { openBlock } from '../../proto/memberlist/encrypted-block.ts';
import type { Encryptor, Opener } from '../../proto/memberlist/encrypted-block.ts';
import { decodeMessage, encodeMessage } from '../../proto/memberlist/messages.ts';
import type { Message } from '../../proto/memberlist/messages.ts';
import { encryptPacket, openPacket } from '../../proto/memberlist/packet.ts';
import { encodeStream } from '../../proto/memberlist/stream-message.ts';
import { StreamParser } from '../../proto/memberlist/stream-parser.ts';
import type { StreamMessage } from '../../proto/memberlist/stream-parser.ts';
import type { SecretKey } from '../../proto/secret-key.ts';
import { ENROLMENT_MAGIC } from '../../proto/swim/enrolment-streams.ts';
import type { Hub } from './hub.ts';
import { GOSSIP_PORT } from './member.ts';
import type { Member } from './member.ts';

export interface WireListener {
  handlePacket(member: Member, messages: readonly Message[]): void;
  /** Returns the response, if the request has one. */
  handleRequest(member: Member, request: StreamMessage): StreamMessage | undefined;
}

const NO_LABEL = new Uint8Array(0);
const NONCE_BYTES = 12;

export class Wire {
  readonly #hub: Hub;
  readonly #daemon: Address;
  readonly #listener: WireListener;
  /** By IP address. */
  readonly #bound = new Map<string, { member: Member; socket: UdpSocket }>();
  /** The newest key that the daemon has used. */
  #key: SecretKey;
  /** Streams are dialled in turn, because the daemon limits the number of open ones. */
  #dialling: Promise<unknown> = Promise.resolve();

  constructor(hub: Hub, daemon: Address, listener: WireListener) {
    this.#hub = hub;
    this.#daemon = daemon;
    this.#listener = listener;
    this.#key = hub.keys[0]!.key;
    createServer({ noDelay: true }, (socket) => this.#accept(socket)).listen(GOSSIP_PORT, '0.0.0.0');
  }

  bind(member: Member): void {
    const socket = numericSocket(4).bind(GOSSIP_PORT, member.addr.ip);
    socket.on('message', (bytes) => {
      if (member.isUp)
        this.#listener.handlePacket(member, openPacket(bytes, NO_LABEL, this.#open).parts.map(decodeMessage));
    });
    this.#bound.set(member.addr.ip, { member, socket });
  }

  send(from: Member, messages: readonly Message[]): void {
    const settings = { label: NO_LABEL, compress: false, encryptor: this.#encryptor() };
    const hasCrc = messages.some(({ type }) => type !== 'ping' && type !== 'ack');
    const bytes = encryptPacket(messages.map(encodeMessage), hasCrc, settings);
    sendDatagram(this.#bound.get(from.addr.ip)!.socket, bytes, this.#daemon);
  }

  /** Sends a request over TCP. Resolves to undefined if the stream ends without a response. */
  request(from: Member, request: StreamMessage): Promise<StreamMessage | undefined> {
    const response = this.#dialling.then(() => this.#dial(from, request));
    this.#dialling = response;
    return response;
  }

  #dial(from: Member, request: StreamMessage): Promise<StreamMessage | undefined> {
    const { ip: host, port } = this.#daemon;
    const socket = connect({ host, port, localAddress: from.addr.ip, noDelay: true });
    socket.write(this.#encode(request));
    return new Promise((resolve) => {
      socket.on('data', this.#parser(resolve));
      socket.on('error', () => {}).on('close', () => resolve(undefined));
    });
  }

  #accept(socket: Socket): void {
    const member = this.#bound.get(socket.localAddress ?? '')?.member;
    socket.on('error', () => {});
    if (member?.isUp !== true) return void socket.resetAndDestroy();
    socket.once('data', (first: Buffer) => {
      const isEnrolment = first[0] === ENROLMENT_MAGIC;
      const handle = isEnrolment ? this.#serveEnrolment(member, socket) : this.#serveGossip(member, socket);
      handle(first.subarray(isEnrolment ? 1 : 0));
      socket.on('data', handle);
    });
  }

  #serveEnrolment(member: Member, socket: Socket): (bytes: Uint8Array) => void {
    const handleData = this.#hub.serve(member, this.#daemon, {
      write: (bytes) => void socket.write(bytes),
      end: () => void socket.end(),
      abort: () => void socket.destroy(),
      keepOpen: () => {},
    });
    return (bytes) => handleData(monotonicMs(), bytes);
  }

  #serveGossip(member: Member, socket: Socket): (bytes: Uint8Array) => void {
    return this.#parser((request) => {
      const response = this.#listener.handleRequest(member, request);
      if (response !== undefined) socket.write(this.#encode(response));
      socket.end();
    });
  }

  #parser(onMessage: (message: StreamMessage) => void): (bytes: Uint8Array) => void {
    const parser = new StreamParser(NO_LABEL, { open: this.#open, isEncryptionRequired: true });
    return (bytes) => {
      const message = parser.push(bytes);
      if (message !== undefined) onMessage(message);
    };
  }

  readonly #open: Opener = (block, aad) => {
    const keys = this.#hub.keys.map(({ key }) => key);
    const { plain, key } = openBlock(aesGcm, keys, aad, block);
    if (keys.indexOf(key) < keys.indexOf(this.#key)) this.#key = key;
    return plain;
  };

  #encode(message: StreamMessage): Uint8Array {
    return encodeStream(message, NO_LABEL, { encryptor: this.#encryptor() });
  }

  #encryptor(): Encryptor {
    return { aead: aesGcm, key: this.#key, version: 1, nonce: () => randomBytes(NONCE_BYTES) };
  }
}
