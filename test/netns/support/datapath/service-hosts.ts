/** Hosts that run only the data plane, with a gateway, a host link and the rows of a service. */
import { join } from 'node:path';
import { HOST_NETWORK, HOST_PORT } from '../../../../agent/datapath/dataplane/shared/core-abi.ts';
import type { TableChange } from '../../../../agent/datapath/dataplane/dataplane.ts';
import type { Container, Host } from '../../../../agent/clients/demo/hosts.ts';
import type { Testbed } from '../../../../agent/clients/demo/testbed.ts';
import { DATA_PORT, DataplaneHost, VNI } from './dataplane-host.ts';

const NETWORK = 0;
/** Where the core has the link to its host's kernel. */
const [ROUTER, HOST_MAC] = ['02:4f:56:00:00:01', '02:4f:56:00:00:02'];
export const [HERE, THERE] = ['169.254.77.2', '169.254.77.1'];
export const [GATEWAY, GATEWAY6] = ['10.42.0.1', 'fd42::1'];
export const [VIP, VIP6, PUBLISHED] = ['10.42.176.9', 'fd42::bfff:ffff:ffff:f009', '240.0.0.1'];

interface Side {
  readonly host: Host;
  readonly containers: readonly Container[];
  dataplane: DataplaneHost;
}

/** A host whose containers each have a TAP of their own, as with Docker's driver. */
export async function start(testbed: Testbed, containers: number, threads: number): Promise<Side> {
  const host = testbed.addHost();
  const dataplane = new DataplaneHost(host);
  await open(dataplane, host, containers, threads);
  return {
    host,
    dataplane,
    containers: Array.from({ length: containers }, (_, i) => addContainer(host, i + 1)),
  };
}

export async function open(
  dataplane: DataplaneHost,
  host: Host,
  containers: number,
  threads: number,
): Promise<void> {
  await dataplane.open({ threads, connectionFile: join(host.scratch, 'flows') });
  await dataplane.apply([
    { op: 'network-put', network: NETWORK, vni: VNI, suppress: true, encrypted: false },
    ...(['10.42.0.0/16', 'fd42::/64'] as const).map((subnet, i): TableChange => {
      const address = [GATEWAY, GATEWAY6][i] ?? '';
      return { op: 'gateway-put', network: NETWORK, subnet, address, isReserved: true, hasEgress: true };
    }),
  ]);
  for (let port = 1; port <= containers; port++) {
    await dataplane.openPort(port);
    host.ip('link', 'set', `ov${port}`, 'up');
  }
  await dataplane.openPort(HOST_PORT, { network: HOST_NETWORK, name: 'overlayd0' });
}

function addContainer(host: Host, port: number): Container {
  const container = host.addContainer({ parent: `ov${port}` });
  container.ip('route', 'add', 'default', 'via', GATEWAY);
  container.ip('route', 'add', 'default', 'via', GATEWAY6);
  return container;
}

export function linkHost({ host }: Side): void {
  host.ip('link', 'set', 'overlayd0', 'address', HOST_MAC, 'up');
  host.ip('addr', 'add', HERE, 'dev', 'overlayd0');
  host.ip('neigh', 'replace', THERE, 'lladdr', ROUTER, 'dev', 'overlayd0', 'nud', 'permanent');
  host.ip('route', 'add', PUBLISHED, 'via', THERE, 'dev', 'overlayd0', 'onlink');
}

const macOf = ({ mac }: Container): number => Number.parseInt(mac.replaceAll(':', ''), 16);

/** What a host knows of the containers of another one. */
export const remote = ({ host, containers }: Side): TableChange[] => [
  { op: 'peer-put', peer: 0, addr: host.ipv4, port: DATA_PORT, maxPayload: 1472, learn: false },
  { op: 'flood-put', network: NETWORK, peer: 0 },
  ...containers.flatMap((container): TableChange[] => {
    const row = { network: NETWORK, mac: macOf(container) };
    return [
      { op: 'fdb-put', ...row, peer: 0, pinned: false },
      { op: 'neighbour-put', ...row, ip: container.ipv4, isSure: true },
      { op: 'neighbour-put', ...row, ip: container.ipv6, isSure: true },
    ];
  }),
];

export function services(members: readonly Container[], isDraining = false): TableChange[] {
  const put = (service: number, network: number, ip: string, of: 'ipv4' | 'ipv6'): TableChange[] => [
    { op: 'service-put', service, network, ip, protocol: 0, port: 0 },
    ...members.map((container, backend): TableChange => {
      const to = { network: NETWORK, ip: container[of], port: 0, isDraining };
      return { op: 'backend-put', service, backend, ...to };
    }),
  ];
  return [
    ...put(0, NETWORK, VIP, 'ipv4'),
    ...put(1, NETWORK, VIP6, 'ipv6'),
    ...put(2, HOST_NETWORK, PUBLISHED, 'ipv4'),
  ];
}
