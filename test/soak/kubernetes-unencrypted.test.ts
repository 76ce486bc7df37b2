/** The steps of the gating cluster without encryption, so that the fast path carries traffic between Nodes. */
import { kubernetesTest } from '../kubernetes/cluster.ts';
import { checkPodNetwork } from '../kubernetes/scenario.ts';

for (const proxyMode of ['iptables', 'nftables'] as const)
  kubernetesTest(
    `an unencrypted pod network, with kube-proxy in ${proxyMode} mode`,
    { proxyMode },
    (t, cluster) => checkPodNetwork(t, cluster, { isEncrypted: false }),
  );
