/** The steps that every variant of the cluster must pass, in the order in which they build on each other. */
import type { Test } from 'tap';
import type { KubernetesCluster } from './cluster.ts';
import type { Settings } from './daemon-set.ts';
import { checkContainerAndPods, joinDockerHost } from './docker-steps.ts';
import { checkInstallation, checkNodeWithoutPods, checkRights } from './installation-steps.ts';
import { checkNetworkPolicies } from './network-policy-steps.ts';
import { checkMasqueradedPods } from './pod-address-steps.ts';
import { checkServiceAliases } from './service-alias-steps.ts';
import {
  checkAffinity,
  checkApiProxy,
  checkBackends,
  checkClusterDns,
  checkEmptyService,
  checkReachability,
  checkSharedHostPort,
} from './service-steps.ts';
import { checkBulkTraffic, checkSourceAddresses, startWorkload } from './traffic-steps.ts';
import { startClusterDns } from './workloads.ts';

export async function checkPodNetwork(
  t: Test,
  cluster: KubernetesCluster,
  settings: Settings,
): Promise<void> {
  await t.test('one apply makes both Nodes ready in one closed cluster', (t) =>
    checkInstallation(t, cluster, settings),
  );
  if (!t.passing()) return;
  await t.test('a Node without pods, and one without curl and Node.js', (t) =>
    checkNodeWithoutPods(t, cluster),
  );

  const [workload, dns] = await Promise.all([
    startWorkload(cluster),
    startClusterDns(cluster, cluster.nodes[1]),
  ]);
  await t.test('the address that a server sees', (t) => checkSourceAddresses(t, cluster, workload));
  await t.test('pods and Nodes reach pods', (t) => checkReachability(t, cluster, workload));
  await t.test('a ClusterIP follows its backends', (t) => checkBackends(t, cluster, workload));
  await t.test('a Service without a backend refuses pods', (t) => checkEmptyService(t, cluster, workload));
  await t.test('session affinity at a ClusterIP and at NodePorts', (t) =>
    checkAffinity(t, cluster, workload),
  );
  await t.test('three pods share one hostPort', (t) => checkSharedHostPort(t, cluster));
  await t.test('the API server proxies to pods and Services', (t) => checkApiProxy(t, cluster));
  await t.test('cluster DNS', (t) => checkClusterDns(t, cluster, workload, dns));
  await t.test('NetworkPolicy', (t) => checkNetworkPolicies(t, cluster));

  await t.test('the doctor reports masqueraded pods', (t) => checkMasqueradedPods(t, cluster, workload));

  const container = await joinDockerHost(cluster);
  await t.test('a Docker container and pods reach each other', (t) =>
    checkContainerAndPods(t, workload, container),
  );
  await t.test('a container reaches the ready pods of a Service', (t) =>
    checkServiceAliases(t, cluster, container),
  );
  await t.test('the rights of the manifest', (t) => checkRights(t, cluster));
  await t.test('bulk traffic via a ClusterIP', (t) => checkBulkTraffic(t, cluster, workload, settings));
}
