/**
 * Fuzzes tokens and both sides of the enrolment stream. The host under test is the founder of a closed
 * cluster, a newcomer that joins it, or a worker. The fuzzer plays all other hosts, and has their keys and
 * tokens.
 */
import { deepStrictEqual } from 'node:assert';
import { ByteWriter } from '../../../proto/bytes.ts';
import { EnrolmentError } from '../../../proto/enrolment/interface.ts';
import { decodeMessage, encodeMessage } from '../../../proto/enrolment/messages.ts';
import { memberPsk, parseToken, tokenPsk } from '../../../proto/enrolment/token.ts';
import { encodeSurvey } from '../../../proto/networks/admission.ts';
import { isSameBytes } from '../../../proto/signing.ts';
import { ENROLMENT_MAGIC } from '../../../proto/swim/enrolment-streams.ts';
import { concat } from '../../../proto/tunnel/crypto.ts';
import type { TunnelPsk } from '../../../proto/tunnel/psk.ts';
import { encodeUplinkMessage } from '../../../proto/uplink/messages.ts';
import { cheapIdentity } from '../../sim/cheap-identity.ts';
import type { Identity } from '../../sim/cheap-identity.ts';
import { ClosedHost } from '../../sim/closed-host.ts';
import { WITH_RELAY } from '../../sim/homes.ts';
import { Simulation } from '../../sim/simulation.ts';
import type { Target } from '../catalogue.ts';
import { checkAtMost, unlessRefused } from '../checks.ts';
import { checkMessage, checkToken, tokenOf } from '../enrolment-codecs.ts';
import { HostileMember } from '../hostile-member.ts';
import { NAMES, ipOf, recordCluster } from '../recorded-cluster.ts';
import type { Conversation, Name, RecordedCluster } from '../recorded-cluster.ts';
import { DECODERS_ONLY, ScriptFormat, pick } from '../script.ts';
import type { SeedStep, Step } from '../script.ts';

/**
 * The option of `dial`, `sync`, `ask address` and `move` selects the hostile host that sends the messages.
 * A `message` with an odd option gets the hash with which the receiver agrees.
 */
const KINDS = [
  'message',
  'dial',
  'sync',
  'ask address',
  'move',
  'end',
  'wait',
  'raw stream',
  'token',
] as const;
type Kind = (typeof KINDS)[number];
const FORMAT = new ScriptFormat(KINDS);

const HOSTS_UNDER_TEST = ['a', 'guest', 'worker'] as const;
const { crypto } = cheapIdentity('');
/** After a start, a member waits this long before it accepts tokens. */
const CATCH_UP_MS = 15_100;
const ROUND_TRIP_MS = 10;
const WAIT_UNIT_MS = 100;
const END_MS = 45_000;
/** The stored state is hex, and the checkpoint repeats admissions. */
const STORED_BYTES_PER_INPUT_BYTE = 8;
const STORED_BASE_BYTES = 16 << 10;

/** The fuzzer has every key but that of the host under test, so all other signatures count as valid. */
function identityOf(name: Name): Identity {
  const identity = cheapIdentity(name);
  const verify: Identity['verifier']['verify'] = (key, bytes, signature) =>
    !isSameBytes(key, identity.signer.publicKey) || identity.verifier.verify(key, bytes, signature);
  return { ...identity, verifier: { ...identity.verifier, verify } };
}

class Scene {
  readonly #sim = new Simulation(1);
  readonly #recorded: RecordedCluster;
  readonly #host: ClosedHost;
  readonly #others = new Map<Name, HostileMember>();
  readonly #psks: ReadonlyMap<Name, TunnelPsk>;
  #current: HostileMember | undefined;
  #lastRawId = 1_000_000;

  constructor(recorded: RecordedCluster, name: Name) {
    this.#recorded = recorded;
    this.#psks = new Map(
      NAMES.map((each) => {
        const token = recorded.tokens.get(each);
        return [
          each,
          token ? tokenPsk(crypto, parseToken(token).secret) : memberPsk(crypto, recorded.clusterId),
        ];
      }),
    );

