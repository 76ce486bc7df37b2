/**
 * Fuzzes the resolver of one container: its queries over UDP and TCP, and the responses of the upstream
 * server, from which `dns:` rules learn addresses. The sockets are objects in memory.
 */
import { deepStrictEqual, equal, ok } from 'node:assert';
import type { RemoteInfo, Socket as UdpSocket } from 'node:dgram';
import type { Socket } from 'node:net';
import { Duplex } from 'node:stream';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { ContainerQueries } from '../../../agent/overlay/names/container-queries.ts';
import type { Upstream } from '../../../agent/overlay/names/container-queries.ts';
import { PolicedUpstream } from '../../../agent/overlay/names/policed-upstream.ts';
import type { PolicedEndpoint } from '../../../agent/overlay/policy/interface.ts';
import { answerQuery } from '../../../proto/names/answer.ts';
import type { Verdict } from '../../../proto/names/answer.ts';
import { isResponseTo, isServerFailure, isStandardQuery } from '../../../proto/names/forwarding.ts';
import { lookUpName } from '../../../proto/names/lookup.ts';
import type { Match, NamedNetwork } from '../../../proto/names/lookup.ts';
import {
  QUERY_MAX_BYTES,
  TYPE,
  encodeName,
  readQuestion,
  writeFailure,
  writeResponse,
} from '../../../proto/names/message.ts';
import type { AddressRecord, Question, Transport } from '../../../proto/names/message.ts';
import { FrameReader, frame } from '../../../proto/names/tcp-framing.ts';
import { parseIp } from '../../../proto/prefix.ts';
import { compilePolicy } from '../../../proto/policy/compile.ts';
import { LookupTable, lookupOf } from '../../../proto/policy/lookup-table.ts';
import { concat } from '../../../proto/tunnel/crypto.ts';
import { query, readResponse } from '../../proto/names/dns-messages.ts';
import type { TYPES } from '../../proto/names/dns-messages.ts';
import type { Target } from '../catalogue.ts';
import { checkAtMost } from '../checks.ts';
import { ScriptFormat, chunksOf, pick } from '../script.ts';
import type { SeedStep, Step } from '../script.ts';

/** The upstream server gives the latest `response` to every query, with the query's ID and question. */
const KINDS = ['udp', 'tcp', 'raw tcp', 'response', 'raw response'] as const;
type Kind = (typeof KINDS)[number];
const FORMAT = new ScriptFormat(KINDS);

const DNS_RULES = 'dns:api.example.com:443, dns:*.example.org';
/** The egress rules of the container. Without rules, its network has no policy mode. */
const VARIANTS = [undefined, DNS_RULES, `${DNS_RULES}, internet:80`, 'a::b'];

const ADDRESSES = new Map<string, Match>([
  ['web', ['10.88.0.2', 'fd00::2']],
  ['many', Array.from({ length: 100 }, (_, host) => `10.88.1.${host}`)],
  ['db.blue', ['10.88.0.3']],
]);
const NETWORKS: readonly NamedNetwork[] = [
  {
    name: 'red',
    links: new Map([['alias', 'web']]),
    addresses: (name) => ADDRESSES.get(name),
    nameOf: (ip) => (ip.endsWith('2') ? 'web' : undefined),
    yieldsTo: (name) => name === 'db.blue',
  },
  { name: 'blue', addresses: (name) => (name === 'db' ? ['10.89.0.2'] : undefined) },
  { name: 'bridge', addresses: (name) => (name === 'bridged' ? 'upstream' : undefined) },
];
const DOMAIN = { name: 'dns.podman', isComplete: true };
const HEADER_BYTES = 12;
const RECORD_HEAD_BYTES = 12;
const UDP_MIN_BYTES = 512;

function endpointsWith(allowOut: string | undefined): PolicedEndpoint[] {
  if (allowOut === undefined) return [];

  const network = { id: 'n', name: 'red', vni: 1, mode: 'labels', subnets: [], gateways: [] } as const;
  return [compilePolicy({ names: {}, allowOut }, { network, reached: [network] }) as PolicedEndpoint];
}

