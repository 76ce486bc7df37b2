/**
 * Checks the Docker networks and containers for known traps of the macvlan driver and of Docker's address
 * allocation.
 */
import { canonicalCidr } from '../../../proto/prefix.ts';
import { quoted } from '../../platform/base/shell.ts';
import { driverLine, macvlanLine } from '../../runtimes/docker/command-line.ts';
import { isDriver } from '../../runtimes/docker/driver/deps.ts';
import { flawsOf } from './docker-addresses.ts';
import type { DockerEndpoint, DockerFacts, DockerNetwork } from './docker-facts.ts';
import type { Finding } from '../../platform/base/finding.ts';
import { setting } from '../../platform/base/setting.ts';
import type { OwnNetwork } from './own-networks.ts';

export interface OwnFacts {
  readonly networks: readonly OwnNetwork[];
  /** All networks of the cluster, including those to which this host is not attached. */
  readonly known: readonly KnownNetwork[];
  readonly ports: readonly number[];
  /** Endpoints on other hosts. */
  readonly remote: readonly {
    readonly network: string;
    readonly mac: string;
    readonly ips: readonly string[];
    readonly owner: string;
  }[];
}

const DOCKER_MTU = 'com.docker.network.driver.mtu';
const DEFAULT_MODE = 'bridge';

export function checkDocker(docker: DockerFacts, own: OwnFacts): Finding[] {
  const byTap = new Map(own.networks.map((network) => [network.tap, network]));
  return [
    ...checkSwarm(docker, own.ports),
    ...checkSkipped(docker),
    ...docker.networks.flatMap(checkBridgeOptions),
    ...docker.networks.flatMap((network) => checkShownSubnets(network, own.known)),
    ...docker.networks.flatMap((network) => {
      const { parent } = network.options;
      if (parent === undefined) return [];
      const [tap = parent, vlan] = parent.split('.');
      const ours = byTap.get(tap);
      if (network.driver === 'bridge') return [bridgeWithParent(network, parent, ours)];
      if (network.driver !== 'macvlan' || ours === undefined) return [];
      const endpoints = docker.endpoints.filter((endpoint) => endpoint.network === network.name);
      return [
        ...checkMode(network),
        ...checkTap(network, ours),
        ...checkInterfaces(ours, endpoints),
        ...checkVlan(network, ours, vlan),
        ...checkMtuOf(network, ours, endpoints),
        ...checkAddresses(network, ours, endpoints),
        ...checkEgress(network, ours, endpoints, docker.endpoints),
        ...checkTwins(ours, endpoints, own),
      ];
    }),
  ];
}

function checkSkipped({ skipped = 0 }: DockerFacts): Finding[] {
  if (skipped === 0) return [];
  const what = `the doctor did not examine the macvlan interfaces of the ${skipped} oldest running containers`;
  return [{ check: 'limits', severity: 'info', what }];
}

function checkSwarm({ swarmDataPort }: DockerFacts, ports: readonly number[]): Finding[] {
  const shared = [swarmDataPort, 7946].filter((port) => port !== undefined && ports.includes(port));
  if (swarmDataPort === undefined || shared.length === 0) return [];
  return [
    {
      check: 'docker-t3',
      severity: 'error',
      what: `dockerd is in swarm mode and uses port ${shared.join(' and ')}, which overlayd uses too`,
      cure: `Change ${setting('data-port')} and ${setting('gossip-port')} on all hosts, run "docker swarm leave", or recreate the swarm with Docker's --data-path-port.`,
    },
  ];
}

function bridgeWithParent(network: DockerNetwork, parent: string, ours: OwnNetwork | undefined): Finding {
  const { name } = network;
  const subnet = network.ipam[0]?.subnet ?? 'CIDR';
  const line =
    ours === undefined
      ? `docker network rm ${quoted(name)}; ${macvlanLine({ name, tap: parent, subnet, hasEgress: true })}`
      : recreateCommand(network, ours);
  return {
    check: 'docker-t1',
    severity: 'error',
    what: `Docker network "${name}" is a bridge. The bridge driver ignores parent=${parent}, so its containers are not on the overlay`,
    cure: `Recreate it with "-d macvlan": ${line}`,
  };
}

