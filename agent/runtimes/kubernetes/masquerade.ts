/**
 * Finds the local pods whose connections to ClusterIPs kube-proxy masquerades. Such a connection arrives
 * without its pod's address, which the rules of NetworkPolicy need.
 *
 * kube-proxy's configuration is out of reach, so this evaluates its rules. In the modes iptables and
 * nftables, the chain of each Service port first marks the packets of clients that do not count as pods.
 */
import { nftTableOf } from '../../overlay/gateway/iptables.ts';
import { evaluateRule } from '../../overlay/gateway/foreign/nft-rule.ts';
import type { NetworkPool } from '../../overlay/ipam/network-pool.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { PROTOCOL_NUMBERS } from '../../platform/base/ip-protocols.ts';
import { listed } from '../../platform/base/findings/limits.ts';
import { setting } from '../../platform/base/setting.ts';
import { HOST_LINK } from '../../platform/config/defaults.ts';
import { nftChains, nftGeneration, nftRules } from '../../platform/io/netfilter/nft-ruleset.ts';
import { RECREATE_POD_NETWORK } from '../../overlay/networks/subnets/route-overlaps.ts';

const MODES = [
  { table: 'nat', service: /^KUBE-SV[CL]-/, mark: 'KUBE-MARK-MASQ' },
  { table: 'kube-proxy', service: /^service-/, mark: 'mark-for-masquerade' },
] as const;
/** All Services have the same condition, but a chain that only NodePorts use lacks the rule. */
const CHAINS_MAX = 8;

/** Throws OverlaydError. */
export function masqueradeFindings(pool: NetworkPool): Finding[] {
  const ips = Array.from(pool.pool.space.used, (address) => pool.text(address));
  const masqueraded = ips.length === 0 ? [] : ips.filter(masqueradeTest(pool.family));
  if (masqueraded.length === 0) return [];
  return [
    {
      check: 'kubernetes',
      severity: 'error',
      what: `kube-proxy masquerades the connections from pods of this Node to ClusterIPs, so NetworkPolicy cannot tell which pod has connected: ${listed(masqueraded)}`,
      cure: `Make kube-proxy's clusterCIDR contain ${pool.network.subnet}, and turn masqueradeAll off. Only if you set ${setting('pod-subnet')} to the clusterCIDR instead, the network must be recreated. ${RECREATE_POD_NETWORK}`,
    },
  ];
}

function masqueradeTest(family: 4 | 6): (source: string) => boolean {
  const all = nftGeneration() === undefined ? [] : nftChains(nftTableOf(family, '').family);
  const rules = MODES.flatMap(({ table, service, mark }) =>
    all
      .filter((chain) => chain.table === table && service.test(chain.name))
      .slice(0, CHAINS_MAX)
      .flatMap((chain) =>
        nftRules(chain, chain.name)
          .slice(0, 1)
          .map((rule) => ({ chain, rule, mark })),
      ),
  );
  return (source) =>
    rules.some(({ chain, rule, mark }) =>
      Object.values(PROTOCOL_NUMBERS).some((protocol) => {
        const action = evaluateRule(chain, rule, { family, from: HOST_LINK, protocol, source })?.action;
        return typeof action === 'object' && action.chain === mark;
      }),
    );
}
