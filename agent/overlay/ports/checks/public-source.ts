/**
 * Finds the networks whose containers see a reverse proxy on this host with a public address. Many
 * applications believe the header X-Forwarded-For only from private addresses, such as a bridge's gateway.
 */
import { limited } from '../../../platform/base/findings/finding.ts';
import type { Finding } from '../../../platform/base/findings/finding.ts';
import { listed } from '../../../platform/base/findings/limits.ts';
import { ipFamily, ipKind, isPrivateIp } from '../../../platform/config/address.ts';
import type { Endpoint } from '../../endpoints/endpoint.ts';
import type { NetworkDefinition } from '../../networks/interface.ts';
import { optionOf } from '../../networks/options.ts';
import type { OwnRole } from '../../networks/own-role.ts';
import { keyOfPort } from '../mesh-ports.ts';
import { targetIp } from '../proxy/proxy.ts';

type Network = Pick<NetworkDefinition, 'name'> & Partial<Pick<NetworkDefinition, 'labels' | 'createdBy'>>;

export interface PublicSourceFacts {
  readonly endpoints: readonly Endpoint[];
  readonly network: (id: string) => Network | undefined;
  /** The address from which this host connects to a container; undefined without a route. */
  readonly sourceTowards: (ip: string) => string | undefined;
  readonly role: Pick<OwnRole, 'isWorker' | 'advice'>;
}

interface Affected {
  readonly network: Network;
  readonly source: string;
  readonly ports: Set<string>;
}

const OPTION = '--opt host-source=gateway';

export function publicSourceFindings(facts: PublicSourceFacts): Finding[] {
  const byName = new Map<string, Affected>();
  for (const { network: id, ips, published = [] } of facts.endpoints) {
    const network = facts.network(id);
    if (network === undefined || optionOf(network, 'hostSource') === 'gateway') continue;

    for (const port of published) {
      const { protocol, hostIp = '' } = port;
      if (protocol === 'sctp' || ipKind(hostIp) !== 'loopback') continue;

      const source = facts.sourceTowards(targetIp({ ips, port: port.port }, ipFamily(hostIp)));
      if (source === undefined || isPrivateIp(source)) continue;
      const affected = byName.getOrInsertComputed(network.name, () => ({
        network,
        source,
        ports: new Set(),
      }));
      affected.ports.add(keyOfPort(port));
    }
  }

  return limited(
    Array.from(byName.values(), ({ network, source, ports }) => ({
      check: 'published-ports',
      severity: 'info',
      what: `containers on network "${network.name}" see this host's connections to the loopback port ${listed([...ports])} come from the public address ${source}, so they may ignore the X-Forwarded-For header of a reverse proxy`,
      cure: `On a bridge network they would see the gateway address. ${fixFor(network, facts.role)}`,
    })),
  );
}

function fixFor({ name, createdBy }: Network, role: PublicSourceFacts['role']): string {
  const run = (command: string): string => (role.isWorker ? role.advice(command) : `Run "${command}".`);
  if (createdBy !== '') return run(`overlayd networks update ${name} ${OPTION}`);

  const create = run(`overlayd networks create NAME ${OPTION}`);
  return `A network from the configuration has no option for that. ${create} Then move the containers to that network.`;
}