function checkMode({ name, options }: DockerNetwork): Finding[] {
  const mode = options['macvlan_mode'] ?? DEFAULT_MODE;
  const finding = (severity: Finding['severity'], what: string, fix: string): Finding[] => [
    { check: 'docker-t4', severity, what: `Docker network "${name}": ${what}`, cure: fix },
  ];
  if (mode === 'passthru')
    return finding(
      'warn',
      'mode passthru allows only one container',
      'Recreate it with -o macvlan_mode=bridge or vepa.',
    );
  if (mode === 'private')
    return finding(
      'warn',
      'in mode private, containers of one host cannot reach each other',
      'Recreate it with -o macvlan_mode=bridge or vepa.',
    );
  if (mode !== DEFAULT_MODE) return [];
  return finding(
    'info',
    'in mode bridge, the kernel switches traffic between containers of this host, bypassing overlayd',
    'To count and filter this traffic too, recreate it with -o macvlan_mode=vepa.',
  );
}

function checkTap({ name }: DockerNetwork, { tap, mtu, persistent }: OwnNetwork): Finding[] {
  if (mtu === undefined) {
    return [
      {
        check: 'docker-t5',
        severity: 'error',
        what: `Docker network "${name}" uses ${tap}, which does not exist, so its containers cannot start`,
        cure: 'Start overlayd, then restart dockerd. The systemd unit of overlayd needs Before=docker.service.',
      },
    ];
  }
  if (persistent !== false) return [];
  return [
    {
      check: 'docker-t5',
      severity: 'error',
      what: `${tap} is not persistent: when overlayd stops, the kernel removes the interfaces of all containers on "${name}"`,
      cure: `Keep the process that holds ${tap} running; start overlayd with another TAP, then move the containers.`,
    },
  ];
}

function checkVlan(
  { name }: DockerNetwork,
  { tap, mtu = 0 }: OwnNetwork,
  vlan: string | undefined,
): Finding[] {
  if (vlan === undefined) return [];
  return [
    {
      check: 'docker-t7',
      severity: 'warn',
      what: `Docker network "${name}" is on VLAN ${vlan} of ${tap}: the VLAN tag adds four bytes, so full-sized packets no longer fit`,
      cure: `Use a separate network with a TAP of its own (${setting('networks')}), or set MTU ${mtu - 4} inside its containers.`,
    },
  ];
}

/** The kernel deletes macvlan interfaces together with their parent, and Docker does not notice that. */
function checkInterfaces({ tap }: OwnNetwork, endpoints: readonly DockerEndpoint[]): Finding[] {
  const lost = endpoints.filter(({ isMissing }) => isMissing === true);
  if (lost.length === 0) return [];
  const names = lost.map(({ container }) => container);
  return [
    {
      check: 'interface',
      severity: 'error',
      what: `the macvlan interface on ${tap} is missing in these containers, or has another MAC: ${names.join(', ')}`,
      cure: `Run "docker restart ${names.join(' ')}".`,
    },
  ];
}

function checkMtuOf(
  { name, options }: DockerNetwork,
  { tap, mtu }: OwnNetwork,
  endpoints: readonly DockerEndpoint[],
): Finding[] {
  const findings: Finding[] = [];
  const asked = options[DOCKER_MTU];
  if (asked !== undefined && Number(asked) !== mtu) {
    findings.push({
      check: 'docker-t6',
      severity: 'warn',
      what: `Docker network "${name}" sets MTU ${asked}, which macvlan ignores: its containers inherit ${mtu ?? '?'} from ${tap}`,
      cure: `Set mtu=${asked} for the network in overlayd, which changes ${tap}, and restart the containers.`,
    });
  }
  const lower = endpoints.filter(
    (endpoint) => endpoint.mtu !== undefined && mtu !== undefined && endpoint.mtu < mtu,
  );
  if (lower.length > 0) {
    findings.push({
      check: 'docker-t6',
      severity: 'info',
      what: `${lower.map(({ container }) => container).join(', ')} on "${name}" still ${lower.length === 1 ? 'has' : 'have'} MTU ${lower[0]?.mtu}, but ${tap} has ${mtu}`,
      cure: 'Restart the containers to apply the raised MTU.',
    });
  }
  return findings;
}

