/**
 * Finds containers that share a name on a network although they seem unrelated. Connections to such a name
 * are balanced like those to any service. There are two kinds:
 *
 *   copies     Several containers have one container name. A runtime keeps names unique on its host, so they
 *              are replicas or an accident, and only the operator can tell which.
 *   projects   Containers of different Compose projects have one name or alias, such as `db`.
 *
 * A label that declares replicas ends both. A container whose project is unknown may belong to any project.
 */
import { WireError, encodeText } from '../../../proto/bytes.ts';
import { decodeNames } from '../../../proto/policy/names-record.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import type { StateNode } from '../../../proto/state/interface.ts';
import { ENDPOINT_NAME_MAX_BYTES } from '../../../proto/state/values/endpoint.ts';
import { macKeyHex } from '../../../proto/state/values/mac.ts';
import type { ForwardingView } from '../../../proto/view/forwarding.ts';
import { namesOf } from '../../../proto/view/network-table.ts';
import type { Winner } from '../../../proto/view/network-table.ts';
import { SHORT_ID } from '../../../proto/services/services.ts';

export interface ConflictSources {
  readonly view: Pick<ForwardingView, 'winners' | 'ipOwner'>;
  readonly state: Pick<StateNode, 'claims'>;
}

export interface ConflictingContainer {
  readonly name: string;
  readonly host: string;
  readonly project?: string;
}

export interface NameConflict {
  readonly kind: 'copies' | 'projects';
  /** The names in lower case that lead to the containers, sorted. */
  readonly names: readonly string[];
  readonly containers: readonly ConflictingContainer[];
  /** One of the projects has another service on the network, which probably connects to the name. */
  readonly hasClients?: boolean;
  /** The copies have an alias, which they would still share after a renaming. */
  readonly hasAlias?: boolean;
}

interface Candidate {
  readonly endpoint: Winner;
  readonly name: string;
  /** The container's name and aliases, without its ID. */
  readonly names: readonly string[];
  readonly id: string | undefined;
  readonly composed: ComposedName | undefined;
  readonly announcedProject: string | undefined;
}

/** The parts of a container name that Compose has chosen. */
interface ComposedName {
  readonly project: string;
  readonly service: string;
  readonly number: string;
}

/** Compose 1 and podman-compose join with underscores. A container that is being replaced has a prefix. */
const COMPOSED_NAME = /^(?:[0-9a-f]{12}_)?(.+)[-_](\d+)$/;
/** A record cuts a long name at the start of a character, which has up to four bytes. */
const CUT_NAME_MIN_BYTES = ENDPOINT_NAME_MAX_BYTES - 3;

export function nameConflicts(sources: ConflictSources, vni: number): NameConflict[] {
  const candidates = [...sources.view.winners(vni)]
    .filter(isSettled)
    .map((endpoint) => candidateOf(endpoint, announcedProject(sources, vni, endpoint)));
  return [...copiesAmong(candidates), ...projectsAmong(candidates)];
}

/**
 * A container that is stopping, or whose host is down, is usually being replaced. A starting container
 * without aliases has not been inspected yet, so its labels are unknown.
 */
function isSettled({ name, held, role, aliases = [] }: Winner): boolean {
  if (name === '' || held || role?.health === 'draining') return false;
  return role?.health !== 'starting' || aliases.length > 0;
}

function announcedProject(
  { view, state }: ConflictSources,
  vni: number,
  { owner, ips }: Winner,
): string | undefined {
  const assigned = ips.find(({ isAssigned }) => isAssigned);
  const holder = assigned && view.ipOwner(vni, assigned.ip);
  if (holder?.owner !== owner) return undefined;

  const claim = state.claims(vni, TABLE.policyNames, macKeyHex(holder.mac)).find((c) => c.owner === owner);
  try {
    return claim && decodeNames(claim.value).project;
  } catch (error) {
    if (error instanceof WireError) return undefined;
    throw error;
  }
}

function candidateOf(endpoint: Winner, project: string | undefined): Candidate {
  const { aliases = [] } = endpoint;
  const given = endpoint.name.toLowerCase();
  const mayBeCut = encodeText(given).length >= CUT_NAME_MIN_BYTES;
  const whole = mayBeCut ? aliases.find((alias) => alias !== given && alias.startsWith(given)) : undefined;
  const all = new Set(whole === undefined ? namesOf(endpoint) : aliases);
  return {
    endpoint,
    name: whole ?? endpoint.name,
    names: [...all].filter((name) => !SHORT_ID.test(name)),
    id: aliases.findLast((alias) => SHORT_ID.test(alias)),
    composed: composedName(whole ?? given, aliases),
    announcedProject: project,
  };
}

/**
 * Reads PROJECT-SERVICE-NUMBER, where the service is an alias. That is the only source of the project for
 * Podman, which passes no labels to its plugins, and for hosts that do not announce projects.
 */
