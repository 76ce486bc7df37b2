/**
 * Fuzzes the messages inside uplinks, with real membership behind them. The host is either reachable or
 * behind a router, and has two uplinks. The target `enrolment` covers their handshake and encryption.
 */
import { deepStrictEqual, equal } from 'node:assert';
import { WireError } from '../../../proto/bytes.ts';
import { Counters } from '../../../proto/counters.ts';
import type { Address } from '../../../proto/env.ts';
import { encodeMessage } from '../../../proto/memberlist/messages.ts';
import { encodeStream } from '../../../proto/memberlist/stream-message.ts';
import { NO_BYTES } from '../../../proto/tunnel/crypto.ts';
import { LINK_LIMITS } from '../../../proto/uplink/link.ts';
import type { Link } from '../../../proto/uplink/link.ts';
import { BODY_MAX_BYTES, decodeUplinkMessage, encodeUplinkMessage } from '../../../proto/uplink/messages.ts';
import type { StreamMessage, UplinkMessage } from '../../../proto/uplink/messages.ts';
import { STREAMS_PER_LINK_MAX } from '../../../proto/uplink/streams.ts';
import { Uplinks } from '../../../proto/uplink/uplinks.ts';
import { Bench } from '../../proto/swim/bench.ts';
import type { Target } from '../catalogue.ts';
import { checkAtMost, checkRoundTrip } from '../checks.ts';
import { ScriptFormat, pick } from '../script.ts';
import type { SeedStep, Step } from '../script.ts';

const KINDS = ['message', 'flood', 'join', 'send', 'tick', 'connect'] as const;
type Kind = (typeof KINDS)[number];
const FORMAT = new ScriptFormat(KINDS);

const HOMES = [1, 2, 3].map((host): Address => ({ ip: `127.200.0.${host}`, port: 7946 }));
const SERVERS = [1, 2, 3].map((host): Address => ({ ip: `203.0.113.${host}`, port: 7946 }));
const VARIANTS = [
  { self: SERVERS[2]!, others: HOMES.slice(0, 2) },
  { self: HOMES[2]!, others: SERVERS.slice(0, 2) },
];
const DESTINATIONS = [...HOMES, ...SERVERS];
const FLOOD_MESSAGES = STREAMS_PER_LINK_MAX + 8;
const FLOODS_MAX = 2;

class UplinkHost {
  readonly #bench: Bench;
  readonly #uplinks: Uplinks;
  readonly #others: readonly Address[];
  readonly #links = new Map<Address, Link>();
  /** The bytes that this host has sent on each link, and that the other end has not confirmed. */
  readonly #unconfirmedBytes = new Map<Address, number>();
  #floods = 0;

  constructor(variant: number) {
    const { self, others } = pick(VARIANTS, variant);
    this.#others = others;
    this.#bench = new Bench({ addr: self });
    this.#uplinks = new Uplinks({ swim: this.#bench.swim, counters: new Counters(), onWake: () => {} });
    this.#bench.swim.detour = this.#uplinks;
    for (const addr of others) this.#connect(addr);
  }

  perform({ kind, option, body }: Step<Kind>): void {
    const { swim, now } = this.#bench;
    const other = pick(this.#others, option);
    const destination = pick(DESTINATIONS, option);

    if (kind === 'message') this.#receive(other, body);
    else if (kind === 'flood') this.#flood(other, body);
    else if (kind === 'join') swim.join(now, [destination]);
    else if (kind === 'send') swim.sendUserReliable(now, destination, new Uint8Array(option << 9));
    else if (kind === 'connect') this.#connect(other);
    else this.#tick();
    this.#bench.poll();

    const { streams, queuedBytes } = this.#uplinks.usage;
    checkAtMost('the carried streams', streams, this.#links.size * STREAMS_PER_LINK_MAX);
    checkAtMost('the queued bytes', queuedBytes, this.#links.size * LINK_LIMITS.queueBytes);
  }

  /** Checks that the host frees everything together with its links. */
  close(): void {
    for (const { wire } of this.#links.values()) wire.close(this.#bench.now, 'the input has ended');
    this.#bench.poll();
    deepStrictEqual(this.#uplinks.usage, { links: 0, streams: 0, queuedBytes: 0 });
  }

  #connect(addr: Address): void {
    const link: Link = this.#uplinks.add(this.#bench.now, {
      addr,
      send: (bytes) => this.#checkSent(addr, bytes),
      close: (now, error) => {
        if (this.#links.get(addr) !== link) return;
        this.#links.delete(addr);
        this.#uplinks.remove(now, link, error);
      },
    });
    this.#links.set(addr, link);
    this.#unconfirmedBytes.set(addr, 0);
  }

  /** The other end must be able to read every message, and gets no more than the window. */
  #checkSent(addr: Address, bytes: Uint8Array): void {
    const message = decodeUplinkMessage(bytes);
    equal(message === undefined, false, 'the host has sent a message of an unknown type');
    if (message?.type === 'ack') return;

    const unconfirmedBytes = this.#countUnconfirmed(addr, bytes.length);
    checkAtMost(
      'the unconfirmed bytes',
      unconfirmedBytes,
      LINK_LIMITS.packetWindowBytes + 2 * BODY_MAX_BYTES,
    );
  }

  #countUnconfirmed(addr: Address, bytes: number): number {
    const sum = this.#unconfirmedBytes.get(addr)! + bytes;
    this.#unconfirmedBytes.set(addr, sum);
    return sum;
  }

  #receive(from: Address, bytes: Uint8Array): void {
    const message = checkRoundTrip({ decode: decodeUplinkMessage, encode: encodeUplinkMessage }, bytes);
    if (message?.type === 'ack') this.#countUnconfirmed(from, -message.bytes);
    this.#handle(from, bytes);
  }

