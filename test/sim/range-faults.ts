/**
 * Seeded faults in small clusters: late, lost and outdated records, partitions, crashes between disk
 * and network, lost range files, and admissions and removals that not all hosts know. OVERLAYD_SEED=N repeats
 * one run with a trace.
 */
import t from 'tap';
import { ROLES } from '../../proto/ipam/allocation.ts';
import { parseBlock } from '../../proto/ipam/block.ts';
import { below } from '../../proto/rng.ts';
import { testSeeds } from '../seed.ts';
import type { Fleet } from './fleet.ts';
import type { RangeClusterOptions, RangeHost } from './range-cluster.ts';
import type { RangeFleet } from './range-fleet.ts';

export const STEPS = 60;
export const HOSTS_MAX = 6;
const SUBNET = parseBlock('10.9.0.0/24')!.block;

/** A kind of random history, and the fleet that plays it. */
export interface Scenario<F extends Fleet> {
  readonly fleet: new (seed: number, options: RangeClusterOptions) => F;
  readonly play: (fleet: F) => void;
}

export const pick = <T>(fleet: Fleet, list: readonly T[]): T => list[fleet.dice(list.length)]!;

export function faultOrWork(fleet: Fleet): void {
  const host = pick(fleet, fleet.hosts);
  const roll = fleet.dice(16);
  if (roll === 0) fleet.crash(host, true);
  else if (roll < 4) fleet.start(host);
  else if (roll === 4) fleet.partition(() => fleet.dice(2));
  else if (roll === 5) fleet.partition(() => 0);
  else if (roll === 6) [fleet.loss, fleet.delayMs] = [fleet.dice(2) * 0.3, pick(fleet, [5, 500, 5_000])];
  else if (roll === 7) fleet.crashIn = pick(fleet, [0, 0, 30]);
  else if (roll === 8) for (let i = 0; i < 8; i++) fleet.release(host);
  else if (roll < 12) for (let i = fleet.dice(3); i >= 0; i--) fleet.settle(fleet.dice(6_000));
  else {
    // A specific address makes any host give, also one that has a backup host.
    const owned = pick(fleet, fleet.hosts).disk?.saved.allocation.own.at(-1)?.base;
    for (let i = fleet.dice(16); i >= 0; i--) {
      fleet.take(host, roll < 14 ? undefined : owned);
      fleet.run(fleet.dice(200));
    }
    host.pool?.stopAsking();
  }
  fleet.syncMembers(pick(fleet, fleet.hosts), pick(fleet, fleet.hosts));
  fleet.sync(pick(fleet, fleet.hosts), pick(fleet, fleet.hosts));
  fleet.reportAlive(pick(fleet, fleet.hosts));
  fleet.run(fleet.dice(2_000));
}

function changeMembers(fleet: RangeFleet, roles: readonly (typeof ROLES)[number][], name: string): void {
  const [by, host] = [pick(fleet, fleet.members), pick(fleet, fleet.members)];
  if (by.pool === undefined) return;
  const removed = fleet.hosts.find((each) => !fleet.members.includes(each));
  if (removed !== undefined && fleet.dice(3) === 0) fleet.discard(removed);
  else if (fleet.hosts.length < HOSTS_MAX && fleet.dice(3) > 0) fleet.admit(name, pick(fleet, roles), by);
  else if (host !== by && fleet.members.length > 2) fleet.remove(host, by);
}

export function loseFile(fleet: Fleet, host: RangeHost): void {
  fleet.crash(host, true);
  fleet.note(`${host.name} loses its file`);
  const hasLineage = fleet.members.some((each) => each !== host && each.disk?.saved.lineage !== undefined);
  if (!hasLineage) return;
  host.disk = undefined;
  host.inUse.clear();
}

