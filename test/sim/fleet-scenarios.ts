/** Fleets that replace their hosts for a long time. test/soak/ has the long versions. */
import tap from 'tap';
import type { Test } from 'tap';
import { electKeeper } from '../../agent/overlay/removal/election.ts';
import { below, shuffle } from '../../proto/rng.ts';
import type { SeededRng } from '../../proto/rng.ts';
import { testSeed } from '../seed.ts';
import type { ClosedHost } from './closed-host.ts';
import { DAY_MS, Fleet } from './fleet-history.ts';

tap.setTimeout(1_800_000);

const VMS = 16;
/** At 40 replacements a day. */
const REPLACEMENT_MS = DAY_MS / 40;
const REAL_EVERY = 40;

/** Four permanent hosts, of which one signs all revocations, and 16 VMs. */
class Turnover {
  readonly fleet: Fleet;
  replaced = 0;
  readonly #keeper: ClosedHost;
  readonly #laptop: ClosedHost;
  readonly #servers: ClosedHost[];
  readonly #isRandom: boolean;
  readonly #rng: SeededRng;
  #restore: (() => void) | undefined;
  #vms = 0;

  constructor(seed: number, isRandom: boolean) {
    this.fleet = new Fleet(seed, 'keeper');
    this.#rng = this.fleet.cluster.sim.rng.fork('turnover');
    this.#isRandom = isRandom;
    this.#keeper = this.fleet.real[0]!;
    this.#servers = ['server1', 'server2'].map((name) => this.fleet.join(name, this.#keeper));
    this.#laptop = this.fleet.join('laptop', this.#keeper);
    for (let i = 0; i < VMS; i++) this.#addVm(this.#keeper);
    this.fleet.settle();
  }

