import { tunnelCryptoReady } from '../../agent/platform/crypto/tunnel-crypto.ts';
import { agree, pskOf } from '../proto/tunnel/host.ts';
import { below } from '../../proto/rng.ts';
import { GOOD_LINK } from './network.ts';
import type { LinkFaults } from './network.ts';
import { scenario } from './scenario.ts';
import { Simulation } from './simulation.ts';
import { TunnelNet } from './tunnel-net.ts';
import type { TunnelNode } from './tunnel-net.ts';
import { TYPE } from '../../proto/tunnel/messages.ts';

/**
 * Tunnels under loss, duplication, reordering, restarts, wrong clocks and changing keys: all converge,
 * nothing is lost to it.
 */
await tunnelCryptoReady;

const BAD_LINK: LinkFaults = {
  ...GOOD_LINK,
  latencyMs: 10,
  jitterMs: 25,
  loss: 0.05,
  duplicate: 0.03,
  reorder: 0.05,
};
const TEN_MINUTES_MS = 600_000;
const DAY_MS = 86_400_000;

scenario(
  '100 rotations with 5 % loss and clocks apart: no datagram is lost to them',
  [1, 2, 3],
  (test, sim) => {
    const net = new TunnelNet(sim, { count: 2, timing: { rekeyIntervalMs: 2_000 }, psks: [pskOf(1)] });
    const [a, b] = pairOf(net);
    a.skewMs = TEN_MINUTES_MS;
    b.skewMs = -TEN_MINUTES_MS;
    sim.network.faults = BAD_LINK;
    for (const node of net.nodes) node.start();
    test.ok(
      sim.runUntil(() => net.allAgree(), 10_000),
      'they found together',
    );
    net.talk(10);
    const rekeys = (): number => Math.min(...net.nodes.map(({ host }) => host!.count('session:rekey')));
    test.ok(
      sim.runUntil(() => rekeys() >= 100, 400_000, 500),
      'a hundred of them',
    );
    for (const { host, name } of net.nodes) {
      const { sent, unsent, received, refused } = host!.data;
      test.comment(`${name}: ${JSON.stringify(host!.data)}, ${host!.count('session:rekey')} rekeys`);
      test.equal(unsent, 0, 'there always is a session to send on');
      test.equal(refused, 0, 'all that came in was opened');
      test.ok(received > sent * 0.9);
      test.ok(host!.installed.size <= 8, 'old sessions go');
    }
    test.equal(net.nodes[0]!.host!.count('drop:transmit-queue'), 0);
  },
);

scenario('both begin at once: one session, soon', range(1, 25), (test, sim) => {
  const net = new TunnelNet(sim, { count: 2, psks: [pskOf(1)] });
  sim.network.faults = below(sim.rng.fork('link'), 2) === 0 ? BAD_LINK : { ...GOOD_LINK, latencyMs: 30 };
  for (const node of net.nodes) node.start();
  test.ok(sim.runUntil(() => net.allAgree(), 10_000));
  sim.run(20_000);
  test.ok(net.allAgree(), 'and it stays');
  const handshakes = net.nodes.map(({ host }) => host!.installed.size);
  test.same(handshakes, [1, 1], 'nothing else is left');
});

// The early host wins the tie in one of the two orders.
for (const index of [0, 1])
  scenario(`host ${index} starts late and misses an initiation, but waits for no retry`, [1], (test, sim) => {
    const net = new TunnelNet(sim, { count: 2, psks: [pskOf(1)] });
    const [early, late] = [net.nodes[1 - index], net.nodes[index]];
    early!.start();
    sim.run(50);
    late!.start();
    sim.run(100);
    test.ok(net.allAgree());
  });

scenario('a restart, with a clock that is ten minutes back', range(1, 8), (test, sim) => {
  const net = new TunnelNet(sim, { count: 2, psks: [pskOf(1)] });
  const [a, b] = pairOf(net);
  sim.network.faults = BAD_LINK;
  for (const node of net.nodes) node.start();
  test.ok(sim.runUntil(() => net.allAgree(), 10_000));
  let stale = 0;
  for (const node of [a, a, b, b]) {
    stale += net.nodes.reduce((sum, { host }) => sum + host!.count('drop:stale-timestamp'), 0);
    node.crash();
    sim.run(below(net.rng, 5_000));
    node.skewMs -= TEN_MINUTES_MS;
    node.start();
    test.ok(
      sim.runUntil(() => net.allAgree(), 20_000),
      `${node.name} is back`,
    );
    sim.run(below(net.rng, 10_000));
  }
  test.ok(stale > 0, 'the clocks did matter');
});

