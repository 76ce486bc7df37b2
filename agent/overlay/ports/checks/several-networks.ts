/** Findings about containers that are on a mesh network and on another one. */
import { limited } from '../../../platform/base/findings/finding.ts';
import type { Finding } from '../../../platform/base/findings/finding.ts';
import { listed } from '../../../platform/base/findings/limits.ts';
import { quoted } from '../../../platform/base/shell.ts';
import { nameOf } from '../../endpoints/endpoint.ts';
import type { Endpoint, PublishedPort } from '../../endpoints/endpoint.ts';
import type { Mesh } from '../mesh.ts';
import { hasOtherBackends, keyOfPort } from '../mesh-ports.ts';
import type { MeshNetwork } from '../mesh-ports.ts';

type MeshFacts = Pick<Mesh, 'networks' | 'ports' | 'isMeshPort'>;

const check = 'published-ports';

/** `all` are the endpoints of this host. */
export function severalNetworksFindings(all: readonly Endpoint[], mesh: MeshFacts): Finding[] {
  const findings = all.flatMap((endpoint): Finding[] => {
    const { runtime, netns, wantedPorts, workload } = endpoint;
    const network = mesh.networks.find(({ ids, hasOption }) => hasOption && ids.has(endpoint.network));
    if (runtime !== 'docker' || wantedPorts === undefined || network === undefined) return [];
    if (workload?.container === undefined || netns === undefined) return [];

    const siblings = all.filter((each) => each.netns === netns);
    const hasBridge = workload.container.bypass === 'egress';
    if (hasBridge && siblings.every(({ published }) => published === undefined))
      return [publishedByBridge(endpoint, network)];

    return [
      ...(hasBridge ? mayFailToStart(endpoint, network, mesh) : []),
      ...stillLocal(endpoint, siblings, network, mesh),
    ];
  });
  return limited(findings);
}

function publishedByBridge(endpoint: Endpoint, network: MeshNetwork): Finding {
  return {
    check,
    severity: 'info',
    what: `container "${nameOf(endpoint)}" is on the mesh network "${network.name}", but has no mesh ports (${endpoint.wantedPorts}): Docker publishes them through a network of another driver`,
    cure: `To open a port on all hosts, ${publishInstead(endpoint, network, ['HOSTPORT:PORT'])}`,
  };
}

/** Docker binds the ports itself if it joins a bridge network first, and it tells overlayd nothing before. */
function mayFailToStart(endpoint: Endpoint, network: MeshNetwork, mesh: MeshFacts): Finding[] {
  const ports = (endpoint.published ?? []).filter((port) => {
    const open = mesh.isMeshPort(endpoint.network, port) ? mesh.ports.get(keyOfPort(port)) : undefined;
    return open !== undefined && hasOtherBackends(open, endpoint.ips);
  });
  if (ports.length === 0) return [];

  const mappings = ports.map(({ hostPort, port, protocol }) => `${hostPort}:${port}/${protocol}`);
  return [
    {
      check,
      severity: 'warn',
      what: `container "${nameOf(endpoint)}" can fail at its next start: it is also on a network of another driver, and a bridge cannot bind the mesh port ${listed(ports.map(keyOfPort))}`,
      cure: `Replace the bridge by an overlayd network. Or ${publishInstead(endpoint, network, mappings)}`,
    },
  ];
}

/** The network has got its option after the container has started. */
function stillLocal(
  endpoint: Endpoint,
  siblings: readonly Endpoint[],
  network: MeshNetwork,
  mesh: MeshFacts,
): Finding[] {
  // A UDP port can stay local for good (container-ports.ts).
  const wouldMove = (port: PublishedPort): boolean =>
    port.protocol === 'tcp' &&
    mesh.isMeshPort(endpoint.network, port) &&
    (mesh.ports.get(keyOfPort(port))?.network.name ?? network.name) === network.name;
  const ports = siblings.flatMap(({ network: id, published = [] }) =>
    published.filter((port) => !mesh.isMeshPort(id, port) && wouldMove(port)),
  );
  if (ports.length === 0) return [];

  const name = nameOf(endpoint);
  return [
    {
      check,
      severity: 'info',
      what: `port ${listed(ports.map(keyOfPort))} of container "${name}" is open only on this host, and becomes a mesh port of network "${network.name}" at the container's next start`,
      cure: `docker restart ${quoted(name)}`,
    },
  ];
}

/** Uses the name that the most containers of the network share. */
function publishInstead(endpoint: Endpoint, network: MeshNetwork, mappings: readonly string[]): string {
  const countOf = (name: string): number =>
    network.endpoints.filter(({ names }) => names.includes(name)).length;
  const own = network.endpoints.find(({ ips }) => ips.some((ip) => endpoint.ips.includes(ip)))?.names ?? [];
  const [name = nameOf(endpoint)] = own.toSorted((a, b) => countOf(b) - countOf(a));
  return `recreate the container without that -p, and run "overlayd services publish ${quoted(name)} ${mappings.join(' ')} --network ${network.name}".`;
}