/** Checks overlayd's own responses with the reader of the tests, which shares no code with the product. */
function checkedAnswer(message: Uint8Array, transport: Transport): Verdict {
  const verdict = answerQuery(message, NETWORKS, 0.5, transport, DOMAIN);
  if (typeof verdict === 'string') return verdict;

  const { name, edns } = readQuestion(message) as Question;
  equal(readResponse(verdict).name, name);
  ok(isResponseTo(message, verdict), 'the response does not match its query');
  if (transport === 'udp')
    checkAtMost('the size of a response', verdict.length, Math.max(UDP_MIN_BYTES, edns?.udpBytes ?? 0));
  return verdict;
}

/** Framing the messages again must give the beginning of the stream, whatever its chunks were. */
function checkFraming(stream: Uint8Array, chunkBytes: number): void {
  const reader = new FrameReader(QUERY_MAX_BYTES);
  const results = [...chunksOf(stream, chunkBytes)].flatMap((chunk) => [...reader.read(chunk)]);
  const end = [...results, 'too-long'].indexOf('too-long');

  const framed = concat(...(results.slice(0, end) as Uint8Array[]).map(frame));
  deepStrictEqual(framed, stream.subarray(0, framed.length));
}

class Resolver {
  readonly #queries: ContainerQueries;
  readonly #lookups = new LookupTable();
  /** The TCP server closes the connection after any error, so the target must notice errors itself. */
  readonly #errors: unknown[] = [];
  #response: Step<Kind> | undefined;
  #connection: Duplex | undefined;

  constructor(endpoints: readonly PolicedEndpoint[]) {
    const upstream: Upstream = {
      accepts: isStandardQuery,
      forwardTcp: async (message) => this.#noting(() => this.#respondTo(message)),
      forwardUdp: (message, respond) => {
        respond(this.#respondTo(message));
        return true;
      },
    };
    const router = new PolicedUpstream({
      policy: {
        lookups: { learn: (_, name, records) => this.#learn(name, records), of: () => [], namesOf: () => [] },
        lookupsApplied: async () => {},
      },
      endpoints: () => endpoints,
      match: (name) => lookUpName(name, NETWORKS),
      fromHost: upstream,
      usual: upstream,
      onDenied: () => {},
    });

    const answer = (message: Uint8Array, transport: Transport): Verdict =>
      this.#noting(() => checkedAnswer(message, transport));
    this.#queries = new ContainerQueries({ answer, isReady: () => true, count: () => {} }, () => router);
  }

  async perform(step: Step<Kind>): Promise<void> {
    const { kind, option, body } = step;
    if (kind === 'response' || kind === 'raw response') {
      this.#response = step;
      return;
    }

    if (kind === 'raw tcp') checkFraming(body, option);
    if (kind === 'udp') this.#sendDatagram(body, option === 0xff ? 0 : 40_000);
    else
      for (const chunk of chunksOf(kind === 'tcp' ? frame(body) : body, option)) this.#connect().push(chunk);
    await nextTurn();
  }

  async close(): Promise<void> {
    this.#connection?.push(null);
    await nextTurn();
    this.#queries.close();
    if (this.#errors.length > 0) throw this.#errors[0];
  }

  #noting<T>(work: () => T): T {
    try {
      return work();
    } catch (error) {
      this.#errors.push(error);
      throw error;
    }
  }

  #sendDatagram(message: Uint8Array, port: number): void {
    const send = (response: Uint8Array, toPort: number): void => {
      ok(toPort > 0, 'nothing can be sent to port 0');
      ok(response[0] === message[0] && response[1] === message[1], 'the response has another ID');
    };
    const from = { address: '10.88.0.9', port } as RemoteInfo;
    this.#queries.handleDatagram({ send } as unknown as UdpSocket, message, from);
  }

  #connect(): Duplex {
    if (this.#connection?.destroyed === false) return this.#connection;

    this.#connection = new Duplex({ read() {}, write: (_chunk, _encoding, done) => done() });
    this.#queries.handleConnection(this.#connection as Socket);
    return this.#connection;
  }

  /** Like the real forwarder, this ignores a message that is no response to the query. */
  #respondTo(message: Uint8Array): Uint8Array {
    if (this.#response === undefined) return writeFailure(message);

    const { kind, body } = this.#response;
    const question = message.subarray(HEADER_BYTES, (readQuestion(message) as Question).end);
    const response =
      kind === 'raw response'
        ? body.slice()
        : concat(
            message.subarray(0, 2),
            body.subarray(2, HEADER_BYTES),
            question,
            body.subarray(HEADER_BYTES),
          );
    return isResponseTo(message, response) && !isServerFailure(response) ? response : writeFailure(message);
  }

  #learn(name: string, records: readonly AddressRecord[]): number {
    for (const { ip, ttlSeconds } of records) {
      ok(parseIp(ip) !== undefined && ttlSeconds >= 0, `the record ${ip} with TTL ${ttlSeconds} is invalid`);
      const lookup = lookupOf(name, ip, ttlSeconds);
      if (lookup !== undefined) this.#lookups.put(lookup, 0);
    }
    return 0;
  }
}

