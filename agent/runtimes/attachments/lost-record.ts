/** Rebuilds the record of an attachment from its endpoint and its interface, after damage to the journal. */
import { SAME_HOST } from '../../../proto/services/preference.ts';
import { findInterface } from '../../overlay/endpoints/container-end.ts';
import { nameOf } from '../../overlay/endpoints/endpoint.ts';
import type { Endpoint } from '../../overlay/endpoints/endpoint.ts';
import type { Endpoints } from '../../overlay/endpoints/endpoints.ts';
import { subnetOf } from '../../overlay/networks/host-gateway.ts';
import type { Networks } from '../../overlay/networks/interface.ts';
import { ipFamily } from '../../platform/config/address.ts';
import { isUnusable } from './namespaces.ts';
import type { AttachmentRecord } from './records.ts';
import { workloadOf } from './runtime.ts';
import type { AttachmentsRuntime } from './runtime.ts';

export interface RebuildParts {
  readonly runtime: AttachmentsRuntime;
  readonly endpoints: Pick<Endpoints, 'configOf' | 'update'>;
  readonly networks: Pick<Networks, 'find' | 'isGone'>;
}

/** Stores no record if the container has no interface. Rejects if that cannot be determined yet. */
export async function rebuildRecord(
  { runtime, endpoints, networks }: RebuildParts,
  endpoint: Endpoint,
): Promise<void> {
  const { id, netns, mac, ips, workload, policy, published = [] } = endpoint;
  if (netns === undefined || networks.isGone(endpoint.network)) return;
  const link = await runtime.namespaces
    .with(netns, (interfaces) => findInterface(interfaces, endpoint))
    .catch((error: unknown) => {
      if (!isUnusable(error)) throw error;
    });
  if (link === undefined) return;
  const network = networks.find(endpoint.network);
  if (network === undefined) throw new Error('its network is not known yet');
  const config = await endpoints.configOf(endpoint, undefined);
  const [name, service] = [nameOf(endpoint), policy?.names.service];
  const record: AttachmentRecord = {
    id,
    runtime: 'unknown',
    network: network.name,
    container: workload?.container?.id ?? name,
    interface: link.name,
    netns,
    name,
    aliases: workload?.aliases?.filter((alias) => alias !== service && alias !== name) ?? [],
    service,
    ...(workload?.role?.prefersSameHost && { prefer: SAME_HOST }),
    ...(workload?.role?.wantsVip && { wantsVip: true }),
    health: workload?.role?.health ?? 'running',
    mac,
    mtu: config.mtu ?? network.mtu,
    addresses: ips.map((ip) => ({
      cidr: `${ip}/${subnetOf(network, ipFamily(ip))?.split('/')[1]}`,
      gateway: config.gateways[ipFamily(ip)],
    })),
    routes: [...config.routes],
    dns: { servers: [...config.dnsServers] },
    ports: [...published],
  };
  runtime.records.put(record);
  await endpoints.update(id, { hasLostRecord: undefined, workload: workloadOf(record) });
}
