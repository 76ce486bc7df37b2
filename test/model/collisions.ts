/**
 * The sockets of a client that reaches one port of a backend directly, through hairpin flows, two virtual IPs
 * and two other hosts, and the backend's sockets. The model knows nothing of aliases. It throws unless each
 * connection has a port of its own at the backend, and its replies return on its way and to its port.
 */
import {
  ACTION_ADDRESSES,
  ACTION_EDITS,
  ACTION_PORTS,
  EDIT_NAT,
  HOST_NETWORK,
  OP_CACHE_FLUSH,
} from '../../agent/datapath/dataplane/shared/core-abi.ts';
import { IS_SOAK } from '../soak.ts';
import { RST, SYN, endsOf, putMember, putService, shown } from './balanced.ts';
import type { Version } from './balanced.ts';
import { must, mustEqual, read32 } from './bytes.ts';
import type { Dice } from './dice.ts';
import { reversed, tcpFrame, toNeighbour, toRemote, udpFrame } from './flow-cache.ts';
import type { Fields, Origin } from './flow-cache.ts';
import { ACK, FIN, afterFin } from './frame.ts';
import { PolicedCore } from './policy.ts';
import { HOST, NET, ROUTER } from './router.ts';

/** Only an outside client of a local backend enters through a peer. */
export type Way = 'direct' | 'hairpin' | 'service' | 'second service' | 'peer' | 'second peer';
export type Protocol = 'tcp' | 'udp';

export interface Layout {
  readonly version: Version;
  readonly isLocal: boolean;
  readonly hasPolicy: boolean;
  readonly usesCache: boolean;
  readonly serverPort?: number;
  /** The client uses no hairpin flows. A client that is `outside` uses the host link, and mesh ports. */
  readonly client?: 'container' | 'outside';
  /** The client has not used a service yet. */
  readonly isNew?: boolean;
}

export interface Connection {
  readonly protocol: Protocol;
  readonly way: Way;
  readonly port: number;
  /** The client's port at the backend. */
  readonly seenPort: number;
}

interface Arrival {
  readonly receiver: string;
  /** The client's port. */
  readonly port: number;
  /** The backend's address or a virtual IP. */
  readonly server: string;
  /** The transport header and payload, unless the kernel has forwarded the frame. */
  readonly transport?: Uint8Array;
}

const STEPS = IS_SOAK ? 6_000 : 1_000;
const TIME_WAIT_MS = 60_000;
const ACKNOWLEDGEMENT = 77;
/** `tcpFrame` gives each segment 20 bytes of data. */
const AFTER_FIN = afterFin(20);
const EMPTY = new Uint8Array();
const OUTSIDE = { 4: '198.51.100.9', 6: '2001:db8::9' } as const;
const VIRTUAL_IPS = {
  service: { 4: '10.42.177.1', 6: 'fd42::bfff:ffff:ffff:f101' },
  'second service': { 4: '10.42.177.2', 6: 'fd42::bfff:ffff:ffff:f102' },
} as const;

export class CollisionBed {
  core: PolicedCore;
  readonly open = new Set<Connection>();
  /** The number of frames that the kernel has translated. */
  translatedInKernel = 0;
  readonly #layout: Layout;
  readonly #timeWaitUntil = new Map<number, number>();
  #nowMs = 0;
  #runs = 0;

  constructor(layout: Layout) {
    this.#layout = layout;
    this.core = this.#start();
    if (layout.isNew === true) return;

    // The client has used another Service, and so has a local backend.
    const other = { ...toRemote(layout.version), from: HOST, to: ROUTER, destinationPort: 53 };
    if (layout.client === undefined) {
      for (const source of [other.source!, toNeighbour(layout.version).destination!])
        this.core.outcome(this.core.hostPort, udpFrame({ ...other, source }));
    } else {
      const [origin, ends] = this.requestOf('service', 1_000);
      this.core.outcome(origin, udpFrame(ends));
    }
  }

  restart(): void {
    this.core = this.#start(this.core);
  }

  pass(ms: number): void {
    this.core.h.pass(ms, Math.min(ms, 10_000));
    this.#nowMs += ms;
  }

  find(protocol: Protocol, way: Way, port: number): Connection | undefined {
    return [...this.open].find(
      (each) => each.protocol === protocol && each.way === way && each.port === port,
    );
  }

