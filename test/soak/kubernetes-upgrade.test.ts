/**
 * Helm upgrades a real installation of the previous release under traffic, and then rolls out with each
 * strategy. The output has the pauses of the traffic.
 */
import { join } from 'node:path';
import type { Test } from 'tap';
import { runNow, sleep } from '../../agent/demo/process.ts';
import { KubernetesCluster, kubernetesProblem } from '../kubernetes/cluster.ts';
import { daemonPods } from '../kubernetes/daemon-set.ts';
import { helmProblem } from '../kubernetes/helm.ts';
import { STEP_MS } from '../kubernetes/node.ts';
import { HANDOVER, namesOf, rolledOut } from '../kubernetes/operation-steps.ts';
import { startPods } from '../kubernetes/workloads.ts';
import type { Pod } from '../kubernetes/workloads.ts';
import { rootTest } from '../netns/guard.ts';
import { buildProblem, buildRelease } from '../released/build.ts';
import { PREVIOUS } from '../released/samples.ts';

/** Whether the network is encrypted, and the chart's values for the upgrade. */
const CASES = [
  [false, {}],
  [true, { updateStrategy: HANDOVER }],
] as const;
const REQUEST_PAUSE_MS = 100;

for (const [encrypted, upgradeValues] of CASES) {
  const problem = kubernetesProblem() ?? helmProblem() ?? buildProblem(PREVIOUS);
  rootTest(
    `rollouts of ${encrypted ? 'an encrypted' : 'an unencrypted'} pod network of the previous release`,
    problem,
    async (t) => {
      const packaging = join(buildRelease(PREVIOUS), '../../../packaging');
      const cluster = await new KubernetesCluster(t, { proxyMode: 'iptables' }).start();
      const [earlier, current] = ['release.tar', 'overlayd.tar'].map((name) =>
        join(cluster.testbed.scratch, name),
      );
      runNow([join(packaging, 'image.sh'), earlier!]);
      for (const node of cluster.nodes) await node.importImage(earlier!);
      await cluster.helm(['install', 'overlayd', join(packaging, 'helm'), `--set=encrypted=${encrypted}`]);
      await rolledOut(cluster);
      for (const node of cluster.nodes) await node.importImage(current!);
      const pods = await startPods(cluster, [
        { name: 'client', node: cluster.nodes[0] },
        { name: 'far', node: cluster.nodes[1] },
      ]);

      const rounds = {
        'the upgrade': upgradeValues,
        'the default strategy': {},
        'the handover': { updateStrategy: HANDOVER },
      };
      for (const [round, values] of Object.entries(rounds))
        await t.test(`a connection survives ${round}`, async (t) => {
          const old = namesOf(await daemonPods(cluster));
          await underTraffic(t, pods, async () => {
            await cluster.installChart({ encrypted, podAnnotations: { round }, ...values });
            await rolledOut(cluster);
          });
          t.strictSame(
            namesOf(await daemonPods(cluster)).filter((name) => old.includes(name)),
            [],
            'all pods are new',
          );
        });
      t.match(
        await cluster.installChart({ encrypted: !encrypted }, '--dry-run=server'),
        /WARNING: encrypted=\w+ has no effect/,
      );
    },
  );
}

/** One TCP connection carries requests during the rollout. A new UDP flow always needs both daemons. */
async function underTraffic(
  t: Test,
  [client, far]: readonly [Pod, Pod],
  rollOut: () => Promise<void>,
): Promise<void> {
  const request = { to: far.ip, port: 80, timeoutMs: STEP_MS };
  const ports = new Set<number>();
  const overConnection = async (): Promise<void> =>
    void ports.add((await client.order('download', { ...request, mebibytes: 0 })).sourcePort);
  const state = { isDone: false };
  const longestMs = async (exchange: () => Promise<unknown>): Promise<number> => {
    let longest = 0;
    for (; !state.isDone; await sleep(REQUEST_PAUSE_MS)) {
      const startMs = performance.now();
      await exchange();
      longest = Math.max(longest, performance.now() - startMs);
    }
    return Math.round(longest);
  };
  await overConnection();
  const [connection, flow] = await Promise.all([
    longestMs(overConnection),
    longestMs(() => client.ask({ ...request, protocol: 'UDP' })),
    sleep(5_000)
      .then(rollOut)
      .finally(() => (state.isDone = true)),
  ]);
  await overConnection();
  t.equal(ports.size, 1, 'every request has used the same connection');
  t.comment(`The longest pause was ${connection} ms for the connection, and ${flow} ms for a new flow.`);
}
