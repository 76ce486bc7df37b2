/** The addresses of pods in a cluster with Nodes of release 0.3.0. */
import tap from 'tap';
import type { Test } from 'tap';
import { until } from '../../agent/demo/process.ts';
import { testbedProblem } from '../../agent/demo/testbed.ts';
import { ipamApi } from '../../agent/overlay/ipam/api.ts';
import { WAIT_MS, apiOf } from '../netns/closed-hosts.ts';
import { rootTest } from '../netns/guard.ts';
import { KubernetesNodes, reaches } from '../netns/kubernetes-nodes.ts';
import { withSoak } from '../soak.ts';
import { buildProblem, buildRelease } from './build.ts';

tap.setTimeout(900_000);

const RELEASE = '762d6c3';
const PODS = { parameters: { name: 'pods' } };

async function olderNodeJoins(t: Test, program: string): Promise<void> {
  const nodes = await KubernetesNodes.open(t);
  const first = await nodes.addPod(nodes.start(nodes.addNode()));
  const old = nodes.startProgram(program, nodes.addNode());
  const kept = await nodes.addPod(old);
  t.equal(first.ip, '10.200.2.1');
  t.match(kept.ip, /^10\.200\.2[45]\d\./, 'the released Node gets a range of the shared part');

  await old.stop();
  const added = await nodes.addPod(nodes.start(old.host));
  t.equal(added.ip, '10.200.3.1', 'after its upgrade, the Node uses its podCIDR');
  await Promise.all([reaches(added.namespace, kept.ip), reaches(first.namespace, kept.ip)]);
}

async function existingNetwork(t: Test, program: string): Promise<void> {
  const nodes = await KubernetesNodes.open(t);
  const old = nodes.startProgram(program, nodes.addNode());
  const first = await nodes.addPod(old);
  const second = await nodes.addPod(nodes.start(nodes.addNode()));
  await old.stop();
  const third = await nodes.addPod(nodes.start(old.host));
  t.same([first.ip, third.ip], ['10.200.0.2', '10.200.0.3'], 'the Node keeps its range');
  await Promise.all([reaches(third.namespace, first.ip), reaches(second.namespace, first.ip)]);
  t.notMatch(Object.keys(nodes.secret()).join(), 'cidr.');
}

async function olderNodeTakesSubnet(t: Test, program: string): Promise<void> {
  const nodes = await KubernetesNodes.open(t);
  const founder = nodes.start(nodes.addNode());
  await founder.ready();
  const old = nodes.startProgram(program, nodes.addNode());
  await until('h3 knows the pool', WAIT_MS, async () => {
    const listing = await apiOf(old)
      .ask(ipamApi.ranges, PODS)
      .catch(() => undefined);
    return listing?.ranges.some(({ host }) => host === 'h2');
  });
  await founder.stop('SIGKILL');
  nodes.server.delete('nodes', 'h2');
  const first = await nodes.addPod(old);
  t.equal(first.ip, '10.200.0.2', 'the released Node has created the pool again, with the whole subnet');
  const added = await nodes.addPod(nodes.start(nodes.addNode(['10.200.0.0/24'])));
  t.notMatch(added.ip, /^10\.200\.0\./, 'the new Node leaves its podCIDR to the owner of that range');
}

const SCENARIOS = withSoak(
  [['a Node of 0.3.0 works on a network with podCIDRs, and uses its own after the upgrade', olderNodeJoins]],
  [
    ['a network of 0.3.0 keeps its ranges and the addresses of its pods', existingNetwork],
    ['a Node of 0.3.0 that takes the whole subnet causes no duplicate address', olderNodeTakesSubnet],
  ],
);
for (const [title, scenario] of SCENARIOS)
  rootTest(title, testbedProblem()?.message ?? buildProblem(RELEASE), (t) =>
    scenario(t, buildRelease(RELEASE)),
  );