  /** Replaces hosts, with a fault after about every 50. */
  runTo(count: number): void {
    while (this.replaced < count) {
      this.#replace(Math.min(count - this.replaced, 20 + below(this.#rng, 40)));
      const faults = [() => this.#partition(), () => this.#restart(), () => this.#restoreDisk()];
      faults[below(this.#rng, faults.length)]!();
      this.#checkRemoved();
    }
  }

  /** The absence begins just before a checkpoint is due, which gives the largest state. */
  runWithAbsentMember(absentFor: number): void {
    const dueAt = this.#keeper.enrolment.checkpoints === 0 ? 512 : 256;
    while (this.#keeper.state.revocations.list().length < dueAt - 8) this.#replace(1 + below(this.#rng, 7));
    this.#laptop.node.crash();
    this.runTo(this.replaced + absentFor);
    this.#laptop.node.start();
    this.fleet.settle();
  }

  #replace(count: number, issuers = [this.#keeper, ...this.#servers]): void {
    const { fleet } = this;
    for (let left = count; left > 0;) {
      const wave = Math.min(left, 1 + below(this.#rng, VMS));
      const vms = [...fleet.members.values()].filter(({ name }) => name.startsWith('vm'));
      if (this.#isRandom) shuffle(this.#rng, vms);
      for (const vm of vms.slice(0, wave)) fleet.remove(vm, this.#keeper);
      for (let i = 0; i < wave; i++) this.#addVm(issuers[below(this.#rng, issuers.length)]!);
      fleet.skip(wave * REPLACEMENT_MS);
      fleet.run(1_500, this.#keeper);
      left -= wave;
      this.replaced += wave;
    }
  }

  #addVm(issuer: ClosedHost): void {
    const name = `vm${String(++this.#vms).padStart(5, '0')}`;
    if (this.#vms % REAL_EVERY === 0) this.fleet.join(name, issuer);
    else this.fleet.model(name, issuer);
  }

  /** The host that is cut off goes on admitting VMs. */
  #partition(): void {
    const { cluster } = this.fleet;
    shuffle(this.#rng, this.#servers);
    const [apart, other] = this.#servers as [ClosedHost, ClosedHost];
    this.fleet.settle();
    cluster.partition(
      [apart],
      this.fleet.running.filter((host) => host !== apart),
    );
    this.#replace(1 + below(this.#rng, 30), [this.#keeper, other, apart]);
    cluster.sim.network.heal();
  }

  #restart(): void {
    const hosts = this.fleet.running;
    if (this.#rng.float() < 0.2) for (const host of hosts) host.restart();
    else hosts[below(this.#rng, hosts.length)]!.restart();
  }

  /** A backup is restored again and again, until it is many checkpoints old. */
  #restoreDisk(): void {
    this.fleet.settle();
    if (!this.#laptop.node.isRunning) return;
    this.#restore?.();
    if (this.#restore === undefined || this.#rng.float() < 0.2) this.#restore = this.#laptop.backUp();
  }

  /** Starts two removed hosts with their disks. They try all members that they know. */
  #checkRemoved(): void {
    const { fleet } = this;
    const zombies = new Set(
      [fleet.removed.at(-1), fleet.removed[below(this.#rng, fleet.removed.length || 1)]].flatMap(
        (host) => host ?? [],
      ),
    );
    for (const { node } of zombies) node.start();
    fleet.settle();
    fleet.run(3_000, this.#keeper);
    for (const { name, keys, node } of zombies) {
      if (this.fleet.running.some((member) => member.keys.some((key) => keys.includes(key))))
        throw new Error(`${name} was removed, but has a gossip key of the members`);
      node.crash();
    }
  }
}

function checkCleanedUp(t: Test, fleet: Fleet, keeper: ClosedHost): void {
  t.ok(fleet.peakShare < 0.8, `at most ${Math.round(100 * fleet.peakShare)} % of a limit were in use`);
  fleet.settle();
  fleet.wait(keeper);
  for (const { name, enrolment, saved } of fleet.real) {
    const { admissions, revocations, invitations } = saved!;
    const counts = [admissions.length, revocations.length, invitations.length];
    t.ok(
      counts.every((count) => count < 512 + fleet.members.size) && revocations.length < 256,
      `after ${enrolment.checkpoints} checkpoints, ${name} has ${counts.join(', ')} admissions, revocations, invitations`,
    );
  }
}

export interface TurnoverOptions {
  readonly order: 'oldest first' | 'at random';
  /** The state during the `first` replacements is the measure for that during all `count`. */
  readonly first: number;
  readonly count: number;
  readonly absentFor: number;
  /** Removals before the test begins, with which a short test reaches checkpoints. */
  readonly earlier?: number;
}

export function testTurnover({ order, first, count, absentFor, earlier = 0 }: TurnoverOptions): void {
  const seed = testSeed();
  void tap.test(`a fleet of 20 replaces ${count} hosts, ${order} (seed ${seed})`, async (t) => {
    const turnover = new Turnover(seed, order === 'at random');
    const { fleet } = turnover;
    fleet.removeMany(fleet.real[0]!, earlier);
    turnover.runTo(first);
    const firstPeak = fleet.peakBytes;
    while (turnover.replaced < count) {
      turnover.runWithAbsentMember(absentFor);
      turnover.runTo(Math.min(count, turnover.replaced + 5 * absentFor));
    }
    t.ok(
      fleet.peakBytes <= 2 * firstPeak,
      `the peak is ${fleet.peakBytes} bytes, and was ${firstPeak} at first`,
    );
    checkCleanedUp(t, fleet, fleet.real[0]!);
  });
}

const nodeName = (i: number): string => `node${String(i).padStart(5, '0')}`;

/** Replaces all Nodes four times, once a day. `earlier` is as in `TurnoverOptions`. */
export function testRollingNodes(nodes: number, earlier = 0): void {
  const seed = testSeed();
  void tap.test(`${nodes} Nodes are replaced four times in name order (seed ${seed})`, async (t) => {
    const fleet = new Fleet(seed, nodeName(0));
    const all = Array.from({ length: 5 * nodes }, (_, i) => ({
      name: nodeName(i),
      keyHex: fleet.keyOf(nodeName(i)),
    }));
    // The keeper while the Node `i` is down. Only the keepers and a few others are real hosts.
    const keepers = all.slice(nodes).map((_, i) => electKeeper(all.slice(i + 1, i + nodes))!);
    const isReal = (i: number): boolean => keepers.includes(nodeName(i)) || i % (nodes / 2) === 1;
    const add = (i: number, issuer: ClosedHost): unknown =>
      isReal(i) ? fleet.join(nodeName(i), issuer) : fleet.model(nodeName(i), issuer);
    let keeper = fleet.real[0]!;
    for (let i = 1; i < nodes; i++) add(i, keeper);
    fleet.removeMany(keeper, earlier);
    let token: string | undefined;
    for (const [i, name] of keepers.entries()) {
      if (name !== keeper.name) fleet.settle();
      keeper = fleet.members.get(name)!.real!;
      fleet.remove(fleet.members.get(nodeName(i))!, keeper);
      // The keeper of Kubernetes replaces the token that the removed Node knows.
      if (token !== undefined) keeper.cancel(token);
      token = keeper.invite({ isReusable: true, ttlMs: 7 * DAY_MS }).id;
      add(i + nodes, keeper);
      fleet.skip(DAY_MS / nodes);
      if (i % 10 === 9) fleet.run(1_500, keeper);
    }
    t.comment(`${new Set(keepers).size} keepers, and a peak of ${fleet.peakBytes} bytes`);
    checkCleanedUp(t, fleet, keeper);
  });
}
