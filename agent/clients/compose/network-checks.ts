/**
 * Checks the project's networks against the cluster and this host's Docker. A setting that cannot be carried
 * over, and a restriction that the cluster's network lacks, are errors. Other differences are warnings.
 */
import { crc32 } from 'node:zlib';
import { SeededRng } from '../../../proto/rng.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { printable } from '../../platform/cli/output.ts';
import { didYouMean } from '../../platform/config/nearest.ts';
import { NAME_PATTERN } from '../../overlay/networks/given-options.ts';
import type { NetworkSpec } from '../../overlay/networks/interface.ts';
import { optionOf } from '../../overlay/networks/options.ts';
import { createCommand } from '../../overlay/networks/own-role.ts';
import { freeSubnet, routedPrefixes } from '../../overlay/networks/subnets/choice.ts';
import type { Cluster, ClusterNetwork, Deployment } from './cluster.ts';
import { formerNetworkWarnings, refuseTakenNames } from './engine-networks.ts';
import { attachmentOf } from './network-definition.ts';
import { correction, differencesOf } from './network-differences.ts';
import type { Difference } from './network-differences.ts';
import { settingsOf } from './network-settings.ts';
import type { NetworkSettings } from './network-settings.ts';
import { composeDefaultName, isLanDriver, isPredefined, mentions, usersOf } from './networks.ts';
import type { ProjectNetwork } from './networks.ts';
import { quotedNames } from './service-groups.ts';

const UNCHANGED = 'Nothing was changed.';

/** Throws OverlaydError. */
export function checkNetworks(deployment: Deployment): void {
  const networks = overlaydNetworks(deployment);
  refuseLostSettings(networks, deployment);
  refuseUnrestricted(deployment);
  refuseTakenNames(deployment.projectName, usedHere(networks, deployment), deployment.engine);
}

export function networkWarnings(deployment: Deployment): string[] {
  const networks = overlaydNetworks(deployment);
  const isManual = deployment.isRolledOut !== true;
  return [
    ...(isManual ? deployment.networks.flatMap((network) => creationWarning(network, deployment)) : []),
    ...networks.flatMap((network) => [
      ...differenceWarnings(network, deployment),
      ...renamingWarning(network, deployment),
    ]),
    ...(isManual
      ? formerNetworkWarnings(deployment.projectName, usedHere(networks, deployment), deployment.engine)
      : []),
  ];
}

/** The networks that are, or will be, networks of the cluster. */
export function overlaydNetworks({ networks, existing }: Deployment): ProjectNetwork[] {
  return networks.filter(({ kind, name }) => (kind === 'external' ? existing.has(name) : kind !== 'local'));
}

function usedHere(networks: readonly ProjectNetwork[], { services, cluster }: Deployment): ProjectNetwork[] {
  const here = services.filter(({ hosts }) => hosts.includes(cluster.self.name));
  return networks.filter((network) => usersOf(network, here).length > 0);
}

const isWorker = ({ self }: Cluster): boolean => self.allowedNetworks !== undefined;

/** If Compose creates the network, overlayd's driver gets its settings, and judges them itself. */
function refuseLostSettings(networks: readonly ProjectNetwork[], deployment: Deployment): void {
  const lines = networks.flatMap((network) => {
    const { spec, problems } = settingsOf(network);
    const all = [
      ...(network.kind === 'created' ? [] : problems),
      ...attachmentProblems(network, spec, deployment),
    ];
    return all.map((problem) => `\n  ${printable(`network "${network.key}": ${problem}`)}`);
  });
  if (lines.length === 0) return;

  throw new OverlaydError(
    'OVL_COMPOSE_NETWORK',
    `these settings would be lost on overlayd:${lines.join('')}`,
    {
      hint: `Correct the file, or remove a key in a second Compose file with "KEY: !reset null". ${UNCHANGED}`,
    },
  );
}

/** Compose passes the keys of an attachment to Docker, but Docker tells no driver about `link_local_ips`. */
function attachmentProblems(network: ProjectNetwork, spec: NetworkSpec, deployment: Deployment): string[] {
  const found = deployment.existing.get(network.name);
  if ([spec, found].some((each) => each !== undefined && optionOf(each, 'guard') === 'off')) return [];

  const users = usersOf(network, deployment.services).filter(
    ({ definition }) => attachmentOf(definition.networks.get(network.key)).link_local_ips?.length,
  );
  if (users.length === 0) return [];
  return [
    `the link_local_ips of ${quotedNames(users)} would not work, because a container may send only from the addresses that overlayd has assigned. Remove them, or set "guard: off" in the network's driver_opts.`,
  ];
}

