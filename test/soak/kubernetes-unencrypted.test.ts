/** The steps of the gating cluster without encryption, where the fast path also connects the Nodes. */
import { kubernetesTest } from '../kubernetes/cluster.ts';
import { checkPodNetwork } from '../kubernetes/scenario.ts';

for (const proxyMode of ['iptables', 'nftables'] as const)
  kubernetesTest(
    `an unencrypted pod network, with kube-proxy in ${proxyMode} mode`,
    { proxyMode },
    (t, cluster) => checkPodNetwork(t, cluster, { isEncrypted: false }),
  );
