/**
 * Sends packets of the sizes around each MTU along one direction of a connection. Each packet must be
 * delivered, split or answered, and the programs must deliver what the core delivers.
 *
 * The core that writes the cache gets only small frames, so every size meets a valid entry.
 */
import { isDeepStrictEqual } from 'node:util';
import { SYN } from '../balanced.ts';
import { must, read16 } from '../bytes.ts';
import { reassemble } from '../fragment.ts';
import { ACK, pattern, tcp, udp, vnet } from '../frame.ts';
import { differenceOf } from './comparison.ts';
import { CorePath, segmentsOf } from './core-path.ts';
import type { Departure } from './core-path.ts';
import { KernelPath } from './kernel-path.ts';
import type { Variant } from './kernel-path.ts';
import { PORTS, TAP_CONTAINER_PORT, WIDEST_MTU, isShared, mtuOf, withStrictMtus } from './topology.ts';
import type { Place } from './topology.ts';
import { replyTo, superFrameOf } from './traffic.ts';
import type { Arrival, Connection } from './traffic.ts';

const ETHERNET_BYTES = 14;
/** A veth pair accepts four bytes more than its MTU. */
const SIZES = [...new Set([1280, ...PORTS.map(mtuOf)])].flatMap((mtu) => [mtu, mtu + 1, mtu + 5]);
const PAYLOAD = pattern(1500);

type Form = 'DF' | 'no DF' | 'super-frame';
type Outcome = 'whole' | 'split' | 'answered';

export class SizeSweep {
  readonly kernel: KernelPath;
  /** The outcomes that occurred, such as "from a peer, answered", and the kinds of the swept connections. */
  readonly seen = new Set<string>();
  readonly #cachingCore: CorePath;
  readonly #referenceCore: CorePath;
  readonly #isStrict: boolean;

  constructor(variant: Variant) {
    this.kernel = new KernelPath(variant, () => this.#cachingCore.kernelNs);
    this.#cachingCore = new CorePath(variant.underlay, this.kernel.maps);
    this.#referenceCore = new CorePath(variant.underlay);
    this.#isStrict = variant.hasStrictMtus === true;
    if (this.#isStrict)
      for (const core of [this.#cachingCore, this.#referenceCore]) withStrictMtus(core.harness);
  }

  /** Sweeps both directions of the connection, and throws at the first fault. */
  run(request: Connection): void {
    const opening = this.#sendSmall(request, SYN);
    if (opening?.place === undefined) return;
    const reply = replyTo(request, opening.place, opening.frame);
    this.#sendSmall(reply, SYN | ACK);
    for (const connection of [request, reply]) this.#sweep(connection);
  }

  /** Returns undefined if the frame has no single receiver, or if the two cores chose different backends. */
  #sendSmall(connection: Connection, flags: number): Departure | undefined {
    const arrival = singleFrameOf(connection, 100, true, flags);
    const sent = this.#referenceCore.handle(arrival);
    const isSame = isDeepStrictEqual(this.#cachingCore.handle(arrival), sent);
    return isSame && sent.length === 1 && sent[0]?.frame.length === arrival.frame.length
      ? sent[0]
      : undefined;
  }

  #sweep(connection: Connection): void {
    const receiver = this.#sendSmall(connection, ACK)?.place;
    if (receiver === undefined) return;
    const isCached = this.kernel.handle(singleFrameOf(connection, 100, true)).kind === 'forwarded';
    if (isCached) this.seen.add(connection.kind);
    const forms: Form[] =
      connection.ends.version === 4 ? ['DF', 'no DF', 'super-frame'] : ['DF', 'super-frame'];
    for (const form of forms)
      for (const size of SIZES) {
        const problem = this.#check(connection, receiver, form, size, isCached);
        must(problem === undefined, `${size} bytes, ${form}, ${JSON.stringify(connection)}: ${problem}`);
      }
  }

  #check(
    connection: Connection,
    receiver: Place,
    form: Form,
    size: number,
    isCached: boolean,
  ): string | undefined {
    const payloadBytes = size - headersOf(connection);
    const arrival =
      form === 'super-frame'
        ? superFrameOf(connection, payloadBytes, payloadBytes + 100)
        : singleFrameOf(connection, size, form === 'DF');
    const sent = this.#referenceCore.handle(arrival);
    const limit = this.#limitOf(receiver, form);
    const isSplittable = connection.isTcp || form === 'no DF';
    const outcome: Outcome = size <= limit ? 'whole' : isSplittable ? 'split' : 'answered';
    if (!HAS_OUTCOME[outcome](sent, { connection, arrival, receiver, size, limit }))
      return `not ${outcome}: the core sent ${sent.map(({ destination, frame }) => `${frame.length} to ${destination}`).join()}`;
    this.seen.add(
      `from a ${'peer' in arrival.place ? 'peer' : 'port'} to a ${'peer' in receiver ? 'peer' : 'port'}, ${outcome}`,
    );

    const verdict = this.kernel.handle(arrival);
    if (verdict.kind === 'dropped') return 'the kernel lost the frame';
    if (verdict.kind !== 'forwarded')
      return isCached && size <= this.#kernelLimitOf(receiver) ? 'the frame needed the daemon' : undefined;
    const { destination } = verdict;
    const forwarded = segmentsOf(arrival.vnet, verdict.frame).map((frame) => ({ destination, frame }));
    return differenceOf('the program', forwarded, sent);
  }

  /** The largest packet that reaches the receiver whole. */
  #limitOf(receiver: Place, form: Form): number {
    if ('peer' in receiver) return WIDEST_MTU;
    return form === 'super-frame' || receiver.port === 'host link' || receiver.port === TAP_CONTAINER_PORT
      ? Infinity
      : this.#kernelLimitOf(receiver);
  }

  #kernelLimitOf(receiver: Place): number {
    if ('peer' in receiver) return WIDEST_MTU;
    return this.#isStrict || isShared(receiver.port) ? mtuOf(receiver.port) : Infinity;
  }
}