function refuseUnrestricted(deployment: Deployment): void {
  const lacking = deployment.networks.flatMap((network) => {
    const found = deployment.existing.get(network.name);
    if (found === undefined || network.kind === 'local') return [];

    // The driver applies `host-gateway=false` to its own host if the cluster's network lacks that option.
    const list = differencesOf(settingsOf(network), found).filter(
      ({ isRestriction, option }) =>
        isRestriction && (network.kind !== 'created' || option !== 'hostGateway'),
    );
    return list.length === 0 ? [] : { found, list };
  });
  if (lacking.length === 0) return;

  const messages = lacking.map(
    ({ found, list }) => `network "${found.name}" lacks a restriction of the Compose file: ${clauses(list)}`,
  );
  const fixes = lacking.map(({ found, list }) => correction(found, list, isWorker(deployment.cluster)));
  throw new OverlaydError('OVL_NETWORK_DIFFERS', messages.map(printable).join('\n'), {
    hint: printable([...fixes, UNCHANGED].join(' ')),
  });
}

const clauses = (list: readonly Difference[]): string => list.map(({ text }) => text).join('; ');

/** The command that creates a network which the cluster lacks. Undefined if none is needed or possible. */
export function creationOf(network: ProjectNetwork, deployment: Deployment): string | undefined {
  const spec = missingSpec(network, deployment);
  return spec && printable(createCommand(spec));
}

/** Like `creationOf`, but returns the network's settings. */
export function missingSpec(network: ProjectNetwork, deployment: Deployment): NetworkSpec | undefined {
  const { name, kind, definition } = network;
  const { existing, engine, cluster } = deployment;
  if (kind === 'local' || kind === 'created' || existing.has(name) || !NAME_PATTERN.test(name))
    return undefined;

  const isOnLan = isLanDriver(definition.driver) || isLanDriver(engine.byName.get(name)?.driver);
  if ((kind === 'external' && isOnLan) || isPredefined(network)) return undefined;
  return withSubnets(settingsOf(network), cluster);
}

/**
 * `networks create` chooses a subnet only for a network without IPv6, so the command proposes the missing
 * ones. The seed makes each run print the same command.
 */
function withSubnets({ spec, families }: NetworkSettings, { hosts, subnets }: Cluster): NetworkSpec {
  if (families[6] !== true && spec.subnet6 === undefined) return spec;

  const rng = new SeededRng(crc32([spec.name, ...hosts.map(({ name }) => name).sort()].join()));
  const subnet6 = spec.subnet6 ?? freeSubnet(6, subnets, rng)!;
  const subnet =
    families[4] === false ? undefined : (spec.subnet ?? freeSubnet(4, subnets, rng, routedPrefixes()));
  return { ...spec, subnet6, ...(subnet !== undefined && { subnet }) };
}

function creationWarning(network: ProjectNetwork, deployment: Deployment): string[] {
  const { name, kind } = network;
  const { cluster } = deployment;
  const creation = creationOf(network, deployment);
  // Only a host that uses an external network can see whether that is a network on the LAN.
  if (creation === undefined || (kind === 'external' && usedHere([network], deployment).length === 0))
    return [];

  const similar = didYouMean(name, cluster.networkNames);
  const what =
    kind === 'mapped'
      ? `network "${name}" does not exist${similar}. Create it`
      : `the external network "${name}" is not a network of overlayd${similar}. If it must connect several hosts, create it`;
  return [`${what}${isWorker(cluster) ? ' on an administrator' : ''}: ${creation}`];
}

function differenceWarnings(network: ProjectNetwork, deployment: Deployment): string[] {
  const found = deployment.existing.get(network.name);
  if (found === undefined || network.kind === 'created') return [];

  const list = differencesOf(settingsOf(network), found);
  const fix = correction(found, list, isWorker(deployment.cluster));
  return [
    ...(list.length === 0
      ? []
      : [`network "${found.name}" differs from the Compose file: ${clauses(list)}. ${fix}`]),
    ...(deployment.isRolledOut ? [] : dockerWarning(found)),
  ];
}

function dockerWarning({ name, docker }: ClusterNetwork): string[] {
  if (docker === undefined || docker.exists || docker.pending === true) return [];
  const what = `Docker on this host lacks overlayd's network "${name}"`;
  return [
    docker.problem === undefined
      ? `${what}. Create it: ${docker.command}`
      : `${what}: ${docker.problem}. "overlayd doctor" prints the fix.`,
  ];
}

/** Finds what still depends on the name that Compose or Swarm would give the default network. */
function renamingWarning({ name, definition, kind }: ProjectNetwork, deployment: Deployment): string[] {
  const { projectName, services } = deployment;
  const former = composeDefaultName(projectName);
  if (kind !== 'mapped' || definition.name !== former || name === former) return [];

  const users = services.filter((each) => mentions(each.definition, former));
  if (users.length === 0) return [];
  return [
    `the settings of ${quotedNames(users)} name the network "${former}", but the default network is "${name}". Change them, or run this command with "--network ${former}" on all hosts.`,
  ];
}