  /** Opens a connection, for which the client never waits for a timer. */
  connect(protocol: Protocol, way: Way, port: number): Connection {
    const seenPort = protocol === 'tcp' ? this.#handshake(way, port) : this.#request(way, port);
    must(!this.#holder(protocol, seenPort), `two connections have the port ${seenPort} at the backend`);
    const connection = { protocol, way, port, seenPort };
    this.open.add(connection);
    if (protocol === 'tcp') this.reply(connection, SYN | ACK);
    this.request(connection);
    this.reply(connection);
    return connection;
  }

  request({ protocol, way, port, seenPort }: Connection, flags = ACK, more?: Partial<Fields>): void {
    const now = this.#request(way, port, protocol === 'tcp' ? flags : undefined, more);
    must(now === seenPort, `the ${way} connection from ${port} has moved from ${seenPort} to ${now}`);
  }

  reply({ protocol, way, port, seenPort }: Connection, flags = ACK, more?: Partial<Fields>): void {
    const arrival = this.#reply(seenPort, protocol === 'tcp' ? flags : undefined, more);
    const [actual, expected] = [socketOf(arrival), this.#socket(way, port)];
    must(actual === expected, `a ${protocol} reply for ${expected} has reached ${actual}`);
  }

  close(connection: Connection, first: 'client' | 'backend' | 'reset'): void {
    this.open.delete(connection);
    if (connection.protocol === 'udp') return;
    if (first === 'reset') return this.request(connection, RST);

    this.sendFins(connection, first);
    this[first === 'client' ? 'request' : 'reply'](connection, ACK, AFTER_FIN);
    if (first === 'backend') this.#timeWaitUntil.set(connection.seenPort, this.#nowMs + TIME_WAIT_MS);
  }

  /** The connection stays open, because the second FIN is not acknowledged. */
  sendFins(connection: Connection, first: 'client' | 'backend'): void {
    if (first === 'client') this.request(connection, FIN | ACK);
    this.reply(connection, FIN | ACK, first === 'client' ? AFTER_FIN : {});
    if (first === 'backend') this.request(connection, FIN | ACK, AFTER_FIN);
  }

  /** The client's packets as they enter the core. */
  requestOf(way: Way, sourcePort: number): [Origin, Fields] {
    const { version, isLocal, client, serverPort: destinationPort = 5201 } = this.#layout;
    let ends = { ...(isLocal ? toNeighbour(version) : toRemote(version)), sourcePort, destinationPort };
    if (way === 'peer' || way === 'second peer')
      return [way, { ...ends, from: ROUTER, source: OUTSIDE[version] }];
    if (way !== 'direct' && way !== 'hairpin')
      ends = { ...ends, to: ROUTER, destination: VIRTUAL_IPS[way][version] };
    if (client === 'outside') ends = { ...ends, source: OUTSIDE[version] };
    else if (way !== 'hairpin') return [0, ends];
    return [this.core.hostPort, { ...ends, from: HOST, to: ROUTER }];
  }

  replyOf(seenPort: number): [Origin, Fields] {
    const { version, isLocal, client } = this.#layout;
    const ends = reversed(this.requestOf('direct', seenPort)[1]);
    const from = (isLocal ? toNeighbour(version) : toRemote(version)).to!;
    return [isLocal ? 1 : 'peer', client === 'outside' ? { ...ends, from, to: ROUTER } : ends];
  }

  receiverOf(way: Way): string {
    if (way.endsWith('peer')) return way;
    return way === 'hairpin' || this.#layout.client === 'outside' ? 'host' : 'port 0';
  }

  /** The frame that the core has just forwarded. */
  forwarded(): Uint8Array {
    const { h } = this.core;
    return h.outs().at(-1)?.frame ?? h.datagrams()[0]?.bytes.subarray(8) ?? EMPTY;
  }

  get backend(): string {
    return this.#layout.isLocal ? 'port 1' : 'peer';
  }

  #start(earlier?: PolicedCore): PolicedCore {
    const { version, isLocal, hasPolicy, usesCache, client } = this.#layout;
    const core = new PolicedCore(version, 1 + 100 * this.#runs++, earlier);
    if (client === undefined) core.allowHairpin();
    if (client === 'outside') core.addSecondPeer();
    const network = client === 'outside' ? HOST_NETWORK : NET;
    for (const [i, addresses] of Object.values(VIRTUAL_IPS).entries()) {
      putService(core.h, { service: 10 + i, network, address: addresses[version] });
      putMember(core.h, 0, (isLocal ? toNeighbour : toRemote)(version).destination!, { service: 10 + i });
    }
    if (earlier !== undefined) core.h.pass(this.#nowMs, 10_000);
    core.h.pass(1_000);
    this.#nowMs += 1_000;
    if (hasPolicy) {
      core.setPort(0, { ingress: [], egress: 'open' });
      core.setPort(1, { ingress: 'open', egress: [] });
    }
    if (!usesCache) for (const port of [0, 1, core.hostPort]) core.setInterface(port, 0, 0);
    return core;
  }

  #socket(way: Way, port: number): string {
    const server = shown(this.requestOf(way, port)[1].destination!);
    return socketOf({ receiver: this.receiverOf(way), port, server });
  }

  #holder(protocol: Protocol, seenPort: number): Connection | undefined {
    return [...this.open].find((each) => each.protocol === protocol && each.seenPort === seenPort);
  }

  /** Like Linux, the backend answers a SYN with a bare ACK if it has a socket, and the client resets it. */
  #handshake(way: Way, port: number): number {
    for (let attempt = 0; attempt < 8; attempt++) {
      const seenPort = this.#request(way, port, SYN);
      const holder = this.#holder('tcp', seenPort);
      if (!holder && (this.#timeWaitUntil.get(seenPort) ?? 0) <= this.#nowMs) return seenPort;
      if (holder) this.reply(holder);
      const arrival = this.#reply(seenPort, ACK, { payload: EMPTY });
      const { transport } = arrival;
      must(socketOf(arrival) === this.#socket(way, port), `the SYN from ${port} gets no response`);
      // TIME_WAIT gives way to the reset of a connection that takes the same way.
      if (!holder && (transport === undefined || read32(transport, 8) === ACKNOWLEDGEMENT)) return seenPort;
      must(transport !== undefined && read32(transport, 8) !== ACKNOWLEDGEMENT, 'the reset would be valid');
      must(this.#request(way, port, RST) !== seenPort, 'the reset has the ports of the older connection');
    }
    throw new Error(`the connection from ${port} does not open`);
  }

  #request(way: Way, port: number, flags?: number, more?: Partial<Fields>): number {
    const [origin, ends] = this.requestOf(way, port);
    const arrival = this.#send(origin, { ...ends, ...more }, 'sourcePort', flags);
    must(arrival.receiver === this.backend, `a request from ${port} has reached ${arrival.receiver}`);
    must(arrival.server === shown(this.replyOf(port)[1].source!), `a request is for ${arrival.server}`);
    return arrival.port;
  }

  #reply(seenPort: number, flags?: number, more?: Partial<Fields>): Arrival {
    const [origin, ends] = this.replyOf(seenPort);
    return this.#send(origin, { ...ends, ...more }, 'destinationPort', flags);
  }

  #send(origin: Origin, ends: Fields, field: 'sourcePort' | 'destinationPort', flags?: number): Arrival {
    const build = (fields: Fields): Uint8Array =>
      flags === undefined ? udpFrame(fields) : tcpFrame({ ...fields, flags });
    const frame = build(ends);
    const entry = this.core.find(origin, frame);
    const receiver = this.core.receiverOf(origin, frame);
    const [clientEnd, serverEnd] =
      field === 'sourcePort' ? (['source', 'destination'] as const) : (['destination', 'source'] as const);
    if (this.forwarded().length === 0) {
      if (!entry || !(entry.getUint8(ACTION_EDITS) & EDIT_NAT))
        return { receiver, port: ends[field]!, server: shown(ends[serverEnd]!) };
      this.translatedInKernel++;
      const size = ends.version === 4 ? 4 : 16;
      const at = entry.byteOffset + ACTION_ADDRESSES + (serverEnd === 'source' ? 0 : size);
      const server = Buffer.from(entry.buffer, at, size);
      const port = entry.getUint16(ACTION_PORTS + (field === 'sourcePort' ? 0 : 2));
      return { receiver, port, server: size === 4 ? server.join('.') : server.toString('hex') };
    }
    const l4 = ends.version === 4 ? 34 : 54;
    const [port, transport] = [endsOf(this.forwarded())[field], this.forwarded().slice(l4)];
    const acknowledgement = read32(transport, 8);
    const { [clientEnd]: client, [serverEnd]: server } = endsOf(this.forwarded());
    const address = ends.version === 4 ? server : server.match(/.{4}/g)!.join(':');
    const expected = build({ ...ends, [field]: port, [serverEnd]: address, acknowledgement });
    mustEqual([transport], [expected.subarray(l4)]);
    must(client === endsOf(frame)[clientEnd], "the client's address has changed");
    return { receiver, port, server, transport };
  }
}

function socketOf({ receiver, port, server }: Arrival): string {
  return `${receiver}:${port} from ${server}`;
}

export function use(bed: CollisionBed, connections: Iterable<Connection>): void {
  for (const connection of connections) {
    bed.reply(connection);
    bed.request(connection);
  }
}

/**
 * Few ports make most connections collide. The client also takes ports that have been aliases. Each port has
 * one protocol, because two ports with both could overfill the 16 rows of one home, which evicts connections.
 */
export function runAtRandom(
  bed: CollisionBed,
  dice: Dice,
  protocols: readonly Protocol[],
  ways: readonly Way[],
): void {
  const sockets = Array.from(
    { length: 24 },
    (_, i) => [protocols[i % protocols.length]!, 40_000 + 2 * i] as const,
  );

  for (let step = 1; step <= STEPS; step++) {
    if (step % Math.ceil(STEPS / 2.5) === 0) bed.restart();
    if (dice.oneIn(100)) bed.core.h.command({ op: OP_CACHE_FLUSH });
    if (dice.oneIn(40)) {
      use(bed, bed.open);
      bed.pass(dice.pick([1_000, 40_000, 100_000]));
    }

    const [protocol, port] = dice.pick(sockets);
    const way = dice.pick(ways);
    const connection = bed.find(protocol, way, port);
    if (connection === undefined) {
      const { seenPort } = bed.connect(protocol, way, port);
      if (seenPort !== port && sockets.length < 60) sockets.push([protocol, seenPort]);
    } else if (dice.oneIn(2)) use(bed, [connection]);
    else bed.close(connection, dice.pick(['client', 'backend', 'reset'] as const));
  }
}