const QUERIES: readonly (readonly [name: string, type: keyof typeof TYPES])[] = [
  ['web', 'A'],
  ['Web.red', 'AAAA'],
  ['many', 'A'],
  ['alias', 'MX'],
  ['db.blue', 'A'],
  ['web', 'TXT'],
  ['bridged', 'A'],
  ['gone.dns.podman', 'A'],
  ['2.0.88.10.in-addr.arpa', 'PTR'],
  [`2.${'0.'.repeat(29)}d.f.ip6.arpa`, 'PTR'],
  ['other.example.com', 'A'],
];

/** A response for a name that a rule has, and then a query for the target of its CNAME or SRV record. */
function lookups(): SeedStep<Kind>[][] {
  const message = query('api.example.com', 'A');
  const question = readQuestion(message) as Question;
  const target = encodeName('cdn.example.net')!;
  const pointerTo = (offset: number): Uint8Array => Uint8Array.of(1, 0x61, 0xc0, offset);
  const answers: [type: number, records: Uint8Array[]][] = [
    [TYPE.a, Array.from({ length: 20 }, (_, host) => Uint8Array.of(93, 184, 216, host))],
    [TYPE.aaaa, [new Uint8Array(16).fill(0x20)]],
    [TYPE.cname, [target, pointerTo(HEADER_BYTES)]],
    // This name contains a pointer to itself.
    [TYPE.cname, [pointerTo(question.end + RECORD_HEAD_BYTES)]],
    [TYPE.srv, [concat(new Uint8Array(6), target)]],
  ];

  return answers.flatMap(([type, records]) => {
    const whole = writeResponse(message, { ...question, type }, 'tcp', { records, ttlSeconds: 60 });
    const withoutQuestion = concat(whole.subarray(0, HEADER_BYTES), whole.subarray(question.end));
    const next = query('cdn.example.net', 'A');
    return [
      [
        ['response', 0, withoutQuestion],
        ['udp', 0, message],
        ['udp', 0, next],
      ],
      [
        ['raw response', 0, whole],
        ['tcp', 0, message],
        ['tcp', 0, next],
      ],
    ];
  });
}

function seeds(): Uint8Array[] {
  const queries = QUERIES.map(([name, type]): SeedStep<Kind>[] => [
    ['udp', 0, query(name, type)],
    ['raw tcp', 5, frame(query(name, type, { udpBytes: 1_232 }))],
  ]);
  return [...queries, ...lookups()].flatMap((steps) =>
    VARIANTS.map((_, index) => FORMAT.write(index, steps)),
  );
}

export function open(): Target {
  const endpoints = VARIANTS.map(endpointsWith);
  return {
    seeds,
    async run(input) {
      const { variant, steps } = FORMAT.read(input);
      const resolver = new Resolver(pick(endpoints, variant));
      try {
        for (const step of steps) await resolver.perform(step);
      } finally {
        await resolver.close();
      }
    },
  };
}