interface Case {
  readonly connection: Connection;
  readonly arrival: Arrival;
  readonly receiver: Place;
  readonly size: number;
  readonly limit: number;
}

const HAS_OUTCOME: Readonly<Record<Outcome, (sent: readonly Departure[], given: Case) => boolean>> = {
  whole: (sent, given) => sent[0]?.frame.length === ETHERNET_BYTES + given.size && isComplete(sent, given),
  split: (sent, given) =>
    sent.every(({ frame }) => frame.length <= ETHERNET_BYTES + given.limit) && isComplete(sent, given),
  answered([error, ...others], { connection: { ends }, arrival, limit }) {
    if (error === undefined || others.length > 0 || hostOf(error.place) !== hostOf(arrival.place))
      return false;
    const [icmp, type] = ends.version === 4 ? [34, 0x0304] : [54, 0x0200];
    return read16(error.frame, icmp) === type && read16(error.frame, icmp + 6) === limit;
  },
};

const hostOf = (place: Place | undefined): string =>
  place !== undefined && 'peer' in place ? `peer ${place.peer}` : `port ${place?.port}`;

/** True if the receiver gets the whole payload. */
function isComplete(sent: readonly Departure[], { connection, arrival, receiver }: Case): boolean {
  const frames = sent.filter(({ place }) => isDeepStrictEqual(place, receiver)).map(({ frame }) => frame);
  const isFragmented = connection.ends.version === 4 && frames.some((frame) => read16(frame, 20) & 0x2000);
  const start = ETHERNET_BYTES + headersOf(connection);
  const payloads = (isFragmented ? [reassemble(frames)] : frames).map((frame) => frame.subarray(start));
  return Buffer.concat(payloads).equals(arrival.frame.subarray(start));
}

function headersOf({ ends, isTcp }: Connection): number {
  return (ends.version === 4 ? 20 : 40) + (isTcp ? 20 : 8);
}

function singleFrameOf(connection: Connection, size: number, doNotFragment: boolean, flags = ACK): Arrival {
  const { place, isTcp, ends } = connection;
  const spec = { ...ends, flags, doNotFragment, payload: PAYLOAD.subarray(0, size - headersOf(connection)) };
  return { place, vnet: vnet(), frame: (isTcp ? tcp(spec) : udp(spec)).frame };
}