function checkAddresses(
  network: DockerNetwork,
  ours: OwnNetwork,
  endpoints: readonly DockerEndpoint[],
): Finding[] {
  const again = emptyAndRecreate(network, ours, endpoints);
  return flawsOf(network, ours).map(({ what, cure = again, ...rest }) => ({
    ...rest,
    what: `Docker network "${network.name}": ${what}`,
    cure,
  }));
}

/** Docker gives every macvlan network a gateway, unless it is created with --internal. */
function checkEgress(
  network: DockerNetwork,
  ours: OwnNetwork,
  endpoints: readonly DockerEndpoint[],
  all: readonly DockerEndpoint[],
): Finding[] {
  const { name, internal } = network;
  if (internal || ours.hasEgress) return [];
  const elsewhere = endpoints.filter(({ container }) =>
    all.some((other) => other.container === container && other.network !== name),
  );
  const what = `Docker network "${name}" was created without --internal, but network "${ours.name}" has no gateway to the outside`;
  const names = elsewhere.map(({ container }) => container).join(', ');
  return [
    {
      check: 'docker-t6',
      severity: elsewhere.length === 0 ? 'info' : 'warn',
      what:
        names === ''
          ? `${what}: containers that are also on another network may lose their default route`
          : `${what}: ${names}, also on another network, may have lost the default route`,
      cure: emptyAndRecreate(network, ours, endpoints),
    },
  ];
}

function emptyAndRecreate(
  network: DockerNetwork,
  ours: OwnNetwork,
  endpoints: readonly DockerEndpoint[],
): string {
  const containers = endpoints.map(({ container }) => container).join(', ');
  const first = containers === '' ? '' : `Remove its containers (${containers}), then: `;
  return first + recreateCommand(network, ours);
}

/**
 * The command that recreates the network correctly. While this host has no range for Docker, only `overlayd
 * docker-command` can reserve one, because the doctor changes nothing.
 */
function recreateCommand({ name, options, ipam }: DockerNetwork, ours: OwnNetwork): string {
  const rm = `docker network rm ${quoted(name)}; `;
  const { hasEgress } = ours;
  const tap = options['parent'] ?? ours.tap;
  const [first, second] = ours.subnets.filter(
    ({ subnet }, i) => i === 0 || ipam.some((each) => each.subnet?.includes(':') === subnet.includes(':')),
  );
  if (first === undefined) return rm + macvlanLine({ name, tap, subnet: 'CIDR', hasEgress });
  if (first.ipRange === undefined) return `${rm}sh -c "$(overlayd docker-command ${quoted(ours.name)})"`;
  const mode = options['macvlan_mode'];
  const words = [
    ...(mode === undefined ? [] : ['-o', `macvlan_mode=${mode}`]),
    ...ipam.flatMap(({ reserved }) =>
      reserved.flatMap((each) => ['--aux-address', `${each.name}=${each.ip}`]),
    ),
  ];
  return rm + macvlanLine({ ...first, second, words, name, tap, hasEgress });
}