function composedName(name: string, aliases: readonly string[]): ComposedName | undefined {
  const [, stem, number] = COMPOSED_NAME.exec(name) ?? [];
  if (stem === undefined || number === undefined) return undefined;
  // The services `blue-web` and `green-web` of one project may both have the alias `web`.
  const [service] = aliases
    .filter((alias) => stem.endsWith(`-${alias}`) || stem.endsWith(`_${alias}`))
    .sort((a, b) => b.length - a.length);
  return service === undefined ? undefined : { project: stem.slice(0, -service.length - 1), service, number };
}

function copiesAmong(candidates: readonly Candidate[]): NameConflict[] {
  const groups = groupedBy(candidates, ({ name, composed }) => [
    composed ? `${composed.project}-${composed.service}-${composed.number}` : name.toLowerCase(),
  ]);
  return [...groups.values()].flatMap((group): NameConflict | [] => {
    // One container can have two interfaces on a network. Docker and Podman can each have the name.
    const hosts = new Set(group.map(({ endpoint }) => endpoint.owner));
    const ids = new Set(group.flatMap(({ id }) => id ?? []));
    if ((hosts.size < 2 && ids.size < 2) || group.every(isDeclared)) return [];
    if (new Set(group.flatMap((each) => each.announcedProject ?? [])).size === group.length) return [];

    const shared = [...groupedBy(group, ({ names }) => names)].filter(([, { length }]) => length > 1);
    if (shared.length === 0) return [];
    const containers = sorted(group.map(({ name, endpoint }) => ({ name, host: endpoint.owner })));
    const names = shared.map(([name]) => name).sort();
    // A record does not show an alias that equals the container's name, but Compose always adds an alias.
    const hasAlias = group.some(
      (each) => each.announcedProject !== undefined || names.some((name) => name !== each.name.toLowerCase()),
    );
    return { kind: 'copies', names, containers, hasAlias };
  });
}

function projectsAmong(candidates: readonly Candidate[]): NameConflict[] {
  const byProject = groupedBy(candidates, (each) =>
    [each.announcedProject ?? each.composed?.project ?? []].flat(),
  );
  return [...groupedBy(candidates, ({ names }) => names)].flatMap(([name, sharing]): NameConflict | [] => {
    if (sharing.length < 2 || isOneService(sharing)) return [];
    const containers = withProjects(name, sharing);
    if (new Set(containers.map(({ project }) => project)).size < 2) return [];

    const hasClients = containers.some(({ project = '' }) =>
      byProject.get(project)?.some(({ names }) => !names.includes(name)),
    );
    return { kind: 'projects', names: [name], containers: sorted(containers), hasClients };
  });
}

/**
 * The containers whose project is known. A container whose own name is a Compose service of the others counts
 * too, because Compose would not give a replica that name.
 */
function withProjects(name: string, sharing: readonly Candidate[]): ConflictingContainer[] {
  // A chosen name may only look like one of Compose. If a label is missing, all projects come from names.
  const areAnnounced = sharing.every((each) => each.announcedProject !== undefined);
  const isComposeService = sharing.some(({ composed }) => composed?.service === name);
  return sharing.flatMap((each): ConflictingContainer | [] => {
    const project = (areAnnounced ? undefined : each.composed?.project) ?? each.announcedProject;
    const container = { name: each.name, host: each.endpoint.owner };
    if (project !== undefined) return { ...container, project };
    return isComposeService && each.name.toLowerCase() === name ? container : [];
  });
}

function isDeclared({ endpoint: { role } }: Candidate): boolean {
  return role?.isLabelled === true || role?.isRoundRobin === true;
}

/** Containers whose labels name different services are not replicas of each other. */
function isOneService(sharing: readonly Candidate[]): boolean {
  const labels = sharing.flatMap(({ endpoint: { role, aliases } }) =>
    role?.isLabelled ? [aliases?.[0]] : [],
  );
  return sharing.every(isDeclared) && new Set(labels).size < 2;
}

function groupedBy(
  candidates: readonly Candidate[],
  keysOf: (candidate: Candidate) => readonly string[],
): Map<string, Candidate[]> {
  const groups = new Map<string, Candidate[]>();
  for (const candidate of candidates)
    for (const key of keysOf(candidate)) groups.getOrInsertComputed(key, () => []).push(candidate);
  return groups;
}

/** The order is the same on all hosts, so that `doctor --all` joins their findings. */
function sorted(containers: readonly ConflictingContainer[]): ConflictingContainer[] {
  const key = ({ project, host, name }: ConflictingContainer): string => `${project} ${host} ${name}`;
  return containers.toSorted((a, b) => (key(a) < key(b) ? -1 : 1));
}
