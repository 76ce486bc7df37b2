/** Reads networks and containers from the Docker API. Changes nothing. */
import { readFileSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { DockerApi } from '../../runtimes/engine-api/api.ts';
import type {
  DockerContainer,
  DockerInfo,
  DockerNetwork as AnsweredNetwork,
} from '../../runtimes/engine-api/schemas.ts';

export interface DockerSubnet {
  readonly subnet: string | undefined;
  readonly gateway: string | undefined;
  readonly ipRange: string | undefined;
  /** Reserved addresses (--aux-address) by label. */
  readonly reserved: readonly { readonly name: string; readonly ip: string }[];
}

export interface DockerNetwork {
  readonly name: string;
  readonly driver: string;
  readonly internal: boolean;
  readonly options: Readonly<Record<string, string>>;
  readonly labels: Readonly<Record<string, string>>;
  /** Name of the network in the cluster, for networks of overlayd's driver. */
  readonly overlay: string;
  readonly ipamDriver: string;
  readonly ipam: readonly DockerSubnet[];
}

/** A container's endpoint on one network. */
export interface DockerEndpoint {
  readonly container: string;
  readonly network: string;
  readonly mac: string;
  readonly ips: readonly string[];
  /** MTU of its interface; undefined if unreadable. */
  readonly mtu: number | undefined;
  /** The container's interfaces are readable, and none of them has the MAC. */
  readonly isMissing?: boolean;
}

export interface DockerFacts {
  readonly version?: string | undefined;
  /** Undefined: this Docker is not part of a swarm. */
  readonly swarmDataPort: number | undefined;
  readonly networks: readonly DockerNetwork[];
  readonly endpoints: readonly DockerEndpoint[];
  /** The number of running containers that were not inspected. */
  readonly skipped?: number;
}

/** Short, because the user waits for the findings. */
const ANSWER_MS = 5_000;
/** Enough to see a pattern; limits the time on hosts with thousands of containers. */
const CONTAINERS_MAX = 256;
const SWARM_DATA_PORT = 4789;

/** Throws OverlaydError. */
export async function readDocker(socketPath: string): Promise<DockerFacts> {
  const docker = new DockerApi(socketPath, ANSWER_MS);
  try {
    const info = await docker.info();
    const networks = (await docker.networks()).map(networkOf);
    const endpoints: DockerEndpoint[] = [];
    const running = await docker.running();
    for (const id of running.slice(0, CONTAINERS_MAX)) {
      // The container may be gone by now, or locked while it starts.
      const container = await docker.container(id).catch(() => undefined);
      if (container !== undefined) endpoints.push(...endpointsOf(id, container));
    }
    const skipped = Math.max(0, running.length - CONTAINERS_MAX);
    return { version: info.ServerVersion, swarmDataPort: swarmPort(info), networks, endpoints, skipped };
  } finally {
    docker.close();
  }
}

function swarmPort({ Swarm: swarm }: DockerInfo): number | undefined {
  if (swarm?.LocalNodeState !== 'active') return undefined;
  return swarm.Cluster?.DataPathPort || SWARM_DATA_PORT;
}

function networkOf({ IPAM, ...network }: AnsweredNetwork): DockerNetwork {
  return {
    name: network.Name,
    driver: network.Driver,
    internal: network.Internal,
    options: network.Options,
    labels: network.Labels,
    overlay: network.Options['name'] ?? IPAM.Options['name'] ?? network.Name,
    ipamDriver: IPAM.Driver || 'default',
    ipam: IPAM.Config.map(({ Subnet, Gateway, IPRange, AuxiliaryAddresses }) => ({
      subnet: Subnet || undefined,
      gateway: Gateway || undefined,
      ipRange: IPRange || undefined,
      reserved: Object.entries(AuxiliaryAddresses).map(([label, ip]) => ({ name: label, ip })),
    })),
  };
}

function endpointsOf(id: string, { Name, State, NetworkSettings }: DockerContainer): DockerEndpoint[] {
  return Object.entries(NetworkSettings.Networks).map(([network, { MacAddress: mac, ...addresses }]) => ({
    container: Name.replace(/^\//, ''),
    network,
    mac,
    ips: [addresses.IPAddress, addresses.GlobalIPv6Address].filter((ip) => ip !== ''),
    ...(State.Pid > 0 ? interfaceInside(id, State.Pid, mac) : { mtu: undefined }),
  }));
}

/** Reads the container's own /sys; needs access to its /proc entry. */
function interfaceInside(id: string, pid: number, mac: string): Pick<DockerEndpoint, 'mtu' | 'isMissing'> {
  const directory = join('/proc', String(pid), 'root', 'sys', 'class', 'net');
  try {
    // The directory also has the file bonding_masters if that module is loaded.
    for (const name of readdirSync(directory).filter((each) => each !== 'bonding_masters')) {
      if (readFileSync(join(directory, name, 'address'), 'utf8').trim() === mac)
        return { mtu: Number(readFileSync(join(directory, name, 'mtu'), 'utf8')) };
    }
    // If Docker runs in another PID namespace, the number belongs to an unrelated process.
    const isContainer = readFileSync(`/proc/${pid}/mountinfo`, 'utf8').includes(
      `${id}/hostname /etc/hostname `,
    );
    return { mtu: undefined, ...(isContainer && mac !== '' && { isMissing: true }) };
  } catch {
    return { mtu: undefined };
  }
}