/** All faults end. Then every address has one owner, and every member gets an address. */
function expectRecovery(fleet: Fleet): void {
  Object.assign(fleet, { loss: 0, delayMs: 5, crashIn: 0, isStale: false });
  fleet.partition(() => 0);
  for (const host of fleet.hosts.filter((each) => !fleet.members.includes(each))) fleet.discard(host);
  fleet.agree();
  for (const host of fleet.hosts) fleet.start(host);
  for (let round = 0; round < 12; round++) fleet.settle(15_000);
  if (fleet.hosts.every(({ disk }) => disk?.saved.lineage === undefined)) return;
  fleet.checkDisks();
  if (fleet.unowned > 0n) throw new Error(`${fleet.unowned} addresses have no owner\n${fleet.describe()}`);
  for (const host of fleet.hosts) while (host.inUse.size > 0) fleet.release(host);
  for (const host of fleet.hosts)
    if (!fleet.startContainers(host, 1)) throw new Error(`${host.name} gets no address\n${fleet.describe()}`);
}

/** Throws if an address has two owners, or the fleet does not recover. Returns the counts of its events. */
export function playHistory<F extends Fleet>(
  seed: number,
  { fleet: FleetClass, play }: Scenario<F>,
  isTraced = false,
): ReadonlyMap<string, number> {
  const fleet = new FleetClass(seed, { subnet: SUBNET });
  if (isTraced) {
    fleet.log = [];
    process.on('exit', () => process.stderr.write(`${fleet.log?.join('\n')}\n`));
  }

  try {
    play(fleet);
    expectRecovery(fleet);
    if (fleet.events.has('yielded') && !fleet.events.has('misled'))
      throw new Error('a member gave up a block that another one owned');
  } catch (cause) {
    throw new Error(`seed ${seed}: ${(cause as Error).message}`, { cause });
  }
  return fleet.events;
}

export function seeded<F extends Fleet>(
  title: string,
  usualRuns: number,
  events: readonly string[],
  scenario: Scenario<F>,
): void {
  const runs = Number(process.env['OVERLAYD_RANGE_RUNS'] ?? usualRuns);
  const seeds = testSeeds([...Array(runs).keys()]);
  const isTraced = seeds.length === 1;
  void t.test(title, async (test) => {
    const seen = new Map<string, number>();
    for (const seed of seeds)
      for (const [event, count] of playHistory(seed, scenario, isTraced))
        seen.set(event, (seen.get(event) ?? 0) + count);
    test.pass(`${seeds.length} histories: ${JSON.stringify([...seen])}`);
    for (const event of isTraced ? [] : events) test.ok(seen.get(event)! > runs / 20, event);
  });
}

/** Repeats the histories that have shown a fault, each under the rule that it needs. */
export function recorded<F extends Fleet>(
  scenario: Scenario<F>,
  rules: readonly (readonly [rule: string, ...seeds: number[]])[],
): void {
  for (const [rule, ...seeds] of rules)
    void t.test(rule, async (test) => {
      for (const seed of seeds) test.doesNotThrow(() => playHistory(seed, scenario), `seed ${seed}`);
    });
}

/** Hosts join and are removed, and some lose their range files. */
export function comeAndGo(fleet: RangeFleet): void {
  const rng = fleet.rng.fork('history');
  const roles = [ROLES, ['node'] as const, ['permanent', 'ephemeral', 'ephemeral'] as const][below(rng, 3)]!;
  const losesFiles = below(rng, 4) === 0;
  const founder = fleet.admit('h0', roles[0]);
  for (const name of ['h1', 'h2']) fleet.admit(name, pick(fleet, roles), founder);
  fleet.settle();
  fleet.isStale = true;
  for (let step = 0; step < STEPS; step++) {
    faultOrWork(fleet);
    if (fleet.dice(4) === 0) changeMembers(fleet, roles, `n${step}`);
    if (losesFiles && fleet.dice(20) === 0) loseFile(fleet, pick(fleet, fleet.hosts));
    fleet.checkDisks();
  }
}