    const options = { name, ip: ipOf(name), identity: identityOf(name), capabilities: WITH_RELAY };
    const copyOf = recorded.copies.get(name);
    this.#host = new ClosedHost(this.#sim, { ...options, ...(copyOf && { copyOf }) });
    this.#host.node.wallOffsetMs = recorded.copiedAtMs;
    if (name === 'worker') this.#placeFounderBehindRouter();
    if (name === 'guest') {
      this.#select('a');
      this.#host.join(recorded.tokens.get(name)!);
    }
    this.#sim.run(ROUND_TRIP_MS);
  }

  perform(step: Step<Kind>): void {
    this.#handle(step);
    this.#sim.run(ROUND_TRIP_MS);
  }

  /** The host must be able to describe its state, and to start again with the state that it has stored. */
  check(inputBytes: number): void {
    const host = this.#host;
    const { enrolment, members, saved } = host;
    JSON.stringify([enrolment.invitations(), enrolment.disputes(), enrolment.uplinks(), enrolment.limits()]);
    if (saved === undefined || saved === this.#recorded.copies.get(host.name)?.saved) return;

    const storedBytes = JSON.stringify(saved).length;
    checkAtMost(
      'the stored bytes',
      storedBytes,
      STORED_BASE_BYTES + STORED_BYTES_PER_INPUT_BYTE * inputBytes,
    );
    host.restart();
    deepStrictEqual(host.members, members, 'the members differ after a restart');
  }

  #handle({ kind, option, body }: Step<Kind>): void {
    const host = this.#host;
    const other = pick(
      NAMES.filter((name) => name !== host.name),
      option,
    );

    switch (kind) {
      case 'message':
        return this.#current?.send(option & 1 ? this.#agreeing(body) : body);
      case 'dial':
        return this.#select(other).dial(host.node, this.#psks.get(other)!, body);
      case 'sync':
        this.#select(other);
        return host.do((enrolment, now) => void enrolment.sync(now, { name: other }));
      case 'ask address': {
        const query = { witness: other, addr: { ip: ipOf(other), port: 7946 } };
        this.#select(other);
        return host.do((enrolment, now) => enrolment.askAddress(now, query, () => {}));
      }
      case 'move':
        this.#select(other);
        return host.enrolment.standIn === undefined ? undefined : host.announceStandIn();
      case 'end':
        return this.#current?.end();
      case 'wait':
        return this.#sim.run(Math.max(0, Math.min(option * WAIT_UNIT_MS, END_MS - this.#sim.now)));
      case 'raw stream':
        this.#lastRawId += 2;
        host.node.onStreamOpen(this.#lastRawId, { ip: '198.51.100.9', port: 40_000 });
        return host.node.onStreamData(this.#lastRawId, concat(Uint8Array.of(ENROLMENT_MAGIC), body));
      case 'token':
        return unlessRefused(() => host.join(tokenOf(option, body)), EnrolmentError);
    }
  }

  /** The worker then forwards the streams of newcomers through the founder's uplink. */
  #placeFounderBehindRouter(): void {
    const { swim } = this.#host.node;
    const addr = { ip: this.#recorded.copies.get('a')!.enrolment.standIn!, port: 7946 };
    const member = swim.member.bind(swim);
    swim.member = (name) => (name === 'a' ? { ...swim.self, name, addr } : member(name));
  }

  #select(name: Name): HostileMember {
    const start = (): HostileMember =>
      new HostileMember(this.#sim, name, ipOf(name), [...this.#psks.values()]);
    this.#current = this.#others.getOrInsertComputed(name, start);
    return this.#current;
  }

  #agreeing(bytes: Uint8Array): Uint8Array {
    const message = unlessRefused(() => decodeMessage(bytes));
    if (message === undefined || !('hash' in message)) return bytes;
    return encodeMessage({ ...message, hash: this.#current?.hashOf(message.type) ?? message.hash });
  }
}

/** The steps after which the founder expects this conversation. A SYNC can begin at either host. */
function openingsOf({ sender, messages }: Conversation): SeedStep<Kind>[][] {
  const option = NAMES.indexOf(sender) - 1;
  switch (decodeMessage(messages[0]!)?.type) {
    case 'join':
      return [
        [
          ['wait', CATCH_UP_MS / WAIT_UNIT_MS],
          ['dial', option],
        ],
      ];
    case 'sync':
      return [[['dial', option]], [['sync', option]]];
    default:
      return [[['dial', option]]];
  }
}

/** The messages with which the founder responds to the first stream in its uplink. */
function acceptedStream(): Uint8Array[] {
  return (['accept', 'data', 'end'] as const).map((type) => {
    const bytes = encodeUplinkMessage({
      type,
      peer: undefined,
      id: 1,
      isFromDialler: false,
      body: Uint8Array.of(1),
    });
    return encodeMessage({ type: 'uplink', bytes });
  });
}

function seedsOf({ clusterId, conversations, checkpoint, tokens }: RecordedCluster): Uint8Array[] {
  const stepsOf = (messages: readonly Uint8Array[]): SeedStep<Kind>[] =>
    messages.map((bytes) => ['message', Number(decodeMessage(bytes)?.type === 'view'), bytes]);
  const shapeOf = ({ sender, messages }: Conversation): string =>
    `${sender} ${messages.map(([type]) => type).join()}`;
  const distinct = [...new Map(conversations.map((each) => [shapeOf(each), each])).values()];
  const report = encodeMessage({ type: 'address-report', sourceIp: '198.51.100.1', isReached: false });
  const heartbeat = encodeMessage({ type: 'uplink', bytes: Uint8Array.of(0, 0) });
  const refusal = encodeMessage({ type: 'refused', refusal: { reason: 'not-member', detail: 'a' } });
  const [sync, end] = [
    encodeMessage({ type: 'sync', hash: '00'.repeat(32) }),
    encodeMessage({ type: 'end' }),
  ];
  const token = tokens.get('vm')!;
  const survey = encodeSurvey({
    networks: [],
    removed: [{ id: clusterId, record: { atMs: 1, name: 'red', by: 'a' } }],
    pools: [{ network: clusterId, family: 4, lineage: { atMs: 1, origin: 'a' }, incarnations: [1] }],
  });

  const forFounder: SeedStep<Kind>[][] = [
    ...distinct
      .filter(({ sender }) => sender !== 'a')
      .flatMap((each) => openingsOf(each).map((opening) => [...opening, ...stepsOf(each.messages)])),
    [['dial', 0], ...stepsOf([sync, checkpoint, end])],
    [['sync', 0], ...stepsOf([refusal]), ['wait', 20]],
    [['ask address', 0], ...stepsOf([report])],
    [['move', 0], ...stepsOf([report, heartbeat]), ['wait', 80]],
    [['dial', 0, new ByteWriter().raw(cheapIdentity('admin').signer.publicKey).text('other').finish()]],
    [['raw stream', 0, new ByteWriter().u16(100).u32(1).raw(new Uint8Array(96)).finish()]],
  ];
  const forNewcomer: SeedStep<Kind>[][] = [
    ...distinct.filter(({ sender }) => sender === 'a').map(({ messages }) => stepsOf(messages)),
    stepsOf([refusal]),
    stepsOf([...survey.map((bytes) => encodeMessage({ type: 'survey', bytes })), end]),
    [['token', 0, token]],
    [['token', 1, Buffer.from(token.slice('ovd1.'.length), 'base64url').subarray(0, -4)]],
  ];
  const tokenStream = new ByteWriter()
    .u16(100)
    .u32(tokenPsk(crypto, parseToken(token).secret).id)
    .raw(new Uint8Array(96));
  const request = encodeMessage({ type: 'uplink-request', port: 7946 });
  const forWorker: SeedStep<Kind>[][] = [
    [
      ['dial', 0],
      ...stepsOf([request]),
      ['raw stream', 0, tokenStream.finish()],
      ...stepsOf(acceptedStream()),
    ],
    ...distinct
      .filter(({ sender }) => sender === 'admin')
      .map(({ messages }): SeedStep<Kind>[] => [['dial', 1], ...stepsOf(messages)]),
  ];
  return [forFounder, forNewcomer, forWorker].flatMap((scripts, variant) =>
    scripts.map((steps) => FORMAT.write(variant, steps)),
  );
}

export function open(): Target {
  const recorded = recordCluster();
  return {
    seeds: () => FORMAT.withDecoderSeeds(seedsOf(recorded)),
    run(input) {
      const { variant, steps } = FORMAT.read(input);
      for (const { kind, option, body } of steps) {
        if (kind === 'message') checkMessage(body);
        if (kind === 'token') checkToken(tokenOf(option, body));
      }
      if (variant === DECODERS_ONLY) return;

      const scene = new Scene(recorded, pick(HOSTS_UNDER_TEST, variant));
      for (const step of steps) scene.perform(step);
      scene.check(input.length);
    },
  };
}