/** Containers on this host whose address or MAC is also in use on another host. */
function checkTwins(ours: OwnNetwork, endpoints: readonly DockerEndpoint[], { remote }: OwnFacts): Finding[] {
  const there = remote.filter(({ network }) => network === ours.name);
  return endpoints.flatMap(({ container, ips, mac }) =>
    there
      .filter((other) => other.mac === mac || other.ips.some((ip) => ips.includes(ip)))
      .map((other): Finding => {
        const sharedIp = other.ips.find((ip) => ips.includes(ip));
        const shared = sharedIp === undefined ? `MAC ${mac}` : `address ${sharedIp}`;
        return {
          check: 'docker-t8',
          severity: 'error',
          what: `container ${container} has ${shared}, which ${other.mac} on ${other.owner} has too`,
          cure: `Use a separate --ip-range on each host ("overlayd docker-command ${ours.name}" prints it), and recreate one of the two containers.`,
        };
      }),
  );
}

// Finds options of Docker's bridge driver on overlayd networks, where they remain from a Compose file and
// have no effect.

const PREFIX = 'com.docker.network.bridge.';
/** The values that Go's strconv.ParseBool reads as false. */
const FALSE = /^(0|f|false)$/i;

/** The fix for an option that restricts traffic on a bridge; undefined for other options. */
function replacement(option: string, value: string): string | undefined {
  if (option === 'host_binding_ipv4' && !['0.0.0.0', '::'].includes(value))
    return "The network's ports are open on all addresses of the host. Publish them with -p ADDRESS:PORT:PORT, and remove the option.";
  if (option === 'enable_icc' && FALSE.test(value))
    return "The network's containers can reach each other. Recreate it in Docker with --opt policy=deny instead, and list the allowed traffic in overlayd.allow labels.";
  if (option === 'enable_ip_masquerade' && FALSE.test(value))
    return 'Recreate the Docker network with --opt masquerade=false instead.';
  return undefined;
}

function checkBridgeOptions({ name, driver, options }: DockerNetwork): Finding[] {
  if (!isDriver(driver, 'overlayd')) return [];
  return Object.entries(options).flatMap(([key, value]): Finding | [] => {
    if (!key.startsWith(PREFIX)) return [];
    const fix = replacement(key.slice(PREFIX.length), value);
    return {
      check: 'docker-option',
      severity: fix === undefined ? 'info' : 'warn',
      what: `the option ${key}=${value} has no effect on network "${name}"`,
      cure: fix ?? 'Omit the option when you recreate the network.',
    };
  });
}

// Finds networks for which Docker shows the wrong subnet.
//
// Docker asks its IPAM driver for a subnet before the driver can know which network it is for, and shows that
// subnet permanently. Without --subnet it may be another network's. Containers still get correct addresses,
// but `docker network inspect` is wrong and --ip is refused.

interface KnownNetwork {
  readonly name: string;
  readonly subnet?: string | undefined;
  readonly subnet6?: string | undefined;
}

/** Default name of the driver. */
const OWN = 'overlayd';

function checkShownSubnets(network: DockerNetwork, known: readonly KnownNetwork[]): Finding[] {
  const { name, driver, ipamDriver, ipam, overlay } = network;
  if (!isDriver(driver, OWN) || !isDriver(ipamDriver, OWN)) return [];
  const ours = known.find((each) => each.name === overlay);
  const has = [ours?.subnet, ours?.subnet6].flatMap((subnet) => subnet ?? []);
  const wrong = ipam.flatMap(({ subnet = '' }) => {
    const right = has.find((each) => each.includes(':') === subnet.includes(':'));
    return right === undefined || canonicalCidr(subnet) === right ? [] : [{ subnet, right }];
  });
  if (wrong.length === 0) return [];
  const more = overlay === name ? [] : ['--opt', `name=${overlay}`];
  return [
    {
      check: 'docker-subnet',
      severity: 'warn',
      what: `Docker shows ${wrong.map(({ subnet }) => subnet).join(' and ')} for network "${name}", but its containers are in ${wrong.map(({ right }) => right).join(' and ')}; Docker refuses --ip`,
      cure: `Remove its containers, then: docker network rm ${quoted(name)}; ${driverLine(driver, name, has, more)}`,
    },
  ];
}
