/**
 * Whole TCP connections to a virtual IP, and direct ones to its backends. Several run at once, and each
 * client has few ports, so kernel rows are shared and reused. A client's open connections differ in port.
 */
import { RST, SYN } from '../balanced.ts';
import type { Dice } from '../dice.ts';
import { ACK, FIN, PSH, pattern, tcp, vnet } from '../frame.ts';
import { ROUTER } from '../router.ts';
import {
  BACKENDS,
  BACKEND_PORT,
  LOCAL_STATIONS,
  MAIN,
  SERVICE,
  SERVICE_PORT,
  STATIONS,
  VERSIONS,
} from './topology.ts';
import { synOptions } from './traffic.ts';
import type { Connection, Traffic } from './traffic.ts';

type Segment = readonly [sender: 'client' | 'server', flags: number];

const OPEN: readonly Segment[] = [
  ['client', SYN],
  ['server', SYN | ACK],
  ['client', ACK],
];
const OPENINGS: readonly (readonly Segment[])[] = [
  ...Array.from({ length: 12 }, () => OPEN),
  [['client', SYN], ...OPEN],
  [...OPEN.slice(0, 2), ...OPEN.slice(1)],
  [...OPEN.slice(0, 2), ...OPEN],
];
const ENDINGS: readonly (readonly Segment[])[] = [
  [
    ['client', FIN | ACK],
    ['server', FIN | ACK],
    ['client', ACK],
  ],
  [
    ['server', FIN | ACK],
    ['client', ACK | PSH],
    ['client', FIN | ACK],
    ['server', ACK],
  ],
  [['client', RST]],
  [['server', RST | ACK]],
];
const CLIENTS = LOCAL_STATIONS.filter(({ network }) => network === MAIN);
const SERVERS = STATIONS.filter(({ addresses }) => BACKENDS.some((each) => each[4] === addresses[4]));
const [POOL_SIZE, FIRST_PORT, PORTS] = [12, 40_000, 24];

interface Course {
  readonly request: Connection;
  readonly segments: Segment[];
  isOpening: boolean;
}

export class ServiceTraffic {
  readonly #dice: Dice;
  readonly #pool: Course[] = [];
  /** The connection whose last ACK comes next. Its kernel row is free as soon as both sides have closed. */
  #closing: Course | undefined;

  constructor(dice: Dice) {
    this.#dice = dice;
  }

  get isInHandshake(): boolean {
    return this.#pool.some(({ isOpening }) => isOpening);
  }

  next(): ReturnType<Traffic['next']> {
    const dice = this.#dice;
    if (this.#closing === undefined && this.#pool.length < POOL_SIZE) this.#pool.push(this.#newCourse());

    const course = this.#closing ?? dice.pick(this.#pool);
    const [sender, flags] = course.segments.shift()!;
    const connection = sender === 'client' ? course.request : course.request.reply;
    if (connection === undefined) throw new Error(`a SYN was lost: ${JSON.stringify(course.request)}`);

    if (flags & SYN) course.isOpening = true;
    else if (sender === 'client') course.isOpening = false;
    this.#closing = course.segments.length === 1 ? course : undefined;
    if (course.segments.length === 0) this.#pool.splice(this.#pool.indexOf(course), 1);

    const options = flags & SYN ? synOptions(dice) : new Uint8Array();
    const { frame } = tcp({ ...connection.ends, flags, options, payload: pattern(flags & PSH ? 8 : 0) });
    return { connection, arrival: { place: connection.place, vnet: vnet(), frame } };
  }

  #newCourse(): Course {
    const dice = this.#dice;
    const data = Array.from({ length: dice.oneIn(20) ? 100 : dice.roll(4) }, (): Segment => [
      dice.pick(['client', 'server'] as const),
      ACK | PSH,
    ]);
    const segments = [...dice.pick(OPENINGS), ...data, ...dice.pick(ENDINGS)];
    return { request: this.#newRequest(), segments, isOpening: false };
  }

  #newRequest(): Connection {
    const dice = this.#dice;
    const [client, version, isDirect] = [dice.pick(CLIENTS), dice.pick(VERSIONS), dice.oneIn(4)];
    const server = dice.pick(SERVERS.filter((each) => each !== client));
    const sourcePort = FIRST_PORT + dice.roll(PORTS);
    const isTaken = ({ request: { ends } }: Course): boolean =>
      ends.from === client.mac && ends.sourcePort === sourcePort;
    if (this.#pool.some(isTaken)) return this.#newRequest();

    const ends = {
      version,
      from: client.mac,
      to: isDirect ? server.mac : ROUTER,
      source: client.addresses[version],
      destination: (isDirect ? server.addresses : SERVICE)[version],
      sourcePort,
      destinationPort: isDirect ? BACKEND_PORT : SERVICE_PORT,
    };
    const kind = `${isDirect ? 'direct' : 'service'} IPv${version}`;
    return { kind, place: client.place, isTcp: true, ends };
  }
}
