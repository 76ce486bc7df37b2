/**
 * A copy of a host runs under its name and identity, because the original was off when it began. The original
 * comes back, and the copy goes once it sees that (agent/run/clones/copied-state.ts): all follow the
 * original, whatever is lost and cut.
 */
import { below } from '../../proto/rng.ts';
import { GOOD_LINK } from './network.ts';
import { scenario } from './scenario.ts';
import type { SimNode } from './sim-node.ts';
import { addHost, agree, layerOf, learn, leaveByHand } from './state-layer.ts';

const LOSSY = { ...GOOD_LINK, latencyMs: 2, jitterMs: 3, loss: 0.1, duplicate: 0.05, reorder: 0.05 };
const MAC = 0x02_00_00_00_00_01;
const COPY_MAC = 0x02_00_00_00_00_02;
const CHECK_INTERVAL_MS = 5_000;
const seeds = Array.from({ length: 12 }, (_, i) => i + 1);

scenario('a copy under the name of a host makes way for it', seeds, (test, sim) => {
  const others = Array.from({ length: 6 }, () => addHost(sim));
  const original = addHost(sim);
  learn(original, MAC);
  sim.run(10_000);
  sim.network.faults = LOSSY;
  const isServed = (node: SimNode, mac: number): boolean =>
    others.every((other) => layerOf(other).route(mac) === node.addr.ip);
  test.ok(sim.runUntil(() => isServed(original, MAC), 5_000));

  const choices = sim.rng.fork('choices');
  if (below(choices, 2) === 0) leaveByHand(original);
  sim.run(1_000);
  original.crash();
  sim.run(below(sim.rng, 60_000));
  const copy = addHost(sim, { name: original.name });
  learn(copy, COPY_MAC);
  test.ok(
    sim.runUntil(() => isServed(copy, COPY_MAC), 90_000),
    'the copy is taken for the host',
  );

  const isSplit = below(choices, 3) > 0;
  const ips = others.map(({ addr }) => addr.ip);
  if (isSplit)
    sim.network.partition([
      [original.addr.ip, ...ips.slice(0, 3)],
      [copy.addr.ip, ...ips.slice(3)],
    ]);
  original.start();
  learn(original, MAC);
  sim.run(isSplit ? below(sim.rng, 120_000) : 0);
  sim.network.heal();
  const began = sim.now;
  sim.run(below(sim.rng, CHECK_INTERVAL_MS));
  copy.do((swim, now) => swim.leave(now));
  sim.run(1_000);
  copy.crash();
  test.ok(
    sim.runUntil(() => isServed(original, MAC), 60_000),
    'all reach the original',
  );
  test.comment(`after ${Math.round(sim.now - began)} ms`);
  const all = [...others, original];
  test.ok(
    sim.runUntil(() => agree(all), 60_000),
    'and have the same records',
  );
  sim.run(60_000);
  test.ok(isServed(original, MAC), 'it stays');
  test.ok(
    others.every((other) => layerOf(other).route(COPY_MAC) === undefined),
    'nothing is left of the copy',
  );
});
