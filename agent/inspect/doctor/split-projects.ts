/**
 * Finds a Compose project that runs on a bridge of this host, while its other part is on a network of the
 * cluster. That happens if Compose starts without the override of `overlayd compose`.
 *
 * A project may also have a bridge on purpose. A bridge therefore counts only if it has taken the place of
 * the cluster's network, which shows in one of two ways:
 *
 * - The cluster's network has the name that `overlayd compose` would have given the bridge.
 * - A container is only on bridges here, and another host has the same container on the cluster's network.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { nameKey } from '../../../proto/services/containers.ts';
import { splitProject } from '../../platform/base/findings/causes.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { listed, listedHosts } from '../../platform/base/findings/limits.ts';
import type { FdbEntry } from '../../overlay/networks/schemas.ts';
import type {
  BridgedProject,
  ComposeBridge,
  ComposeContainer,
} from '../../runtimes/docker/compose-projects.ts';
import type { Listing } from '../listings/schemas.ts';
import { rejoinAdvice } from './split-project-fix.ts';

/** With the time for Docker, this is less than "overlayd doctor --all" gives a host. */
const LISTING_MS = 4_500;
const DEFAULT_KEY = 'default';

type Member = Pick<FdbEntry, 'network' | 'owner' | 'name' | 'project'>;

export interface SplitProjectSources {
  readonly bridged: () => Promise<readonly BridgedProject[]>;
  /** The containers of these projects on all networks of the cluster. */
  readonly members: (projects: readonly string[]) => Promise<Listing<Member>>;
}

export async function splitProjectFindings(sources: SplitProjectSources): Promise<Finding[]> {
  const projects = await sources.bridged();
  if (projects.length === 0) return [];

  const names = projects.map(({ name }) => name);
  const listing = await Promise.race([sources.members(names), sleep(LISTING_MS, undefined, { ref: false })]);
  const members = Map.groupBy(listing?.rows ?? [], ({ project }) => project);
  const findings = projects.flatMap((project) => checkProject(project, members.get(project.name) ?? []));

  // Other checks report a host that is down or not ready.
  const isPartial = listing?.missing.some(({ reason }) => ['no-answer', 'too-many'].includes(reason)) ?? true;
  if (!isPartial) return limited(findings);
  const what = `not all hosts have answered whether they run a part of these Compose projects: ${listed(names)}`;
  return [
    ...limited(findings),
    { check: 'unchecked', severity: 'info', what, cure: 'Run the doctor again.' },
  ];
}

function checkProject(project: BridgedProject, members: readonly Member[]): Finding[] {
  const replaced = project.bridges
    .map((bridge) => ({ bridge, apart: membersApartFrom(bridge, project, members) }))
    .filter(({ apart }) => apart.length > 0);
  if (replaced.length === 0) return [];

  const bridges = replaced.map(({ bridge }) => bridge.name).sort();
  const apart = replaced.flatMap((each) => each.apart);
  const hosts = listedHosts(new Set(apart.map(({ owner = '' }) => owner)));
  const containers = project.containers.filter((each) => each.bridges.some((name) => bridges.includes(name)));
  const doubled = containers.filter((each) => copiesOf(each, apart).length > 0).map(({ name }) => name);

  const networks = named('network', new Set(apart.map(({ network }) => network)));
  const twice = doubled.length === 0 ? '' : `. Both parts have these containers: ${listed(doubled.sort())}`;
  const ofDefault = replaced.find(({ bridge }) => bridge.key === DEFAULT_KEY);
  const network = ofDefault && chosenNetwork(project, ofDefault.apart);
  return [
    {
      check: 'compose-bridge',
      severity: 'warn',
      id: splitProject(project.name),
      what: `Compose project "${project.name}" runs on this host's ${named('bridge', new Set(bridges))}, apart from its containers on ${networks} on ${hosts}, because Compose has not read a current override of "overlayd compose"${twice}`,
      cure: rejoinAdvice({ project: project.name, containers, bridges, network }),
    },
  ];
}

/** The project's containers on the cluster's network whose place the bridge has taken. */
function membersApartFrom(
  bridge: ComposeBridge,
  project: BridgedProject,
  members: readonly Member[],
): Member[] {
  const onBridge = project.containers.filter(({ bridges }) => bridges.includes(bridge.name));
  // If the same files have put a container on that network, they define both networks.
  const isBeside = (network: string): boolean =>
    project.containers.some(
      ({ otherNetworks, files }) =>
        otherNetworks.includes(network) && onBridge.some((each) => isDeepStrictEqual(each.files, files)),
    );
  const names = onBridge.length === 0 ? [] : usualNames(bridge, project).filter((name) => !isBeside(name));
  const ofName = members.filter(({ network }) => names.includes(network));
  if (ofName.length > 0) return ofName;

  const copies = onBridge
    .filter(({ otherNetworks }) => otherNetworks.length === 0)
    .filter(({ bridges }) => bridge.key === DEFAULT_KEY || bridges.length === 1)
    .flatMap((container) => copiesOf(container, members));
  const networks = new Set(copies.map(({ network }) => network));
  return members.filter(({ network }) => networks.has(network));
}

/** The names that "overlayd compose" gives this network without the flag --network. */
function usualNames({ name, key }: ComposeBridge, project: BridgedProject): string[] {
  return key === DEFAULT_KEY ? [name, project.name] : [name];
}

/** The value of --network with which the other hosts have placed the default network, if they needed one. */
function chosenNetwork(project: BridgedProject, apart: readonly Member[]): string | undefined {
  const usual = project.bridges.flatMap((bridge) => usualNames(bridge, project));
  return apart.find(({ network }) => !usual.includes(network))?.network;
}

function copiesOf(container: ComposeContainer, members: readonly Member[]): Member[] {
  return members.filter(({ name = '' }) => nameKey(name) === nameKey(container.name));
}

function named(noun: string, names: ReadonlySet<string>): string {
  return `${noun}${names.size === 1 ? '' : 's'} ${listed([...names].sort().map((name) => `"${name}"`))}`;
}
