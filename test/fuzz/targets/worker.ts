/**
 * Fuzzes the whole daemon of an administrator with the records and messages of a worker. The daemon is the
 * simulated one of test/history, and starts from the same disk for every input. The worker has only
 * membership and a state layer, so it signs whatever the fuzzer chooses.
 */
import { equal } from 'node:assert';
import { removalApi } from '../../../agent/overlay/removal/api.ts';
import { sha256 } from '../../../agent/platform/crypto/aes-gcm.ts';
import { verifier } from '../../../agent/platform/crypto/ed25519.ts';
import { encodeText, toHex } from '../../../proto/bytes.ts';
import { voteRecord } from '../../../proto/enrolment/checkpoints.ts';
import { crc32 } from '../../../proto/memberlist/crc32.ts';
import { Keyring } from '../../../proto/memberlist/keyring.ts';
import { SeededRng } from '../../../proto/rng.ts';
import { SecretKey } from '../../../proto/secret-key.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import type { StateRecord } from '../../../proto/state/interface.ts';
import { feedState, sendState } from '../../../proto/state/replica/over-swim.ts';
import { State } from '../../../proto/state/replica/state.ts';
import { revocationKey, signRevocation } from '../../../proto/state/trust/revocation.ts';
import { encodePublicAddresses } from '../../../proto/state/values/public-addresses.ts';
import { POLICY_MODE, encodeRpc } from '../../../proto/state/wire/rpc.ts';
import { announcedKeys, decodeMeta, encodeMeta } from '../../../proto/swim/meta.ts';
import { MAX_META_BYTES } from '../../../proto/swim/options.ts';
import type { Line } from '../../agent/recording-log.ts';
import type { Daemon, Host } from '../../history/host.ts';
import { loadProgram } from '../../history/program.ts';
import { start } from '../../history/steps.ts';
import { World } from '../../history/world.ts';
import { mutate } from '../../proto/enrolment/mutate.ts';
import { cheapAead } from '../../sim/cheap-aead.ts';
import { SimNode } from '../../sim/sim-node.ts';
import type { LifeOfNode, SimLayer } from '../../sim/sim-node.ts';
import { bundlerPlugins } from '../catalogue.ts';
import type { Target } from '../catalogue.ts';
import { rangeSeeds } from '../range-seeds.ts';
import { hostRecords } from '../record-seeds.ts';
import { recordStep, writeRecord } from '../record-step.ts';
import type { ScriptedRecord } from '../record-step.ts';
import { IPS, addMachine, recordDaemons, startContainer } from '../recorded-daemons.ts';
import type { RecordedDaemons } from '../recorded-daemons.ts';
import { ScriptFormat } from '../script.ts';
import type { SeedStep, Step } from '../script.ts';

/** The start of the daemon takes most of an input's time, so a step with mutants sends many versions. */
const KINDS = [
  'record',
  'record mutants',
  'message',
  'message mutants',
  'meta',
  'wait',
  'container',
  'remove',
  'restart',
] as const;
type Kind = (typeof KINDS)[number];
const FORMAT = new ScriptFormat(KINDS);

const program = await loadProgram(undefined, bundlerPlugins);

/** Records are batched before they are sent, and again before the daemon's features read them. */
const DELIVERY_MS = 50;
const SETTLING_MS = 1_100;
const WAIT_UNIT_MS = 50;
const END_MS = 30_000;
const RESTARTS_MAX = 1;
const MUTANTS_PER_STEP = 32;
const MUTANT_STEPS_MAX = 3;
/** The daemon catches some errors and only logs them. These classes show a fault in the code. */
const FAULTS = [TypeError, RangeError, ReferenceError, SyntaxError];

class Scene {
  /** The errors that did not end the daemon. */
  readonly faults: unknown[] = [];
  readonly #world = new World(2);
  readonly #recorded: RecordedDaemons;
  readonly #admin: Host;
  #worker!: SimNode;
  #workerState!: State;
  #containers = 0;
  #restarts = 0;
  #mutantSteps = 0;

  constructor(recorded: RecordedDaemons) {
    this.#recorded = recorded;
    const onLog = ({ fields: { err } }: Line): void => {
      if (FAULTS.some((fault) => err instanceof fault)) this.faults.push(err);
    };
    this.#admin = addMachine(this.#world, 'admin', { program, directory: recorded.directory, onLog });
  }

