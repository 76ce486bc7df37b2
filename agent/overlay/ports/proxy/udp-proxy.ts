/**
 * The UDP proxy for published ports. Each client gets its own socket to the container until the connection is
 * idle or replaced.
 */
import type { Socket } from 'node:dgram';
import { ipFamily } from '../../../platform/config/address.ts';
import { numericSocket, sendDatagram } from '../../../platform/io/sockets/numeric-socket.ts';
import { UdpListener } from '../../../platform/io/sockets/udp-listener.ts';
import type { UdpClient } from '../../../platform/io/sockets/udp-listener.ts';
import { freeBuffer, isWorthFreeing } from './free-buffer.ts';
import { targetIp } from './proxy.ts';
import type { Address, Admits, Client, Listen, SourceFor } from './proxy.ts';
import type { ProxySlots, Slot, TakeSlot } from './proxy-slots.ts';

/** The same timeout as the kernel's connection tracking uses for UDP connections with replies. */
const IDLE_MS = 120_000;
/** A connection that continues this long after its first reply is a stream. */
const STREAM_MS = 2_000;
/** Datagrams are dropped while a socket's send queue is longer than this. */
const QUEUE_MAX_BYTES = 1 << 20;

interface Connection {
  readonly client: Client;
  readonly socket: Socket;
  readonly timer: NodeJS.Timeout;
  readonly slot: Slot;
  /** The time of the first reply, or Infinity. */
  answeredMs: number;
}

export const listenUdp: Listen = async (at, target, slots, admits, sourceFor) => {
  const listener = new UdpListener(at.ip, at.port);
  const to = { ip: targetIp(target, ipFamily(at.ip)), port: target.port || listener.port };
  const connections = new Connections(listener, to, slots, admits, sourceFor);
  listener.start((bytes, client) => connections.forward(bytes, client));
  return {
    port: listener.port,
    isOpen: () => true,
    recheck: () => connections.recheck(),
    close: () => {
      listener.close();
      connections.close();
    },
  };
};

class Connections {
  readonly #listener: UdpListener;
  readonly #to: Address;
  readonly #slots: ProxySlots;
  readonly #takeSlot: TakeSlot;
  readonly #admits: Admits;
  readonly #sourceFor: SourceFor | undefined;
  readonly #connections = new Map<string, Connection>();

  constructor(listener: UdpListener, to: Address, slots: ProxySlots, admits: Admits, sourceFor?: SourceFor) {
    this.#listener = listener;
    this.#to = to;
    this.#slots = slots;
    this.#takeSlot = slots.forListener();
    this.#admits = admits;
    this.#sourceFor = sourceFor;
  }

  forward(bytes: Uint8Array, client: UdpClient): void {
    const key = `${client.ip} ${client.port} ${client.localIp}`;
    const connection = this.#connections.get(key) ?? this.#open(key, client);
    if (connection === undefined) return;
    this.#touch(connection);
    send(connection.socket, bytes, this.#to);
  }

  recheck(): void {
    for (const [key, { client }] of this.#connections) if (!this.#admits(client, this.#to)) this.#end(key);
  }

  close(): void {
    for (const key of this.#connections.keys()) this.#end(key);
  }

  #open(key: string, client: UdpClient): Connection | undefined {
    if (!this.#admits(client, this.#to)) {
      this.#slots.deny();
      return undefined;
    }
    const slot = this.#takeSlot(() => this.#end(key));
    if (slot === undefined) return undefined;
    const socket = numericSocket(ipFamily(this.#to.ip));
    const timer = setTimeout(() => this.#end(key), IDLE_MS).unref();
    const connection: Connection = { client, socket, timer, slot, answeredMs: Infinity };
    socket.on('error', () => this.#end(key));
    socket.on('message', (bytes, from) => {
      if (from.address !== this.#to.ip || from.port !== this.#to.port) return;
      connection.answeredMs = Math.min(connection.answeredMs, this.#slots.nowMs());
      this.#touch(connection);
      this.#listener.reply(client, bytes);
      freeBuffer(bytes);
    });
    this.#connections.set(key, connection);

    const source = this.#sourceFor?.(client, this.#to);
    if (source !== undefined) socket.bind(0, source);
    return this.#connections.get(key);
  }

  #touch({ timer, slot, answeredMs }: Connection): void {
    timer.refresh();
    slot.touch(this.#slots.nowMs() - answeredMs >= STREAM_MS ? 'stream' : 'short');
  }

  #end(key: string): void {
    const connection = this.#connections.get(key);
    if (connection === undefined) return;
    this.#connections.delete(key);
    clearTimeout(connection.timer);
    connection.socket.close();
    connection.slot.free();
  }
}

function send(socket: Socket, bytes: Uint8Array, to: { readonly ip: string; readonly port: number }): void {
  if (socket.getSendQueueSize() >= QUEUE_MAX_BYTES) return;
  // A callback would make each small datagram slower.
  sendDatagram(socket, bytes, to, isWorthFreeing(bytes) ? () => freeBuffer(bytes) : undefined);
}
