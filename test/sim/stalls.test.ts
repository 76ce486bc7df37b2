/** Stalls that are over do not slow down the failure detector of a large cluster. */
import t from 'tap';
import { testSeed } from '../seed.ts';
import { MemberImage } from './member-image.ts';
import type { SimNode } from './sim-node.ts';
import { Simulation } from './simulation.ts';

const HOSTS = 40;
const SEEDS = [0, 1, 2, 3, 4].map((offset) => testSeed() + offset);

/** All hosts stall, and one crashes ten seconds later. Returns the time until all others have noticed. */
function detectionMs(seed: number, stallMs: number, periodMs?: number): number {
  const sim = new Simulation(seed);
  const meta = new Uint8Array(1);
  const members = Array.from({ length: HOSTS }, (_, i) => ({
    name: `n${i + 1}`,
    addr: sim.addressOf(i + 1),
    meta,
  }));
  const nodes = sim.addNodes(HOSTS, { image: new MemberImage(members), keepEvents: false, meta });
  const [victim, ...others] = nodes as [SimNode, ...SimNode[]];

  const stall = (node: SimNode): void => {
    node.pause();
    sim.after(stallMs, () => node.resume());
    if (periodMs !== undefined) sim.after(periodMs * (0.5 + sim.rng.float()), () => stall(node));
  };
  sim.run(5_000);
  for (const node of nodes) stall(node);
  sim.run(stallMs + 10_000 + 6 * (periodMs ?? 0));

  victim.crash();
  const crashMs = sim.now;
  sim.runUntil(() => others.every((node) => !node.alive().includes(victim.name)), 120_000, 100);
  return Math.round(sim.now - crashMs);
}

for (const { title, stallMs, periodMs, limitMs = 10_000 } of [
  { title: 'one short stall', stallMs: 1_300 },
  // The lag has not faded yet when the host crashes.
  { title: 'one stall of 15 s', stallMs: 15_000, limitMs: 12_000 },
  { title: 'one stall of a minute', stallMs: 60_000 },
  // These stalls continue, and each one postpones the suspicion.
  { title: 'a short stall about every ten seconds', stallMs: 500, periodMs: 10_000, limitMs: 12_000 },
])
  void t.test(`hosts notice a crash in the usual time after ${title}`, async (test) => {
    const times = SEEDS.map((seed) => detectionMs(seed, stallMs, periodMs));
    const medianMs = times.toSorted((a, b) => a - b)[2]!;
    test.ok(medianMs <= limitMs, `seeds ${SEEDS.join()}: ${times.join()} ms`);
  });