  async start(): Promise<void> {
    const { admin: before, endedAtMs, gossipKey } = this.#recorded;
    const { machine } = this.#admin;
    this.#admin.replaceDisk(true);
    machine.boots = before.machine.boots;
    machine.clockErrorMs = endedAtMs;
    for (const path of before.machine.namespaces) machine.namespaces.add(path);
    for (const [name, each] of before.machine.interfaces) machine.interfaces.set(name, { ...each });
    await start(this.#world, this.#admin);

    const { scheduler } = this.#world;
    const keyring = new Keyring([new SecretKey(gossipKey.slice(), sha256)]);
    this.#worker = new SimNode(
      {
        get now() {
          return scheduler.now;
        },
        rng: scheduler.rng,
        timers: scheduler.timers,
        network: scheduler.network,
        fault: () => false,
        trace: () => {},
      },
      {
        name: 'worker',
        ip: IPS.worker,
        keepEvents: false,
        layer: (life) => this.#startStateLayer(life),
        encryption: () => ({ aead: cheapAead, keyring, mode: 'required', announcedKeys }),
      },
    );
    this.#worker.join(IPS.admin);
    await this.#world.wait(DELIVERY_MS);
    equal(this.#admin.daemon!.swim.member('worker')?.state, 'alive', 'the worker has not joined');
  }

  async perform(step: Step<Kind>): Promise<void> {
    await this.#handle(step);
    await this.#wait(DELIVERY_MS);
  }

  async rangeOfAdmin(): Promise<StateRecord> {
    await this.#wait(SETTLING_MS);
    return [...this.#admin.daemon!.state.records(0, TABLE.range)][0]!;
  }

  /** The doctor and the listings must work, whatever the worker has sent. */
  async check(): Promise<void> {
    await this.#world.wait(SETTLING_MS);
    await this.#world.command(this.#admin, ({ features }) => features.findings());
    await this.#world.command(this.#admin, readListings);
    if (this.faults.length > 0) throw this.faults[0];
  }

  #startStateLayer({ name, rng, lag }: LifeOfNode): SimLayer {
    const { workerSigner: signer, workerMeta } = this.#recorded;
    const wall = (): number => this.#admin.process!.wallMs();
    const epoch = BigInt(wall());
    const state = new State({ node: name, epoch }, { signer, verifier, rng, lag, wall });
    this.#workerState = state;

    return {
      delegate: state.delegate,
      meta: encodeMeta({ ...decodeMeta(workerMeta)!, epoch }),
      handleEvent: (now, event) => feedState(now, state, event),
      handleDeadline: (now) => state.handleDeadline(now),
      nextDeadline: () => state.nextDeadline(),
      pump: (now, swim) => {
        while (state.pollChange() !== undefined);
        sendState(now, state, swim);
      },
    };
  }

  async #handle(step: Step<Kind>): Promise<void> {
    const { kind, option, body } = step;
    const worker = this.#worker;
    switch (kind) {
      case 'record':
        return worker.do((_swim, now) => writeRecord(now, this.#workerState, this.#recorded.vni, step));
      case 'message':
        return worker.do((swim, now) => swim.sendUserReliable(now, { ip: IPS.admin, port: 7946 }, body));
      case 'record mutants':
        return this.#performMutants({ ...step, kind: 'record' });
      case 'message mutants':
        return this.#performMutants({ ...step, kind: 'message' });
      case 'meta':
        return worker.do((swim, now) => swim.setMeta(now, body.slice(0, MAX_META_BYTES)));
      case 'wait':
        return this.#wait(option * WAIT_UNIT_MS);
      case 'container': {
        const ips = option === 0 ? [] : [`10.60.0.${option}`];
        return this.#command((daemon) =>
          startContainer(this.#admin, daemon, `box${++this.#containers}`, ips),
        );
      }
      case 'remove':
        worker.crash();
        return this.#command((daemon) => daemon.api(removalApi.remove, { name: 'worker' }));
      case 'restart':
        return this.#restart();
    }
  }

  async #performMutants(step: Step<Kind>): Promise<void> {
    if (++this.#mutantSteps > MUTANT_STEPS_MAX) return;

    const rng = new SeededRng(crc32(step.body));
    for (let count = 0; count < MUTANTS_PER_STEP; count++)
      await this.perform({ ...step, body: mutate(rng, step.body) });
  }

  #wait(ms: number): Promise<void> {
    return this.#world.wait(Math.max(0, Math.min(ms, END_MS - this.#world.scheduler.now)));
  }

  /** The script continues while the command runs, so the worker can respond to the daemon's requests. */
  #command(run: (daemon: Daemon) => Promise<unknown>): void {
    const { daemon, process } = this.#admin;
    const onError = (error: unknown): void => {
      if (!(error instanceof program.OverlaydError)) this.faults.push(error);
    };
    process!.post(() => void run(daemon!).catch(onError));
  }

