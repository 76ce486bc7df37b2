/**
 * Whole TCP connections to a virtual IP, and direct ones to its backends. Several run at once, and each
 * client has few ports, so kernel rows are shared and reused. A client's open connections differ in port.
 */
import { RST, SYN } from '../balanced.ts';
import type { Dice } from '../dice.ts';
import { ACK, FIN, PSH, pattern, tcp, vnet } from '../frame.ts';
import type { TcpSpec } from '../frame.ts';
import { ROUTER } from '../router.ts';
import {
  BACKENDS,
  BACKEND_PORT,
  FORMER_SERVICE,
  FORMER_PORTS,
  LOCAL_STATIONS,
  MAIN,
  SERVICE,
  SERVICE_PORT,
  STATIONS,
  VERSIONS,
} from './topology.ts';
import { synOptions } from './traffic.ts';
import type { Connection, Traffic } from './traffic.ts';

type Side = 'client' | 'server';
/** `missing` is the number of the other side's last sequence numbers that the sender has not received. */
type Segment = readonly [sender: Side, flags: number, missing?: number];

const DATA_BYTES = 8;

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
  [
    ['client', FIN | ACK],
    ['server', FIN | ACK, 1],
    ['client', ACK],
    ['server', ACK],
  ],
  [
    ['client', FIN | ACK],
    ['server', FIN | ACK | PSH],
    ['client', ACK, DATA_BYTES + 1],
    ['server', FIN | ACK | PSH],
    ['client', ACK],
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
  /** The sequence number behind each side's data, and whether the side has sent its FIN. */
  readonly sides: Record<Side, { next: number; hasClosed: boolean }>;
  isOpening: boolean;
}

/** Returns the numbers and the data of a segment. A side's second FIN is a retransmission. */
function advance(
  { sides }: Course,
  [sender, flags, missing = 0]: Segment,
): Pick<TcpSpec, 'sequence' | 'acknowledgement' | 'payload'> {
  const [own, other] = sender === 'client' ? [sides.client, sides.server] : [sides.server, sides.client];
  const payload = pattern(flags & PSH ? DATA_BYTES : 0);
  const length = payload.length + (flags & FIN ? 1 : 0);
  if (!own.hasClosed) own.next += length;
  own.hasClosed ||= (flags & FIN) !== 0;

  return { sequence: own.next - length, acknowledgement: other.next - missing, payload };
}

export class ServiceTraffic {
  readonly #dice: Dice;
  readonly #pool: Course[] = [];

  constructor(dice: Dice) {
    this.#dice = dice;
  }

  get isInHandshake(): boolean {
    return this.#pool.some(({ isOpening }) => isOpening);
  }

  next(): ReturnType<Traffic['next']> {
    const dice = this.#dice;
    if (this.#pool.length < POOL_SIZE) this.#pool.push(this.#newCourse());

    const course = dice.pick(this.#pool);
    const segment = course.segments.shift()!;
    const [sender, flags] = segment;
    const connection = sender === 'client' ? course.request : course.request.reply;
    if (connection === undefined) throw new Error(`a SYN was lost: ${JSON.stringify(course.request)}`);

    if (flags & SYN) course.isOpening = true;
    else if (sender === 'client') course.isOpening = false;
    if (course.segments.length === 0) this.#pool.splice(this.#pool.indexOf(course), 1);

    const options = flags & SYN ? synOptions(dice) : new Uint8Array();
    const { frame } = tcp({ ...connection.ends, flags, options, ...advance(course, segment) });
    return { connection, arrival: { place: connection.place, vnet: vnet(), frame } };
  }

  #newCourse(): Course {
    const dice = this.#dice;
    const data = Array.from({ length: dice.oneIn(20) ? 100 : dice.roll(4) }, (): Segment => [
      dice.pick(['client', 'server'] as const),
      ACK | PSH,
    ]);
    const segments = [...dice.pick(OPENINGS), ...data, ...dice.pick(ENDINGS)];
    const side = () => ({ next: 2 + dice.roll(2 ** 31), hasClosed: false });
    return {
      request: this.#newRequest(),
      segments,
      sides: { client: side(), server: side() },
      isOpening: false,
    };
  }

  #newRequest(): Connection {
    const dice = this.#dice;
    const [client, version, isDirect] = [dice.pick(CLIENTS), dice.pick(VERSIONS), dice.oneIn(4)];
    const server = dice.pick(SERVERS.filter((each) => each !== client));
    const sourcePort = FIRST_PORT + dice.roll(PORTS);
    const isTaken = ({ request: { ends } }: Course): boolean =>
      ends.from === client.mac && ends.sourcePort === sourcePort;
    if (this.#pool.some(isTaken)) return this.#newRequest();

    const hasFormer = FORMER_PORTS.some((port) => LOCAL_STATIONS[port] === client);
    const service = hasFormer && dice.oneIn(3) ? FORMER_SERVICE : SERVICE;
    const ends = {
      version,
      from: client.mac,
      to: isDirect ? server.mac : ROUTER,
      source: client.addresses[version],
      destination: (isDirect ? server.addresses : service)[version],
      sourcePort,
      destinationPort: isDirect ? BACKEND_PORT : SERVICE_PORT,
    };
    const kind = `${isDirect ? 'direct' : 'service'} IPv${version}`;
    return { kind, place: client.place, isTcp: true, ends };
  }
}