scenario(
  'a copied host beside the original: neither takes the sessions of the other',
  range(1, 9),
  (test, sim) => {
    const net = new TunnelNet(sim, { count: 4, timing: { rekeyIntervalMs: 5_000 }, psks: [pskOf(1)] });
    const [original, copy, ...others] = net.nodes as [TunnelNode, TunnelNode, ...TunnelNode[]];
    copy.identity = original.identity;
    sim.network.faults = BAD_LINK;
    // In half of the runs the copy comes first, while the original is off.
    const [first, second] = below(sim.rng.fork('order'), 2) === 0 ? [original, copy] : [copy, original];
    for (const node of [first, ...others]) node.start();
    const isServed = (node: TunnelNode): boolean => others.every(({ host }) => agree(host!, node.host!));
    test.ok(sim.runUntil(() => isServed(first), 10_000));
    const talk = (): void => {
      for (const other of others) other.send(first, 'hello');
      sim.after(50, talk);
    };
    talk();
    for (let run = 0; run < 3; run++) {
      second.start();
      test.ok(
        sim.runUntil(() => isServed(second), 10_000),
        `run ${run} of the second one is served`,
      );
      sim.run(below(net.rng, 10_000));
      second.crash();
      sim.run(below(net.rng, 3_000));
    }
    const unsent = others.reduce((sum, { host }) => sum + host!.data.unsent, 0);
    test.equal(unsent, 0, 'the first one had a session all the time');
    second.start();
    const ips = net.nodes.map(({ addr }) => addr.ip);
    for (const { addr } of net.nodes) {
      sim.network.partition([[addr.ip], ips.filter((ip) => ip !== addr.ip)]);
      sim.run(below(net.rng, 30_000));
      sim.network.heal();
      test.ok(
        sim.runUntil(() => isServed(first) && isServed(second), 30_000),
        `${addr.ip} is back after a split`,
      );
    }
    for (const node of [...others, first]) {
      node.crash();
      sim.run(below(net.rng, 3_000));
      node.start();
      test.ok(
        sim.runUntil(() => isServed(first) && isServed(second), 20_000),
        `${node.name} is back`,
      );
    }
  },
);

scenario('another cluster key, host by host: the tunnels stand all the time', range(1, 4), (test, sim) => {
  const [old, fresh] = [pskOf(1), pskOf(2)];
  const net = new TunnelNet(sim, { count: 3, timing: { rekeyIntervalMs: 5_000 }, psks: [old] });
  sim.network.faults = BAD_LINK;
  for (const node of net.nodes) node.start();
  test.ok(sim.runUntil(() => net.allAgree(), 10_000));
  net.talk(50);
  // Not the careful order: the first hosts prefer a key that the others do not have yet.
  for (const psks of [[fresh, old], [fresh]]) {
    for (const node of net.nodes) {
      net.ownPsks.set(node, psks);
      node.setPsks();
      sim.run(12_000);
    }
  }
  sim.run(20_000);
  test.ok(net.allAgree());
  for (const { host } of net.nodes) {
    test.equal(host!.data.unsent, 0);
    test.equal(host!.data.refused, 0);
    test.ok(host!.count('session:rekey') > 8);
    test.same(
      host!.tunnels.sessions(sim.now).map(({ lastError }) => lastError),
      [undefined, undefined],
    );
  }
});

scenario('no key in common is told on both sides, and mended by one', [1, 2], (test, sim) => {
  const net = new TunnelNet(sim, { count: 2, psks: [pskOf(1)] });
  const [a, b] = pairOf(net);
  net.ownPsks.set(b, [pskOf(2), pskOf(3)]);
  for (const node of net.nodes) node.start();
  sim.run(60_000);
  for (const { host } of net.nodes) {
    const [status] = host!.tunnels.sessions(sim.now);
    test.equal(status!.state, 'handshake');
    test.equal(status!.lastError, 'no common cluster key');
  }
  net.ownPsks.set(b, []);
  b.setPsks();
  test.equal(b.host!.tunnels.sessions(sim.now)[0]!.state, 'idle');
  sim.run(1_000);
  test.equal(b.host!.tunnels.sessions(sim.now)[0]!.lastError, 'no cluster key');
  net.ownPsks.set(a, [pskOf(4), pskOf(5), pskOf(6), pskOf(3)]);
  net.ownPsks.set(b, [pskOf(7), pskOf(8), pskOf(9), pskOf(3)]);
  a.setPsks();
  b.setPsks();
  test.ok(
    sim.runUntil(() => net.allAgree(), 30_000),
    'the last of each is the same',
  );
  test.equal(a.host!.tunnels.sessions(sim.now)[0]!.lastError, undefined);
});

scenario('a host moves: its sessions move with it once its record says so', [1, 2, 3], (test, sim) => {
  const net = new TunnelNet(sim, { count: 2, timing: { rekeyIntervalMs: 60_000 }, psks: [pskOf(1)] });
  const [a, b] = pairOf(net);
  for (const node of net.nodes) node.start();
  test.ok(sim.runUntil(() => net.allAgree(), 10_000));
  b.move('10.0.9.9');
  sim.run(30_000);
  test.ok(a.host!.count('drop:unknown-source') > 0, 'what comes from elsewhere is not taken');
  a.learnAddress(b);
  test.ok(sim.runUntil(() => net.allAgree(), 35_000));
  const before = b.host!.data.received;
  a.send(b, 'still there');
  sim.run(1_000);
  test.equal(b.host!.data.received, before + 1);
});