  /** The daemon must be able to read what it has stored. */
  async #restart(): Promise<void> {
    if (++this.#restarts > RESTARTS_MAX) return;
    this.#admin.kill();
    await start(this.#world, this.#admin);
    this.#worker.join(IPS.admin);
  }
}

/** Calls each route of the admin API that only reads. A route with a parameter gets the network's name. */
async function readListings(daemon: Daemon): Promise<void> {
  for (const { spec } of daemon.features.routes) {
    if (spec.method !== 'GET') continue;
    try {
      JSON.stringify(await daemon.api(spec, undefined, 'red'));
    } catch (error) {
      if (!(error instanceof program.OverlaydError)) throw error;
    }
  }
}

/** The records that a worker may write, but that the recorded one had no reason for. */
function furtherRecords({ workerSigner, records, endedAtMs }: RecordedDaemons): ScriptedRecord[] {
  const vtep = records.find(({ owner, table }) => owner === 'worker' && table === TABLE.vtep)!;
  const keyHex = toHex(workerSigner.publicKey);
  const revocation = signRevocation(
    { action: 'revoke', name: 'worker', keyHex, stamp: endedAtMs },
    'worker',
    workerSigner,
  );
  const [voteKey, vote] = voteRecord({ number: 1, hash: keyHex }, workerSigner, false);
  const report = JSON.stringify({ updates: [['red', { policy: 'deny', encrypted: true }]], isLasting: true });

  return [
    { scope: 0, table: TABLE.publicAddresses, key: vtep.key, value: encodePublicAddresses(['203.0.113.2']) },
    { scope: 0, table: TABLE.revocation, key: revocationKey(revocation), value: revocation.bytes },
    { scope: 0, table: TABLE.checkpointVote, key: voteKey, value: vote },
    { scope: 0, table: TABLE.unshared, key: Uint8Array.of(0), value: encodeText(report) },
  ];
}

/** `rangeOfAdmin` is the record that the administrator announces after the start of a scene. */
function seedsOf(recorded: RecordedDaemons, rangeOfAdmin: StateRecord): Uint8Array[] {
  const own = recorded.records.filter(({ owner }) => owner === 'worker');
  const written = [...own, ...furtherRecords(recorded)];
  const range = own.find(({ table }) => table === TABLE.range)!;
  const { records, messages, hostOfWorker } = rangeSeeds(rangeOfAdmin, range);
  const request = encodeRpc(POLICY_MODE, {
    type: 'request',
    id: 1,
    text: JSON.stringify({ network: 'red' }),
  });
  const opening: SeedStep<Kind>[] = [recordStep(range), ['wait', 20]];
  const mutantsOf = (record: ScriptedRecord): SeedStep<Kind> => [
    'record mutants',
    record.table,
    recordStep(record)[2]!,
  ];

  const scripts: SeedStep<Kind>[][] = [
    [...written.map(recordStep), ['container'], ['restart']],
    [...hostRecords('worker', 2, recorded.vni).map(recordStep), ['wait', 20]],
    recorded.records.filter(({ owner }) => owner === 'admin').map(recordStep),
    [['meta', 0, recorded.workerMeta]],
    [...opening, ['container', hostOfWorker], ['wait', 10], recordStep(records[0]!), ['wait', 20]],
    ...written.map((record) => [...opening, mutantsOf(record)]),
    ...records.map((record) => [...opening, mutantsOf(record)]),
    ...records.map((record): SeedStep<Kind>[] => [
      ...opening,
      recordStep(record),
      ['wait', 20],
      ['remove'],
      ['wait', 60],
    ]),
    ...[...messages, request].map((bytes): SeedStep<Kind>[] => [
      ...opening,
      ['message', 0, bytes],
      ['message mutants', 0, bytes],
    ]),
  ];
  return scripts.map((steps) => FORMAT.write(0, steps));
}

export async function open(): Promise<Target> {
  const recorded = await recordDaemons(program);
  const sample = new Scene(recorded);
  await sample.start();
  const rangeOfAdmin = await sample.rangeOfAdmin();

  return {
    seeds: () => seedsOf(recorded, rangeOfAdmin),
    async run(input) {
      const scene = new Scene(recorded);
      const unwatch = program.taskFailures.watch((error) => scene.faults.push(error));
      try {
        await scene.start();
        for (const step of FORMAT.read(input).steps) await scene.perform(step);
        await scene.check();
      } finally {
        unwatch();
      }
    },
  };
}
