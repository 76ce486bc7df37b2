/**
 * Sends random traffic through the cache programs and a core, and compares every frame that a program
 * forwards with the core's own output.
 *
 * There are two ways to compare:
 *
 *   one core     The core that writes the cache also gets the frames that a program has forwarded. This finds
 *                an entry that is wrong or stale.
 *   two cores    That core gets only the misses, as in the daemon, and a core without a cache gets all
 *                frames. This also finds a frame that the first core needed to see, because the two cores
 *                then treat a later frame differently. No time passes here: the first core learns of the
 *                kernel's frames a little later, so the two would disagree about a timeout that is just
 *                ending. Kernel rows forget a closed connection sooner, so they are off for random segments.
 */
import {
  OP_BACKEND_DEL,
  SERVICE_BASE,
  SERVICE_CONNECTIONS,
  SERVICE_SIZE,
} from '../../../agent/datapath/dataplane/shared/core-abi.ts';
import { RST, SYN } from '../balanced.ts';
import { Dice } from '../dice.ts';
import { FIN, readVnet } from '../frame.ts';
import { CorePath, segmentsOf } from './core-path.ts';
import type { Departure } from './core-path.ts';
import { DatagramTraffic } from './datagram-traffic.ts';
import { EgressSets } from './egress-sets.ts';
import { KernelPath } from './kernel-path.ts';
import type { Variant, Verdict } from './kernel-path.ts';
import { Policies } from './policies.ts';
import { ServiceTraffic } from './service-traffic.ts';
import { BACKENDS, Topology, VERSIONS, putServices } from './topology.ts';
import type { Change } from './topology.ts';
import { OrderlyTraffic, Traffic, replyTo } from './traffic.ts';
import type { Arrival, Connection, RouteName } from './traffic.ts';

export interface ComparisonOptions extends Variant {
  readonly seed: number;
  readonly cores: 1 | 2;
  /** The kinds of the first connections. The default is all kinds. */
  readonly routes?: readonly RouteName[];
  /** If true, the containers get random policies, which change between frames. */
  readonly hasPolicies?: boolean;
  /** If true, the networks get random egress hosts, which change between frames. */
  readonly hasEgressHosts?: boolean;
  readonly isOrderly?: boolean;
  /** If true, the traffic is that of datagram-traffic.ts. */
  readonly hasNewSockets?: boolean;
  /** If true, the traffic is that of service-traffic.ts, and the backends change. */
  readonly hasWholeConnections?: boolean;
}

type Sent = Pick<Departure, 'destination' | 'frame'>;

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');
const textOf = (sent: readonly Sent[]): string =>
  sent.map(({ destination, frame }) => `${destination}: ${hex(frame)}`).join(', ') || 'nothing';

export class Comparison {
  readonly kernel: KernelPath;
  cachingCore: CorePath;
  readonly traffic: Traffic | OrderlyTraffic | DatagramTraffic;
  readonly #services: ServiceTraffic | undefined;
  /** How often a program forwarded a frame, by kind of connection and by kind of frame. */
  readonly hits = new Map<string, number>();
  #referenceCore: CorePath;
  readonly #underlay: Variant['underlay'];
  readonly #topology: Topology;
  readonly #dice: Dice;
  readonly policies: Policies | undefined;
  readonly egressSets: EgressSets | undefined;

