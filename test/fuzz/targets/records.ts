/**
 * Fuzzes the replicated state of an administrator, and the views that read it, with the records and messages
 * of a worker. A `record` goes through the worker's own state layer. A `message` is delivered as it is, and
 * every signature of the worker's key counts as valid.
 */
import { deepStrictEqual, equal } from 'node:assert';
import { toHex } from '../../../proto/bytes.ts';
import { parseBlock } from '../../../proto/ipam/block.ts';
import { Lag } from '../../../proto/lag.ts';
import { endpointAddresses } from '../../../proto/names/endpoint-addresses.ts';
import { NameIndex } from '../../../proto/policy/name-index.ts';
import { SeededRng } from '../../../proto/rng.ts';
import { AddressClaims } from '../../../proto/services/address-claims.ts';
import { StableAddresses } from '../../../proto/services/stable-addresses.ts';
import { isSameBytes } from '../../../proto/signing.ts';
import type { Verifier } from '../../../proto/signing.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import { State } from '../../../proto/state/replica/state.ts';
import type { AdmittedIdentity } from '../../../proto/state/trust/identities.ts';
import { TABLE_RIGHTS } from '../../../proto/state/trust/rights.ts';
import { ForwardingView } from '../../../proto/view/forwarding.ts';
import { loadProgram } from '../../history/program.ts';
import { fakeSigner, fakeVerifier } from '../../proto/state/fake-identity.ts';
import { RowModel, canonicalLines } from '../../proto/view/row-model.ts';
import { WALL_MS } from '../../sim/sim-node.ts';
import type { Target } from '../catalogue.ts';
import { checkAtMost } from '../checks.ts';
import { checkMessage, checkRecord } from '../record-codecs.ts';
import { hostRecords, otherMessages, otherRecords, requestsAbout } from '../record-seeds.ts';
import { readRecordStep, recordStep, writeRecord } from '../record-step.ts';
import { recordDaemons } from '../recorded-daemons.ts';
import { DECODERS_ONLY, ScriptFormat, pick } from '../script.ts';
import type { Script, SeedStep, Step } from '../script.ts';

const KINDS = ['record', 'message', 'roots', 'ack', 'wait', 'event'] as const;
type Kind = (typeof KINDS)[number];
const FORMAT = new ScriptFormat(KINDS);

const VNI = 7;
const SPACES = [{ family: 4, block: parseBlock('10.60.0.128/26')!.block, reserved: [] } as const];
const EPOCH = BigInt(WALL_MS);
const SIGNERS = { admin: fakeSigner('admin'), worker: fakeSigner('worker') };
/** The networks that the worker may use. With undefined, the sender is an administrator too. */
const GRANTS = [['red'], [], undefined];
/** Records are batched for 20 ms. */
const DELIVERY_MS = 25;
const WAIT_UNIT_MS = 250;
const END_MS = 90_000;
const SENT_MAX_BYTES = 1 << 20;

const verifier: Verifier = {
  ...fakeVerifier,
  verify: (key, bytes, signature) =>
    isSameBytes(key, SIGNERS.worker.publicKey) || fakeVerifier.verify(key, bytes, signature),
};

/** The readers of an administrator's state. The model refuses rows that the packet core would refuse. */
class Views {
  readonly #state: State;
  readonly #view: ForwardingView;
  readonly #names: NameIndex;
  readonly #services: StableAddresses;
  readonly #rows = new RowModel();

  constructor(state: State) {
    this.#state = state;
    const onAddress = (vni: number, ip: string): void => this.#names.handleAddress(vni, ip);
    this.#view = new ForwardingView({ self: 'admin', maxPayload: 1_450, onAddress }, state);
    this.#names = new NameIndex(state, this.#view, () => {});
    this.#services = new StableAddresses(VNI, this.#view, []);

    this.#view.setNetworks(0, [{ network: 0, vni: VNI, suppress: true, encrypted: false }]);
    this.#names.setNetworks(new Set([VNI]));
  }

