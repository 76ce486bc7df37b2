/** Encrypted traffic continues when hosts restart at any offset from each other, in virtual time. */
import t from 'tap';
import type { Test } from 'tap';
import { SeededRng } from '../../proto/rng.ts';
import { testSeed } from '../seed.ts';
import { IS_SOAK, withSoak } from '../soak.ts';
import { HandoverHost } from './handover-host.ts';
import { Operator } from './operator.ts';
import { start } from './steps.ts';

t.setTimeout(1_800_000);

const PROBE_MS = 5;
/** At a takeover, the peers switch their sessions within a few one-way delays. */
const SILENCE_MAX_MS = 60;
const START_MS = 2_000;
const SEED = testSeed(1);

class Cluster {
  readonly hosts: HandoverHost[] = [];
  readonly user: Operator;

  private constructor(test: Test) {
    this.user = new Operator(test, 'keyring', SEED);
  }

  static async start(test: Test, size: number): Promise<Cluster> {
    const cluster = new Cluster(test);
    const { user, hosts } = cluster;
    for (const name of 'abcdefgh'.slice(0, size)) {
      const host = user.machine(name);
      host.environment = {
        ...user.environmentOf(hosts[0]?.host),
        OVERLAYD_NETWORK: 'name=blue,vni=7,tap=tap0,encrypted',
      };
      hosts.push(new HandoverHost(host, hosts));
      await start(user.world, host);
    }
    await user.wait(15);
    return cluster;
  }

  /** Restarts the first hosts at these times, and returns the longest silence among `talking`. */
  async silenceOf(offsetsMs: readonly number[], startsMs: readonly number[] = [], talking = this.hosts) {
    const { scheduler } = this.user.world;
    const pairs = talking.flatMap((from) =>
      talking.filter((to) => to !== from).map((to) => ({ from, to, heardMs: scheduler.now })),
    );
    for (const [index, offsetMs] of offsetsMs.entries())
      scheduler.timers.at(scheduler.now + offsetMs, () =>
        this.hosts[index]!.restart(startsMs[index] ?? START_MS),
      );

    let longestMs = 0;
    for (let endMs = scheduler.now + Math.max(...offsetsMs) + 1_000; scheduler.now < endMs;) {
      await scheduler.run(PROBE_MS);
      if (this.hosts.some(({ isRestarting }) => isRestarting)) endMs = Math.max(endMs, scheduler.now + 1_000);
      for (const pair of pairs) {
        if (pair.from.reaches(pair.to)) pair.heardMs = scheduler.now;
        longestMs = Math.max(longestMs, scheduler.now - pair.heardMs);
      }
    }
    return longestMs;
  }
}

function range(firstMs: number, lastMs: number, stepMs: number): number[] {
  return Array.from({ length: Math.floor((lastMs - firstMs) / stepMs) + 1 }, (_, i) => firstMs + i * stepMs);
}

/** Returns a line for each offset of the second host's restart that causes a silence. */
async function sweep(
  cluster: Cluster,
  offsetsMs: readonly number[],
  talking = cluster.hosts,
): Promise<string[]> {
  const silences: string[] = [];
  for (const offsetMs of offsetsMs) {
    const silenceMs = await cluster.silenceOf([0, offsetMs], [], talking);
    if (silenceMs > SILENCE_MAX_MS) silences.push(`${silenceMs} ms at the offset ${offsetMs} ms`);
  }
  return silences;
}

for (const size of withSoak([2], [3, 8]))
  void t.test(`two of ${size} hosts restart at every offset, with the seed ${SEED}`, async (test) => {
    const cluster = await Cluster.start(test, size);
    // The first host takes over less than two seconds after its start.
    const offsetsMs = [...range(0, START_MS, 200), ...range(START_MS, START_MS + 2_000, IS_SOAK ? 5 : 20)];
    test.strictSame(await sweep(cluster, offsetsMs), []);
  });

void t.test(
  `a host restarts while another waits for the session of a third, with the seed ${SEED}`,
  async (test) => {
    const cluster = await Cluster.start(test, 3);
    const [a, b, deaf] = cluster.hosts as [HandoverHost, HandoverHost, HandoverHost];
    deaf.send = () => undefined;
    test.strictSame(await sweep(cluster, range(START_MS, START_MS + 7_500, IS_SOAK ? 100 : 500), [a, b]), []);
  },
);

void t.test(`a host restarts while another waits for a crashed one, with the seed ${SEED}`, async (test) => {
  const cluster = await Cluster.start(test, 3);
  const [a, b, crashing] = cluster.hosts as [HandoverHost, HandoverHost, HandoverHost];
  for (const offsetMs of range(START_MS + 6_000, START_MS + 10_500, IS_SOAK ? 100 : 500)) {
    crashing.crash();
    test.strictSame(await sweep(cluster, [offsetMs], [a, b]), []);
    await start(cluster.user.world, crashing.host);
    await cluster.user.wait(5);
  }
});

void t.test(`five hosts restart at random offsets, with the seed ${SEED}`, async (test) => {
  const cluster = await Cluster.start(test, 5);
  const rng = new SeededRng(SEED);
  for (let round = 0; round < (IS_SOAK ? 200 : 8); round++) {
    let offsetMs = 0;
    const offsetsMs = cluster.hosts.map(() => (offsetMs += Math.round(rng.float() * 3_000)));
    const startsMs = cluster.hosts.map(() => 1_000 + Math.round(rng.float() * 3_000));
    const silenceMs = await cluster.silenceOf(offsetsMs, startsMs);
    test.ok(
      silenceMs <= SILENCE_MAX_MS,
      `${silenceMs} ms at ${offsetsMs.join()}, with starts of ${startsMs.join()} ms`,
    );
  }
});
