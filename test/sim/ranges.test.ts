/**
 * Pools with leases under random faults (lease-faults.ts). No address ever has two owners, and every host
 * gets an address again when the faults have ended (lease-recovery.ts). OVERLAYD_SEED=N traces one history.
 */
import t from 'tap';
import { testSeeds } from '../seed.ts';
import { IS_SOAK } from '../soak.ts';
import { clusterOf, drawHistory, playFaults } from './lease-faults.ts';
import type { History } from './lease-faults.ts';
import { endFaults, lostAddresses, recover } from './lease-recovery.ts';
import type { Recovery } from './lease-recovery.ts';

t.setTimeout(1_800_000);
const RUNS = Number(process.env['OVERLAYD_RANGE_RUNS'] ?? (IS_SOAK ? 10_000 : 300));
const SEEDS = testSeeds([...Array(RUNS).keys()]);
const IS_TRACED = SEEDS.length === 1;

interface Outcome {
  readonly recovery: Recovery;
  /** No disk was lost, no operator stepped in, and the records had room. */
  readonly isMild: boolean;
  readonly events: ReadonlyMap<string, number>;
}

/** Throws if an address has two owners, or a host stays without addresses. */
function play(history: History, isTraced = false): Outcome {
  const cluster = clusterOf(history);
  if (isTraced) {
    cluster.log = [];
    process.on('exit', () => process.stderr.write(`${cluster.log?.join('\n')}\n`));
  }

  try {
    const wasReclaimed = playFaults(cluster, history);
    const events = new Map(cluster.events);
    const hadDiskLoss = cluster.hosts.some((host) => host.hadDiskLoss);
    const isMild = !wasReclaimed && !hadDiskLoss && history.isCramped !== true;

    endFaults(cluster);
    const [lost, state] = [lostAddresses(cluster), cluster.describe()];
    const recovery = recover(cluster);
    if (isMild && recovery === 'nothing' && lost > 0)
      throw new Error(`${lost} addresses have no owner, or several\n${state}`);
    return { recovery, isMild, events };
  } catch (cause) {
    throw new Error(`${JSON.stringify(history)}: ${(cause as Error).message}`, { cause });
  }
}

void t.test('no address has two owners, and every host gets an address again', async (test) => {
  const outcomes = SEEDS.map((seed) => play(drawHistory(seed), IS_TRACED));
  if (IS_TRACED) return void test.pass(`the recovery needed ${outcomes[0]!.recovery}`);

  for (const event of ['took-over', 'restored', 'lost', 'resumed'])
    test.ok(outcomes.filter(({ events }) => events.has(event)).length > RUNS / 100, event);

  const count = (among: readonly Outcome[], ...needed: Recovery[]): number =>
    among.filter(({ recovery }) => needed.includes(recovery)).length;
  const mild = outcomes.filter(({ isMild }) => isMild);
  const [reclaims, recreations] = [count(outcomes, 'reclaim'), count(outcomes, 'recreation')];
  const mildStalls = count(mild, 'reclaim', 'recreation');
  // Each bound is at least twice the measured share.
  test.ok(reclaims > 0 && reclaims <= RUNS * 0.12, `${reclaims} of ${RUNS} histories need "reclaim"`);
  test.ok(recreations > 0 && recreations <= RUNS * 0.06, `${recreations} need a new network`);
  test.ok(mildStalls <= mild.length * 0.01, `${mildStalls} of the ${mild.length} mild ones need an operator`);
});

const CASES: readonly (readonly [title: string, needed: Recovery, ...histories: History[]])[] = [
  [
    'the successor takes over a root that has taken it over without a commit',
    'nothing',
    { seed: 38, hosts: 4 },
    { seed: 82, hosts: 4 },
    { seed: 83, hosts: 5 },
    { seed: 222, hosts: 4, losesDisks: true },
    { seed: 763, hosts: 5 },
    { seed: 900_853, hosts: 3 },
  ],
  [
    'the new root keeps the replica of a host that the old root has taken over without a commit',
    'nothing',
    { seed: 482, hosts: 4 },
    { seed: 670, hosts: 4 },
  ],
  ['a new observer trusts the promise of the former one', 'nothing', drawHistory(930), drawHistory(1_058)],
  ['the successor has missed the choice of the observer', 'nothing', { seed: 900_589, hosts: 3 }],
  ['one of two hosts that back each other up loses its disk', 'reclaim', { seed: 7, hosts: 5 }],
  ['a host with an outdated copy must not reclaim the root', 'recreation', drawHistory(1_351)],
  ['the observer has promised, and the successor loses its disk', 'recreation', drawHistory(601)],
  ['a root with a valid lease has lost its only backup host', 'recreation', drawHistory(715)],
];

for (const [title, needed, ...histories] of CASES)
  void t.test(title, async (test) => {
    for (const history of histories) test.equal(play(history).recovery, needed, `seed ${history.seed}`);
  });
