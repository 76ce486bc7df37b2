/**
 * Builds the fix that recreates a Docker network. The new network keeps the options, labels, reserved
 * addresses and `--internal` of the old one, so that it is not more open.
 */
import { quoted } from '../../platform/base/shell.ts';
import { unmetOptions } from '../../overlay/networks/bridge-options.ts';
import {
  NETWORK_OPTIONS,
  OPTION_KEYS,
  UPDATABLE_KEYS,
  isStored,
  optionsOf,
  storedOptionOf,
} from '../../overlay/networks/options.ts';
import type { NetworkDetail } from '../../overlay/networks/schemas.ts';
import { driverLine, macvlanLine } from '../../runtimes/docker/command-line.ts';
import type { DockerEndpoint, DockerNetwork } from './docker-facts.ts';
import type { OwnNetwork } from './own-networks.ts';

type Texts = Readonly<Record<string, string>>;

export type KnownNetwork = Pick<NetworkDetail, 'name'> & Partial<NetworkDetail>;

/**
 * The options and labels that "overlayd networks update" may have outdated. Docker's own `host-gateway=false`
 * stays in force on its host.
 */
const CHANGEABLE = new Set([
  ...UPDATABLE_KEYS.filter((key) => key !== 'hostGateway')
    .map((key) => NETWORK_OPTIONS[key])
    .flatMap(({ name, label, alias }) => [name, label, alias]),
  'encrypted',
  'overlayd.encrypted',
]);

/** The doctor changes nothing, so only "overlayd docker-command" can reserve a range for Docker. */
export function recreateMacvlan(
  network: DockerNetwork,
  ours: OwnNetwork,
  endpoints: readonly DockerEndpoint[],
): string {
  const { name, ipam, ipamDriver, internal } = network;
  const { parent: tap = ours.tap, ...options } = network.options;
  const wanted = ours.subnets.filter(
    ({ subnet }, i) => i === 0 || ipam.some((each) => each.subnet?.includes(':') === subnet.includes(':')),
  );
  const isDockersIpam = ipamDriver === 'default';
  if (isDockersIpam && wanted.some(({ ipRange }) => ipRange === undefined))
    return `Reserve addresses for Docker on this host with "overlayd docker-command ${quoted(ours.name)}". The doctor then prints the command that recreates the network.`;
  const given = ipam.flatMap(({ subnet, ...rest }) => (subnet === undefined ? [] : { subnet, ...rest }));
  const [first = { subnet: 'CIDR' }, second] = wanted.length > 0 ? wanted : given;
  const words = [
    ...(isDockersIpam ? [] : ['--ipam-driver', ipamDriver]),
    ...wordsOf({ ...network, options }),
  ];
  const hasEgress = ours.hasEgress && !internal;
  return replace(name, endpoints, macvlanLine({ ...first, second, words, name, tap, hasEgress }));
}

/**
 * Removing the last Docker network also removes the cluster's network, so the command contains the current
 * settings of that one.
 */
export function recreateWithDriver(
  network: DockerNetwork,
  ours: KnownNetwork,
  endpoints: readonly DockerEndpoint[],
): string {
  const { name, driver, overlay } = network;
  const lasting = (texts: Texts): Record<string, string> =>
    Object.fromEntries(Object.entries(texts).filter(([key]) => !CHANGEABLE.has(key)));
  const options = lasting(network.options);
  // The driver would refuse these options, after the first half of the command has removed the network.
  for (const { key } of unmetOptions(options, optionsOf(ours), 'Docker')) delete options[key];
  if (overlay !== name) options['name'] = overlay;
  if (ours.encrypted === true) options['encrypted'] = 'true';
  for (const key of OPTION_KEYS) {
    const value = storedOptionOf(ours, key);
    // The next network inherits the hosts as its gateway.
    if (key === 'hostGateway' && value === true) continue;
    if (isStored(key, value)) options[NETWORK_OPTIONS[key].name] = `${value}`;
  }
  // The reserved addresses are in the wrong subnet.
  const words = [
    ...wordsOf({ options, labels: lasting(network.labels), ipam: [] }),
    ...(network.internal || ours.internal === true ? ['--internal'] : []),
    ...[ours.gateway, ours.gateway6].flatMap((ip) => (ip === undefined ? [] : ['--gateway', ip])),
  ];
  const subnets = [ours.subnet, ours.subnet6].flatMap((subnet) => subnet ?? []);
  return replace(name, endpoints, driverLine(driver, name, subnets, words));
}

function wordsOf({ options, labels, ipam }: Pick<DockerNetwork, 'options' | 'labels' | 'ipam'>): string[] {
  const pairs = (flag: string, texts: Texts): string[] =>
    Object.entries(texts).flatMap(([key, value]) => [flag, `${key}=${value}`]);
  const reserved = ipam.flatMap((each) => each.reserved);
  return [
    ...pairs('-o', options),
    ...pairs('--label', labels),
    ...reserved.flatMap(({ name, ip }) => ['--aux-address', `${name}=${ip}`]),
  ];
}

/** Docker refuses to remove a network with running containers, and nothing is created then. */
function replace(name: string, endpoints: readonly DockerEndpoint[], create: string): string {
  const containers = endpoints.flatMap(({ container, network }) => (network === name ? container : []));
  const first =
    containers.length === 0
      ? 'Recreate the network'
      : `Disconnect its containers (${containers.join(', ')}), and connect them again after this command`;
  return `${first}: docker network rm ${quoted(name)} && ${create}`;
}