  #handle(from: Address, bytes: Uint8Array): void {
    const link = this.#links.get(from);
    try {
      if (link !== undefined) this.#uplinks.handleMessage(this.#bench.now, link, bytes);
    } catch (error) {
      if (!(error instanceof WireError)) throw error;
      link?.wire.close(this.#bench.now, error.message);
    }
  }

  /** Repeats a message until it meets the limits. The message of a stream gets a new id each time. */
  #flood(from: Address, bytes: Uint8Array): void {
    const message = checkRoundTrip({ decode: decodeUplinkMessage, encode: encodeUplinkMessage }, bytes);
    if (message === undefined || message.type === 'ack' || ++this.#floods > FLOODS_MAX) return;

    for (let id = 0; id < FLOOD_MESSAGES; id++)
      this.#handle(from, 'id' in message ? encodeUplinkMessage({ ...message, id }) : bytes);
  }

  #tick(): void {
    this.#bench.wait(1_000);
    this.#uplinks.tick(this.#bench.now);
  }
}

/** With `peer`, the messages are forwarded to or from that host. */
function conversations(peer: Address | undefined): SeedStep<Kind>[][] {
  const step = (message: UplinkMessage, kind: Kind = 'message'): SeedStep<Kind> => {
    return [kind, 0, encodeUplinkMessage(message)];
  };
  const stream = (type: StreamMessage['type'], isFromDialler: boolean, body = NO_BYTES): UplinkMessage => {
    return { type, peer, id: 1, isFromDialler, body };
  };
  const source = { sourceAddr: null, sourceNode: '', sourcePort: 0 };
  const ping = encodeMessage({ type: 'ping', node: 'me', seqNo: 1, ...source });
  const pushPull = encodeStream(
    { type: 'pushPull', join: true, nodes: [], userState: NO_BYTES, signedInts: false },
    NO_BYTES,
  );
  const accepted = [stream('open', true), stream('data', true, pushPull), stream('end', true)];
  const dialled = [stream('accept', false), stream('data', false, pushPull), stream('end', false)];

  return [
    [step({ type: 'packet', peer, body: ping }), ['tick'], ['tick'], step({ type: 'ack', bytes: 64 })],
    accepted.map((message) => step(message)),
    ...[0, 1, 3].map((to): SeedStep<Kind>[] => [['join', to], ...dialled.map((message) => step(message))]),
    [['join', 1], step({ type: 'no-route', peer: HOMES[1]! }), ['connect']],
    [['send', 252], step(stream('accept', false)), step({ type: 'ack', bytes: 20_000 })],
    [step(stream('open', true), 'flood')],
    [step({ type: 'packet', peer, body: new Uint8Array(600) }, 'flood')],
  ];
}

export function open(): Target {
  return {
    seeds: () =>
      [undefined, HOMES[1]]
        .flatMap(conversations)
        .flatMap((steps) => VARIANTS.map((_, variant) => FORMAT.write(variant, steps))),
    run(input) {
      const { variant, steps } = FORMAT.read(input);
      const host = new UplinkHost(variant);
      for (const step of steps) host.perform(step);
      host.close();
    },
  };
}