  update(now: number): void {
    for (let change = this.#state.pollChange(); change !== undefined; change = this.#state.pollChange()) {
      this.#view.handleChange(now, change);
      this.#names.handleChange(change);
    }
    this.#view.handleDeadline(now);
    this.#rows.apply(this.#view.takeChanges());
  }

  /** The changes must add up to the rows that the view wants. */
  check(): void {
    deepStrictEqual(this.#rows.lines(), canonicalLines(this.#view.wanted()));

    const isTaken = (ip: string): boolean => this.#view.ipOwner(VNI, ip) !== undefined;
    const claims = new AddressClaims('admin', VNI, this.#state).ofOthers();
    const { services, held } = this.#services.read(0, { spaces: SPACES, isTaken, claims, isComplete: true });
    for (const name of services.keys()) endpointAddresses(this.#view.named(VNI, name));

    const virtualIps = [...held.values()].flatMap(({ addresses }) => addresses);
    deepStrictEqual(
      virtualIps,
      [...new Set(virtualIps)].filter((ip) => !isTaken(ip)),
    );
  }
}

class Scene {
  /** The messages that the worker's state layer has sent. */
  readonly sent: Uint8Array[] = [];
  readonly admin = this.#newState('admin');
  readonly worker = this.#newState('worker');
  readonly #views: Views;
  #now = 0;
  #sentBytes = 0;
  #isConnected = true;

  constructor(networks: readonly string[] | undefined) {
    const { admin, worker } = this;
    const admitted = (name: keyof typeof SIGNERS): AdmittedIdentity => {
      return { keyHex: toHex(SIGNERS[name].publicKey), admittedMs: 0, isInDoubt: false };
    };
    admin.identities.setAdmitted(
      new Map([
        ['admin', admitted('admin')],
        ['worker', { ...admitted('worker'), networks }],
      ]),
    );
    admin.setNetworkVnis(0, [{ name: 'red', vni: VNI }]);
    for (const { scope, table, key, value } of hostRecords('admin', 1, VNI))
      admin.put(0, scope, table, key, value);

    this.#views = new Views(admin);
    admin.handleMemberAlive(0, 'worker', EPOCH);
    worker.handleMemberAlive(0, 'admin', EPOCH);
    this.#views.update(0);
  }

  perform(step: Step<Kind>): void {
    const { kind, option, body } = step;
    if (kind === 'record') writeRecord(this.#now, this.worker, VNI, step);
    else if (kind === 'message') this.admin.handleMessage(this.#now, 'worker', body);
    else if (kind === 'roots') this.admin.handleRemoteState(this.#now, 'worker', body);
    else if (kind === 'ack') this.admin.handleAckPayload(this.#now, 'worker', body);
    else if (kind === 'event') this.#cause(option);

    this.#wait(kind === 'wait' ? option * WAIT_UNIT_MS : DELIVERY_MS);
  }

  check(): void {
    this.#views.check();
    checkAtMost('the bytes that the administrator has sent', this.#sentBytes, SENT_MAX_BYTES);
    if (!this.admin.rights.isWorker('worker')) return;

    const forbidden = Object.values(TABLE).filter((table) => TABLE_RIGHTS[table] === 'admin');
    const visible = [0, VNI].flatMap((scope) =>
      forbidden.flatMap((table) => [...this.admin.records(scope, table)]),
    );
    equal(visible.length, 0, 'a record that only administrators may write is visible');
  }

  #newState(name: keyof typeof SIGNERS): State {
    const deps = {
      rng: new SeededRng(1),
      lag: new Lag(),
      wall: () => WALL_MS,
      signer: SIGNERS[name],
      verifier,
    };
    return new State({ node: name, epoch: EPOCH }, deps);
  }

  #cause(event: number): void {
    const { admin, worker } = this;
    const now = this.#now;
    const events = [
      () => void (this.#isConnected = !this.#isConnected),
      () => admin.handleRemoteState(now, 'worker', worker.delegate.localState(now, false)),
      () => admin.handleMemberDead(now, 'worker'),
      () => admin.handleMemberLeft(now, 'worker'),
      () => admin.handleMemberAlive(now, 'worker', worker.epoch),
      () => worker.announceLeave(now),
      () => worker.renew(now),
    ];
    pick(events, event)();
  }

  #wait(ms: number): void {
    const states = [this.admin, this.worker];
    const endMs = Math.min(this.#now + ms, END_MS);
    for (;;) {
      while (this.#deliver());
      this.#views.update(this.#now);

      const nextMs = Math.min(...states.map((state) => state.nextDeadline()));
      if (nextMs > endMs) break;
      this.#now = Math.max(this.#now, nextMs);
      for (const state of states) if (state.nextDeadline() <= this.#now) state.handleDeadline(this.#now);
    }
    this.#now = endMs;
  }

  /** Moves one message in each direction. Returns false if there was none. */
  #deliver(): boolean {
    const toWorker = this.admin.pollTransmit();
    const toAdmin = this.worker.pollTransmit();
    this.#sentBytes += toWorker?.bytes.length ?? 0;
    if (toAdmin !== undefined) this.sent.push(toAdmin.bytes);

    if (toWorker !== undefined && this.#isConnected)
      this.worker.handleMessage(this.#now, 'admin', toWorker.bytes);
    if (toAdmin !== undefined && this.#isConnected)
      this.admin.handleMessage(this.#now, 'worker', toAdmin.bytes);
    return (toWorker ?? toAdmin) !== undefined;
  }
}

function play({ variant, steps }: Script<Kind>): Scene {
  const scene = new Scene(pick(GRANTS, variant));
  for (const step of steps) scene.perform(step);
  return scene;
}

export async function open(): Promise<Target> {
  const { records: ofDaemons } = await recordDaemons(await loadProgram());
  return {
    seeds: () => FORMAT.withDecoderSeeds(seedsWith(ofDaemons.map(recordStep))),
    run(input) {
      const script = FORMAT.read(input);
      for (const step of script.steps) {
        if (step.kind === 'record') checkRecord(readRecordStep(step, VNI));
        if (step.kind === 'message') checkMessage(step.body);
      }
      if (script.variant !== DECODERS_ONLY) play(script).check();
    },
  };
}

function seedsWith(realRecords: readonly SeedStep<Kind>[]): Uint8Array[] {
  const records = hostRecords('worker', 2, VNI).map(recordStep);
  const messageStep = (bytes: Uint8Array): SeedStep<Kind> => ['message', 0, bytes];
  // The worker's records are lost at first, so they arrive through anti-entropy.
  const repaired: SeedStep<Kind>[] = [
    ['event', 0],
    ...records,
    ['wait', 8],
    ['event', 0],
    ['event', 1],
    ['wait', 20],
  ];
  const { sent, worker } = play(FORMAT.read(FORMAT.write(0, repaired)));
  const requests = ['admin', 'worker'].flatMap((owner) => requestsAbout({ scope: VNI, owner, epoch: EPOCH }));

  const scripts: SeedStep<Kind>[][] = [
    repaired,
    [['event', 0], ...sent.map(messageStep)],
    [...records, ['event', 2], ['wait', 250], ['event', 4]],
    [...records, ['event', 5], ['event', 3], ['event', 6], ['event', 4], ['wait', 40]],
    [
      ['roots', 0, worker.delegate.localState(0, false)],
      ['ack', 0, worker.delegate.ackPayload(0)],
    ],
    ...sent.map((bytes): SeedStep<Kind>[] => [['event', 0], messageStep(bytes)]),
    ...requests.map((messages): SeedStep<Kind>[] => [
      ...records.slice(1, 3),
      ...messages.map(messageStep),
      ['wait', 24],
    ]),
    ...otherMessages('admin', EPOCH).map((bytes) => [messageStep(bytes)]),
    ...[...records, ...realRecords, ...otherRecords().map(recordStep)].map((step) => [step]),
  ];
  return [
    ...scripts.map((steps) => FORMAT.write(0, steps)),
    ...[1, 2].map((grant) => FORMAT.write(grant, records)),
  ];
}