  constructor(options: ComparisonOptions) {
    this.kernel = new KernelPath(options, () => this.cachingCore.kernelNs);
    this.#underlay = options.underlay;
    const hasRows = options.cores === 1 || options.isOrderly === true || options.hasWholeConnections === true;
    const maps = hasRows ? this.kernel.maps : { ...this.kernel.maps, rows: undefined };
    this.cachingCore = new CorePath(options.underlay, maps);
    this.#referenceCore = options.cores === 1 ? this.cachingCore : new CorePath(options.underlay);
    this.#topology = new Topology(options.underlay);
    this.#dice = new Dice(options.seed);
    if (options.hasPolicies === true) this.policies = new Policies();
    if (options.hasEgressHosts === true) this.egressSets = new EgressSets();
    if (options.hasWholeConnections === true) this.#services = new ServiceTraffic(this.#dice);
    if (options.isOrderly === true || this.#services !== undefined) this.apply(this.policies?.openAll());
    this.traffic = new (trafficOf(options))(this.#dice, options.routes);
  }

  /** Continues with one new core, which has only the connection tracking table of its predecessor. */
  restart(): void {
    this.cachingCore = new CorePath(this.#underlay, this.kernel.maps, this.cachingCore);
    this.#referenceCore = this.cachingCore;
  }

  /** The connections that each core has counted for the services of the network. */
  serviceTotals(): number[][] {
    return [this.cachingCore, this.#referenceCore].map(({ harness: h }) => {
      h.pass(3_000);
      const first = SERVICE_BASE + SERVICE_CONNECTIONS;
      return VERSIONS.map((index) => h.core.view.getUint32(first + index * SERVICE_SIZE, true));
    });
  }

  /** Returns a description of the first difference, or undefined. */
  run(frames: number): string | undefined {
    for (let i = 0; i < frames; i++) {
      this.apply(this.#services === undefined ? this.#nextChange() : this.#nextServiceChange(this.#services));
      const { connection, arrival } = (this.#services ?? this.traffic).next();
      const difference = this.#compare(connection, arrival);
      if (difference !== undefined)
        return `frame ${i} (${connection.kind}) from ${JSON.stringify(arrival.place)}: ${hex(arrival.frame)}\n${difference}`;
    }
    return undefined;
  }

  /** Changes the tables of both cores. */
  apply(change: Change | undefined): void {
    for (const core of new Set([this.cachingCore, this.#referenceCore])) change?.(core.harness);
  }

  #nextChange(): Change | undefined {
    const dice = this.#dice;
    // Without a port row, a SYN-ACK is lost if its SYN is older than the policy.
    if (this.traffic instanceof OrderlyTraffic && this.traffic.isInHandshake) return undefined;
    if (this.policies !== undefined && dice.oneIn(100)) return this.policies.randomChange(dice);
    if (this.egressSets !== undefined && dice.oneIn(150)) return this.egressSets.randomChange(dice);
    // A hairpin request from an address that its port has lost gets no row, but a port row would cover it.
    if (this.traffic instanceof OrderlyTraffic) return dice.oneIn(700) ? this.policies?.openAll() : undefined;
    if (dice.oneIn(250)) return this.#topology.randomChange(dice);
    if (dice.oneIn(300)) return this.#topology.restore;
    if (this.cachingCore !== this.#referenceCore || !dice.oneIn(400)) return undefined;
    // The long pauses let closed connections, UDP connections and learnt MACs expire.
    const milliseconds = dice.oneIn(20) ? dice.pick([70_000, 400_000]) : dice.pick([10, 300, 1500, 5000]);
    return (h) => {
      h.pass(milliseconds);
      h.events();
    };
  }

  #nextServiceChange({ isInHandshake }: ServiceTraffic): Change | undefined {
    const dice = this.#dice;
    if (isInHandshake) return undefined;
    if (dice.oneIn(40)) return (h) => h.pass(1_100);
    if (dice.oneIn(600)) return this.policies?.openAll();
    if (!dice.oneIn(200)) return undefined;

    const [version, index] = [dice.pick(VERSIONS), dice.roll(BACKENDS.length)];
    return dice.pick<Change>([
      (h) => putServices(h, version),
      (h) => putServices(h, version, index),
      (h) =>
        h.command({ op: OP_BACKEND_DEL, service: version, backend: Math.max(index, 1) }) &&
        putServices(h, version),
    ]);
  }

  #compare(connection: Connection, arrival: Arrival): string | undefined {
    const verdict = this.kernel.handle(arrival);
    const expected = this.#referenceCore.handle(arrival);
    noteReply(connection, arrival, expected);
    if (verdict.kind !== 'forwarded') return this.#compareMiss(connection, arrival, verdict, expected);
    this.#countHit(connection, arrival, verdict.destination);
    const sent = segmentsOf(arrival.vnet, verdict.frame).map((frame) => ({
      destination: verdict.destination,
      frame,
    }));
    return differenceOf('the program', sent, expected);
  }

  #compareMiss(
    connection: Connection,
    arrival: Arrival,
    { kind, frame }: Verdict,
    expected: readonly Sent[],
  ): string | undefined {
    const isUnchanged = kind === 'not run' || Buffer.compare(frame, this.cachingCore.bytesOf(arrival)) === 0;
    if (kind === 'dropped' || !isUnchanged)
      return `the program missed, and the frame was ${kind} as ${hex(frame)}`;
    if (this.cachingCore === this.#referenceCore) return undefined;
    const sent = this.cachingCore.handle(arrival);
    // Whether a frame with less than eight bytes of transport header gets reverse NAT depends on the frame
    // that the core saw before it.
    const isTruncated = arrival.frame.length < transportOffsetOf(connection) + 8;
    return isTruncated ? undefined : differenceOf('the core with the cache', sent, expected);
  }

  #countHit(connection: Connection, arrival: Arrival, destination: string): void {
    const { kind, isTcp } = connection;
    const hook = this.kernel.inputOf(arrival)?.hook;
    const flags = isTcp && kind !== 'damaged' ? (arrival.frame[transportOffsetOf(connection) + 13] ?? 0) : 0;
    const names = [kind, isTcp ? 'TCP' : 'UDP', `${hook} to ${destination.split(' ')[0]}`];
    if (flags & (SYN | FIN | RST)) names.push('SYN, FIN or RST', `SYN, FIN or RST, ${kind}`);
    if (connection.isFirst === true) names.push(`new socket, ${kind}`);
    if (flags === SYN) names.push(`SYN, ${kind}`);
    if (readVnet(arrival.vnet).gsoSize !== 0) names.push('super-frame');
    const isPoliced = this.policies?.judges(this.cachingCore.harness, arrival.place, destination);
    if (isPoliced) {
      names.push(`policed, ${kind.replace(/ IPv\d/, '')}`);
      if (flags & SYN) names.push(`policed SYN, ${kind.replace(/ IPv\d/, '')}`);
    }
    if (this.egressSets !== undefined) {
      const name = `${kind.replace(/ IPv\d/, '')}, ${this.egressSets.ownerFor(connection)}`;
      names.push(`${name}, ${flags & SYN ? 'SYN' : isTcp ? 'TCP' : 'UDP'}`);
      if (isPoliced) names.push(`${name}, policed`);
    }
    for (const name of names) this.hits.set(name, (this.hits.get(name) ?? 0) + 1);
  }
}

function trafficOf({ isOrderly, hasNewSockets }: ComparisonOptions) {
  if (hasNewSockets === true) return DatagramTraffic;
  return isOrderly === true ? OrderlyTraffic : Traffic;
}

function transportOffsetOf({ ends }: Connection): number {
  return ends.version === 4 ? 34 : 54;
}

export function differenceOf(
  sender: string,
  sent: readonly Sent[],
  expected: readonly Sent[],
): string | undefined {
  const [actual, wanted] = [textOf(sent), textOf(expected)];
  return actual === wanted ? undefined : `${sender} sent ${actual}\nthe core sent ${wanted}`;
}

/**
 * Lets the receiver of a forwarded request reply. A frame of another length is an error message or a segment.
 */
function noteReply(
  connection: Connection,
  { frame }: Arrival,
  [first, ...others]: readonly Departure[],
): void {
  if (connection.kind.endsWith('reply') || first?.place === undefined || others.length > 0) return;
  if (first.frame.length === frame.length) connection.reply = replyTo(connection, first.place, first.frame);
}