scenario(
  'three hosts, crashes, cuts, wrong clocks: all pairs come together again',
  range(1, 6),
  (test, sim) => {
    const net = new TunnelNet(sim, {
      count: 3,
      timing: { rekeyIntervalMs: 8_000 },
      psks: [pskOf(1), pskOf(2)],
    });
    sim.network.faults = { ...BAD_LINK, loss: 0.15 };
    for (const node of net.nodes) node.start();
    net.talk(200);
    for (let round = 0; round < 12; round++) {
      const node = net.nodes[below(net.rng, 3)]!;
      const other = net.nodes[below(net.rng, 3)]!;
      const what = below(net.rng, 4);
      if (what === 0) {
        node.crash();
        node.skewMs = (net.rng.float() - 0.5) * 2 * TEN_MINUTES_MS;
        sim.run(below(net.rng, 20_000));
        node.start();
      } else if (what === 1) sim.network.cut(node.addr.ip, other.addr.ip);
      else if (what === 2) sim.network.partition([[node.addr.ip], [other.addr.ip]]);
      else sim.network.heal();
      sim.run(below(net.rng, 15_000));
    }
    sim.network.heal();
    sim.network.faults = BAD_LINK;
    test.ok(
      sim.runUntil(() => net.allAgree(), 90_000),
      'in the time of a slow attempt',
    );
    sim.run(15_000);
    for (const { host } of net.nodes)
      test.same(
        host!.tunnels.sessions(sim.now).map(({ state }) => state),
        ['established', 'established'],
      );
  },
);

scenario('everything of a day, sent again: nothing moves', [1], (test, sim) => {
  const net = new TunnelNet(sim, { count: 2, timing: { rekeyIntervalMs: 4 * 3_600_000 }, psks: [pskOf(1)] });
  const recorded: { readonly from: string; readonly to: string; readonly bytes: Uint8Array }[] = [];
  net.onTransmit = ({ addr }, { ip }, bytes) => {
    if (bytes[0] !== TYPE.keepalive || recorded.length < 2_000)
      recorded.push({ from: addr.ip, to: ip, bytes });
  };
  for (const node of net.nodes) node.start();
  sim.run(DAY_MS);
  test.ok(net.allAgree());
  const states = (): unknown =>
    net.nodes.map(({ host, name }) => [
      name,
      [...host!.installed.keys()],
      [...host!.inUse],
      host!.count('dh'),
    ]);
  const before = states();
  const initiations = recorded.filter(({ bytes }) => bytes[0] === TYPE.initiation);
  test.ok(initiations.length >= 6);
  for (const { from, to, bytes } of recorded) {
    const node = net.nodes.find(({ addr }) => addr.ip === to)!;
    node.host!.handle(sim.now, bytes, { ip: from, port: 4789 });
    const answers = node.host!.poll();
    // A stale timestamp may be a host with a clock that is back: the session is asked, with fewer bytes.
    test.ok(
      answers.every((answer) => answer.bytes[0] === TYPE.keepalive && answer.bytes.length < bytes.length),
    );
  }
  test.ok(
    net.nodes.some(({ host }) => host!.count('drop:repeated') + host!.count('drop:stale-timestamp') > 0),
  );
  sim.run(60_000);
  const [[, sessionsA, usedA], [, sessionsB, usedB]] = states() as [unknown[], unknown[]];
  const [[, beforeA, usedBeforeA], [, beforeB, usedBeforeB]] = before as [unknown[], unknown[]];
  test.same([sessionsA, usedA, sessionsB, usedB], [beforeA, usedBeforeA, beforeB, usedBeforeB]);
});

scenario('one seed, one run', [5], (test, sim) => {
  const traceOf = (seed: number): string => {
    const again = new Simulation(seed);
    const net = new TunnelNet(again, { count: 3, timing: { rekeyIntervalMs: 3_000 }, psks: [pskOf(1)] });
    again.network.faults = BAD_LINK;
    net.onTransmit = (node, to, bytes) => again.note(`${node.name} ${to.ip} ${bytes.join(' ')}`);
    for (const node of net.nodes) node.start();
    net.talk(100);
    again.run(20_000);
    return again.traceHash();
  };
  test.equal(traceOf(sim.seed), traceOf(sim.seed));
  test.not(traceOf(sim.seed), traceOf(sim.seed + 1));
});

function range(from: number, to: number): number[] {
  return Array.from({ length: to - from + 1 }, (_, i) => from + i);
}

function pairOf(net: TunnelNet): [TunnelNode, TunnelNode] {
  return [net.nodes[0]!, net.nodes[1]!];
}
