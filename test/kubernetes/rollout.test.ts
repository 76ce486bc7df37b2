/**
 * Rollouts of the chart under the real API server, scheduler and controllers, on Nodes that are full.
 *
 * On an overloaded machine, the scheduler rarely sees a new pod before the removal of the old one, and then
 * evicts the user's pod (Kubernetes issue 102382).
 */
import { join } from 'node:path';
import type { Test } from 'tap';
import { until } from '../../agent/demo/process.ts';
import { rootTest } from '../netns/guard.ts';
import { buildProblem, buildRelease } from '../released/build.ts';
import { PREVIOUS } from '../released/samples.ts';
import { KubernetesCluster, kubernetesProblem } from './cluster.ts';
import { PODS } from './daemon-set.ts';
import { helmProblem } from './helm.ts';
import { STEP_MS } from './node.ts';
import { ScriptedNodes } from './scripted-nodes.ts';
import { isReady } from './workloads.ts';

const SECRET = '/api/v1/namespaces/kube-system/secrets/overlayd';
/** overlayd's pod and one of the user's fill each of these Nodes. */
const FULL_NODES = {
  cpu: { allocatable: { cpu: '2' }, requests: { cpu: '1700m' }, clockOffsetMs: 4_000 },
  memory: { allocatable: { memory: '1Gi' }, requests: { memory: '800Mi' }, clockOffsetMs: -4_000 },
  slots: { allocatable: { pods: '2' }, requests: {}, clockOffsetMs: 0 },
};

const problem = kubernetesProblem() ?? helmProblem() ?? buildProblem(PREVIOUS);
rootTest('rollouts on full Nodes, from the previous release on', problem, rollouts);

async function rollouts(t: Test): Promise<void> {
  const cluster = new KubernetesCluster(t, { proxyMode: 'iptables' });
  await cluster.nodes[0].boot();
  await cluster.startControlPlane();
  const nodes = new ScriptedNodes(cluster);
  t.teardown(() => nodes.stop());
  for (const [name, { allocatable, clockOffsetMs }] of Object.entries(FULL_NODES))
    await nodes.add(name, allocatable, clockOffsetMs);

  const userPods = async (): Promise<string[]> =>
    (await nodes.pods())
      .filter(
        (pod) => pod.metadata.namespace === 'default' && isReady(pod) && !pod.metadata.deletionTimestamp,
      )
      .map(({ metadata }) => metadata.name);
  /** Waits until each Node has one ready pod of overlayd, which has this annotation. */
  const rolledOut = (count: number, round?: string): Promise<unknown> =>
    until(`${count} Nodes have the pod of round ${round}`, STEP_MS, async () => {
      const { items } = await cluster.get<{ items: Awaited<ReturnType<typeof nodes.pods>> }>(PODS);
      return (
        items.length === count &&
        items.every((pod) => isReady(pod) && pod.metadata.annotations?.['round'] === round)
      );
    });

  await cluster.helm(['install', 'overlayd', join(buildRelease(PREVIOUS), '../../../packaging/helm')]);
  await rolledOut(3);
  await cluster.apply(
    ...Object.entries(FULL_NODES).map(([name, { requests }]) => userPod(name, name, requests)),
    {
      apiVersion: 'policy/v1',
      kind: 'PodDisruptionBudget',
      metadata: { name: 'db', namespace: 'default' },
      spec: { minAvailable: 3, selector: { matchLabels: { app: 'db' } } },
    },
  );
  await until("the user's pods run", STEP_MS, async () => (await userPods()).length === 3);
  const running = await userPods();

  await t.test('the upgrade evicts no pod, also with the values of the release', async (t) => {
    await cluster.installChart({ podAnnotations: { round: '1' } }, '--reuse-values');
    await rolledOut(3, '1');
    t.strictSame(await userPods(), running);
  });

  await t.test('a rollout ends while Nodes join, and evicts no pod', async (t) => {
    nodes.startMs = 1_500;
    await cluster.installChart({ podAnnotations: { round: '2' } });
    for (const name of ['new1', 'new2']) await nodes.add(name);
    await rolledOut(5, '2');
    t.strictSame(await userPods(), running);
  });

  await t.test('a pending pod may take the room of the old pod, and then has to leave', async (t) => {
    await cluster.apply(userPod('pending', 'slots', {}, 'web'));
    await cluster.installChart({ podAnnotations: { round: '3' } });
    await rolledOut(5, '3');
    t.strictSame(await userPods(), running);
  });

  await t.test("Helm's output names a value that has no effect", (t) => checkNotes(t, cluster));

  await t.test('with maxSurge, a rollout ends too, and evicts pods as the manual says', async (t) => {
    const updateStrategy = { rollingUpdate: { maxSurge: 1, maxUnavailable: 0 } };
    await cluster.installChart({ podAnnotations: { round: '4' }, updateStrategy });
    await nodes.add('new3');
    await rolledOut(6, '4');
    t.strictSame(
      (await userPods()).filter((name) => running.includes(name)),
      [],
    );
  });
}

function userPod(name: string, node: string, requests: object, app = 'db'): object {
  return {
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: { name, namespace: 'default', labels: { app } },
    spec: {
      nodeSelector: { 'kubernetes.io/hostname': node },
      containers: [{ name: 'main', image: 'localhost/none', resources: { requests } }],
    },
  };
}

async function checkNotes(t: Test, cluster: KubernetesCluster): Promise<void> {
  const notesOf = (values: object): Promise<string> => cluster.installChart(values, '--dry-run=server');
  t.match(await notesOf({ encrypted: true }), /^The values encrypted and podSubnet have no effect on/m);
  const network = JSON.stringify({ encrypted: false, subnets: ['10.244.0.0/16', 'fd00:244::/56'] });
  await cluster.send('PATCH', SECRET, { data: { network: btoa(network) } });
  const changed = await notesOf({ encrypted: true, podSubnet: '10.32.0.0/12' });
  t.match(changed, 'WARNING: encrypted=true has no effect. The existing pod network is NOT encrypted.');
  t.match(changed, 'overlayd networks update pods --encrypted');
  t.match(
    changed,
    'WARNING: podSubnet=10.32.0.0/12 has no effect. The existing pod network has 10.244.0.0/16,',
  );
  t.notMatch(await notesOf({ podSubnet: 'FD00:244::/56,10.244.0.0/16' }), /no effect/);
}
