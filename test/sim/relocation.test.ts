/**
 * Hosts whose address changes while they run: the others follow, also with loss, several at once and back and
 * forth, and nobody takes it for a failure or for a second host of that name.
 */
import type { SwimEvent } from '../../proto/swim/interface.ts';
import { decodeMeta } from '../../proto/swim/meta.ts';
import { relocatedMeta } from '../../proto/swim/relocation.ts';
import { TABLE } from '../../proto/state/interface.ts';
import { encodeVtep, vtepKey } from '../../proto/state/values/vtep.ts';
import { below } from '../../proto/rng.ts';
import { fakeSigner } from '../proto/state/fake-identity.ts';
import { GOOD_LINK } from './network.ts';
import { scenario } from './scenario.ts';
import type { SimNode } from './sim-node.ts';
import type { Simulation } from './simulation.ts';
import { addHost, agree, layerOf, learn } from './state-layer.ts';

const MAC = 0x02_00_00_00_00_01;

/** As the agent does it. */
function readdress(node: SimNode, ip: string): void {
  const meta = decodeMeta(node.swim.self.meta)!;
  const { port } = node.addr;
  const vtep = { ip, port: 4789 };
  node.relocate(ip, relocatedMeta(fakeSigner(node.name), node.name, meta, { ip, port }, vtep));
  node.do((_swim, now) => layerOf(node).state.put(now, 0, TABLE.vtep, vtepKey(node.name), encodeVtep(vtep)));
}

/** All hold all alive at their present addresses. */
function isFollowed(nodes: readonly SimNode[]): boolean {
  return nodes.every(({ swim }) =>
    nodes.every(({ name, addr }) => {
      const held = swim.member(name);
      return held?.state === 'alive' && held.addr.ip === addr.ip;
    }),
  );
}

function cluster(sim: Simulation, count: number): SimNode[] {
  const nodes = Array.from({ length: count }, () => addHost(sim));
  nodes.forEach((node, i) => learn(node, MAC + i, `10.42.0.${i + 2}`));
  sim.run(30_000);
  return nodes;
}

/** Events of these kinds from now on. */
function watch(sim: Simulation, ...types: SwimEvent['type'][]): string[] {
  const seen: string[] = [];
  sim.onEvent = (event) => {
    if (types.includes(event.type)) seen.push(`${event.type} ${'member' in event ? event.member.name : ''}`);
  };
  return seen;
}

scenario('a host at another address is followed at once', [1, 2, 3, 4, 5], (test, sim) => {
  const nodes = cluster(sim, 5);
  const seen = watch(sim, 'dead', 'left', 'conflict');
  sim.network.faults = { ...GOOD_LINK, loss: 0.05 };
  const [first, , moved] = nodes as [SimNode, SimNode, SimNode];
  readdress(moved, '10.0.9.3');
  test.ok(
    sim.runUntil(() => isFollowed(nodes), 5000),
    'all know the new address',
  );
  test.ok(
    sim.runUntil(() => layerOf(first).route(MAC + 2) === '10.0.9.3', 5000),
    'and send there',
  );
  sim.run(60_000);
  test.ok(isFollowed(nodes), 'old news change nothing');
  test.strictSame(seen, []);
});

scenario('addresses that change again and again, with loss', [11, 12, 13, 14, 15, 16], (test, sim) => {
  const nodes = cluster(sim, 8);
  const seen = watch(sim, 'conflict');
  const rng = sim.rng.fork('changes');
  sim.network.faults = { ...GOOD_LINK, loss: 0.1, duplicate: 0.05, reorder: 0.05, jitterMs: 5 };
  for (let i = 0; i < 40; i++) {
    // Few addresses, so that hosts come back to former ones, and take those that others had.
    const ip = `10.0.9.${1 + below(rng, 16)}`;
    if (!nodes.some(({ addr }) => addr.ip === ip)) readdress(nodes[below(rng, nodes.length)]!, ip);
    sim.run(below(rng, 6000));
  }
  test.ok(
    sim.runUntil(() => isFollowed(nodes) && agree(nodes), 30_000),
    'all are known where they are',
  );
  test.strictSame(seen, []);
});

scenario('all hosts change their address at once', [21, 22, 23], (test, sim) => {
  const nodes = cluster(sim, 6);
  sim.network.faults = { ...GOOD_LINK, loss: 0.05 };
  nodes.forEach((node, i) => readdress(node, `10.0.9.${i + 1}`));
  // What the name of the seed stands for by now.
  for (const node of nodes) node.do((swim, now) => swim.setSeeds(now, [{ ip: '10.0.9.1', port: 7946 }]));
  test.ok(
    sim.runUntil(() => isFollowed(nodes), 30_000),
    'the seed brings them together',
  );
});

scenario('members that do not run overlayd follow after a leave', [31, 32, 33], (test, sim) => {
  const hosts = cluster(sim, 3);
  const seeds = [hosts[0]!.addr];
  const nodes = [...hosts, ...[1, 2].map((n) => sim.addNode({ name: `serf${n}`, ip: `10.0.8.${n}`, seeds }))];
  sim.run(30_000);
  sim.network.faults = { ...GOOD_LINK, loss: 0.05 };
  const seen = watch(sim, 'dead');
  readdress(nodes[2]!, '10.0.9.3');
  test.ok(
    sim.runUntil(() => isFollowed(nodes), 20_000),
    'all know the new address',
  );
  test.strictSame(seen, []);
});
