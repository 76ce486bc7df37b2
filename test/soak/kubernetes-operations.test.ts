/** The slow operations of a real cluster, each of which must need no manual step. */
import { kubernetesTest } from '../kubernetes/cluster.ts';
import { MANIFEST, nodeIsReady } from '../kubernetes/daemon-set.ts';
import { joinDockerHost } from '../kubernetes/docker-steps.ts';
import {
  checkApiServerDown,
  checkBrokenReplacement,
  checkBrokenRollouts,
  checkDeletedNode,
  checkProbesAfterKill,
  checkReimagedFounder,
  checkRollout,
  startProbedPods,
  useHandover,
} from '../kubernetes/operation-steps.ts';
import { startWorkload } from '../kubernetes/traffic-steps.ts';

kubernetesTest('operating the pod network', { proxyMode: 'iptables' }, async (t, cluster) => {
  // The founder is re-imaged later, so it must not be the Node with the control plane.
  const [controlPlane, founder] = cluster.nodes;
  await controlPlane.stop('kubelet');
  await cluster.kubectl('delete', 'node', controlPlane.name);
  await cluster.kubectl('apply', '-f', MANIFEST);
  await nodeIsReady(cluster, founder);
  controlPlane.startKubelet();
  await nodeIsReady(cluster, controlPlane);
  const workload = await startWorkload(cluster);
  await startProbedPods(cluster);

  await t.test('a rollout fails no probe', (t) => checkRollout(t, cluster, workload));
  await t.test('a broken rollout stops, and can be undone', (t) =>
    checkBrokenReplacement(t, cluster, workload),
  );
  await useHandover(cluster);
  await t.test('a handover fails no probe', (t) => checkRollout(t, cluster, workload));
  await t.test('after a broken handover, the old daemon resumes', (t) =>
    checkBrokenRollouts(t, cluster, workload),
  );
  await t.test('probes succeed for 20 s after kill -9', (t) => checkProbesAfterKill(t, cluster));
  await joinDockerHost(cluster);
  await t.test('daemons restart while the API server is down', (t) =>
    checkApiServerDown(t, cluster, workload),
  );
  await t.test('the founder is re-imaged', (t) => checkReimagedFounder(t, cluster, workload));
  await t.test('a Node is deleted', (t) => checkDeletedNode(t, cluster));
});
