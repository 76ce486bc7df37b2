/** A host that stops without leaving is dead for all members at once, and is never listed as left. */
import { scenario } from './scenario.ts';
import type { SimNode } from './sim-node.ts';

const SEED = { ip: '10.0.0.1', port: 7946 };

scenario('a stop is seen as a death without a suspicion', [1, 2, 3], (test, sim) => {
  const others = sim.addNodes(4, { seeds: [SEED] });
  const stopping = others.pop()!;
  sim.run(10_000);
  stopping.do((swim, now) => swim.leave(now, 'stop'));
  test.ok(sim.runUntil(() => others.every((node) => node.stateOf('n4') === 'dead'), 500));
  stopping.crash();
  sim.run(30_000);
  stopping.start();
  test.ok(sim.runUntil(() => others.every((node) => node.stateOf('n4') === 'alive'), 5_000));
});

scenario(
  'a member that misses the message does not learn of a leave by push/pull',
  [1, 2, 3],
  (test, sim) => {
    const [first, stopping] = sim.addNodes(2, { seeds: [SEED] }) as [SimNode, SimNode];
    sim.run(10_000);
    sim.network.partition([[first.addr.ip], [stopping.addr.ip]]);
    stopping.do((swim, now) => swim.leave(now, 'stop'));
    sim.run(900);
    sim.network.heal();
    first.join(stopping.addr.ip);
    test.ok(sim.runUntil(() => first.stateOf('n2') !== 'alive', 5_000));
    test.not(first.stateOf('n2'), 'left');
  },
);

// With the first seed, random picks alone would miss a member.
scenario('all members see a restarted host without waiting for gossip rounds', [4, 1, 2], (test, sim) => {
  const others = sim.addNodes(12, { seeds: [SEED] });
  const restarting = others.pop()!;
  const allSee = (state: string): boolean => others.every((node) => node.stateOf('n12') === state);
  sim.run(10_000);
  restarting.do((swim, now) => swim.leave(now, 'stop'));
  test.ok(sim.runUntil(() => allSee('dead'), 2_000));
  restarting.crash();
  restarting.start();
  sim.run(50);
  test.ok(allSee('alive'));
});

scenario('a host with one peer has announced its stop within 20 ms', [1], (test, sim) => {
  const [, stopping] = sim.addNodes(2, { seeds: [SEED] }) as [SimNode, SimNode];
  sim.run(10_000);
  stopping.do((swim, now) => swim.leave(now, 'stop'));
  sim.run(20);
  stopping.do((swim) => test.equal(swim.counters().counts.get('dead:out'), 4));
});
