/** Ephemeral hosts and the keeper of the Nodes beside hosts of release 0.3.0. */
import type { Test } from 'tap';
import { clusterApi } from '../../agent/cluster/enrolment/api.ts';
import { until } from '../../agent/demo/process.ts';
import { testbedProblem } from '../../agent/demo/testbed.ts';
import { WAIT_MS, apiOf } from '../netns/closed-hosts.ts';
import { EphemeralGroup } from '../netns/ephemeral-group.ts';
import { rootTest } from '../netns/guard.ts';
import { KubernetesNodes } from '../netns/kubernetes-nodes.ts';
import { invite } from '../netns/tokens.ts';
import { buildProblem, buildRelease } from '../released/build.ts';

const RELEASE = '762d6c3';

async function ephemeralHosts(t: Test, program: string): Promise<void> {
  const group = await EphemeralGroup.open(t);
  const { permanent } = group;
  const old = await group.start(['--join', (await invite(permanent)).token], { program });
  await Promise.all([old.ready(1), permanent.ready(1)]);
  const { id, token, issuers } = await invite(permanent, {
    reusable: true,
    ephemeral: true,
    ttlSeconds: 3_600,
  });
  t.same(issuers, ['h1'], 'the released host is no issuer');

  const vm = await group.start(['--join', token], { program });
  await Promise.all([vm.ready(2), group.hasMembers(['h2', 'h3'], old)]);
  await vm.stop();
  const successor = await group.start(['--join', token, '--node-name', 'h3'], { program });
  await successor.ready(2);
  t.match(permanent.log(), /removed an ephemeral host/, 'a released instance has waited for its name');
  const invitations = await apiOf(old).ask(clusterApi.invitations);
  t.equal(
    invitations.find((each) => each.id === id)?.state,
    'open',
    'the released host leaves the token open',
  );
}

async function nodes(t: Test, program: string): Promise<void> {
  const cluster = await KubernetesNodes.open(t);
  const old = cluster.startProgram(program, cluster.addNode());
  await old.ready();
  const [current, deleted] = [cluster.start(cluster.addNode()), cluster.start(cluster.addNode())];
  await Promise.all([current.ready(2), deleted.ready(2)]);
  for (const daemon of [old, current, deleted])
    await until(
      `${daemon.host.name} elects h2`,
      WAIT_MS,
      async () => (await daemon.status()).kubernetes?.keeper === 'h2',
    );
  await deleted.stop();
  cluster.server.delete('nodes', 'h4');
  await until('h2 has removed h4', WAIT_MS, async () => (await current.status()).cluster?.members === 2);
  await old.stop();
  cluster.server.delete('nodes', 'h2');
  await until('h3 has removed h2', WAIT_MS, async () => (await current.status()).cluster?.members === 1);
  t.pass('the cluster always has a keeper');
}

const SCENARIOS = [
  ['hosts of 0.3.0 can be ephemeral, and work beside ephemeral hosts', ephemeralHosts],
  ['Nodes elect their keeper by name while one of 0.3.0 is up', nodes],
] as const;
for (const [title, scenario] of SCENARIOS)
  rootTest(title, testbedProblem()?.message ?? buildProblem(RELEASE), (t) =>
    scenario(t, buildRelease(RELEASE)),
  );
