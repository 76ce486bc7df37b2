/**
 * Decides which stored entries a change replaces, so that several Compose projects can share a network.
 *
 *   `project`       only the entries `PROJECT/…`
 *   `fileProject`   all entries, except those that may be of other projects and are not in the request
 *   neither         all entries
 *
 * Compose rejects a service `*`, so a Compose file that lacks this entry does not remove it.
 *
 * The name of an entry shows its owner, because a stored entry has no field for that.
 */
import {
  EVERY_CONTAINER,
  POLICY_LISTS,
  formatRule,
  parseRules,
  projectName,
  quote,
} from '../../../proto/policy/rules.ts';
import { StoredRules } from '../../../proto/policy/stored-rules.ts';
import type { RuleEntry } from '../../../proto/policy/stored-rules.ts';
import { listed } from '../../platform/base/findings/limits.ts';
import { sortBy } from '../../platform/base/sort-by.ts';
import { entryJson, projectOf, summedEntries } from '../../overlay/policy/entries.ts';
import type { StoredEntry } from '../../overlay/policy/schemas.ts';
import { FlowJudge } from '../../inspect/flows/judge.ts';
import type { ContainerPolicy } from '../../inspect/flows/schemas.ts';
import { changesOf, checkSize, invalidRules, validEntries } from './changes.ts';
import type { RulesRequest } from './schemas.ts';

export interface ScopeInput {
  readonly stored: readonly RuleEntry[];
  /** The running containers of the network. */
  readonly containers: readonly ContainerPolicy[];
  /** False if the containers of a host are unknown. */
  readonly isComplete: boolean;
}

export interface ScopedChange {
  /** All entries of the network after the change. */
  readonly entries: readonly RuleEntry[];
  /** Those of them that come from the request. */
  readonly given: readonly RuleEntry[];
  readonly warnings: readonly string[];
}

/** Throws OverlaydError. */
export function scopedChange(request: RulesRequest, input: ScopeInput): ScopedChange {
  const { project } = request;
  const { given, kept, warnings } =
    project === undefined
      ? besideOtherProjects(request, input)
      : withinProject(request, validProject(project), input);
  const entries = sortBy([...given, ...kept], ({ name }) => name);
  checkSize(entries);
  return { entries, given, warnings };
}

interface Parts extends Omit<ScopedChange, 'entries'> {
  readonly kept: readonly RuleEntry[];
}

function validProject(text: string): string {
  const project = projectName(text);
  if (project !== undefined) return project;
  throw invalidRules({
    message: `${quote(text)} is not the name of a Compose project`,
    fix: 'Give the name that "docker compose ls" shows.',
  });
}

/** The valid entries of the request, without the rules that the containers have themselves. */
function withoutOwn(
  request: Pick<RulesRequest, 'entries' | 'own'>,
  stored: readonly RuleEntry[],
): RuleEntry[] {
  const owns = new Map(validEntries(request.own ?? []).map((entry) => [entry.name, entryJson(entry)]));
  const withEgress = new Set(stored.flatMap(({ name, allowOut }) => (allowOut === undefined ? [] : name)));
  const entries = validEntries(request.entries).map((entry): StoredEntry => {
    const [{ name, allow, allowOut, groups }, own] = [entryJson(entry), owns.get(entry.name)];
    const egress = allowOut?.filter((rule) => !own?.allowOut?.includes(rule));
    // An empty list would keep egress closed after the label is gone.
    const isOnlyOwn = own?.allowOut !== undefined && egress?.length === 0 && !withEgress.has(name);
    const ingress = allow?.filter((rule) => !own?.allow?.includes(rule));
    return { name, allow: ingress, allowOut: isOnlyOwn ? undefined : egress, groups };
  });
  return summedEntries(entries.filter((entry) => POLICY_LISTS.some((list) => entry[list] !== undefined)));
}

function besideOtherProjects(request: RulesRequest, input: ScopeInput): Parts {
  const [given, project] = [withoutOwn(request, input.stored), request.fileProject?.toLowerCase()];
  if ((project ?? request.services) === undefined) return { given, kept: [], warnings: [] };
  const names = new Set(given.map(({ name }) => name));
  const absent = input.stored.filter(({ name }) => !names.has(name));
  const kept = absent.filter(({ name }) => name === EVERY_CONTAINER);
  const warnings = kept.map(
    () => 'the entry "*" is kept, which applies to all containers. To remove it, add --all.',
  );
  if (project === undefined) return { given, kept, warnings };
  const users = projectsByEntry(input);
  const services = new Set(request.services?.map((name) => name.toLowerCase()));
  const isForeign = (name: string): boolean => {
    const owners = [...(projectOf(name) === undefined ? (users.get(name) ?? []) : [projectOf(name)])];
    // The entry may be for a project that is stopped, or for a container on a host that did not answer.
    if (owners.length === 0) return !input.isComplete || !services.has(name);
    return owners.every((owner) => owner !== undefined && owner !== project);
  };
  const foreign = absent.filter(({ name }) => name !== EVERY_CONTAINER && isForeign(name));
  const warning = `the file is for project ${quote(project)}, so the entries ${listed(foreign.map(({ name }) => name))} are kept, which may belong to other projects. To remove them, add --all.`;
  return {
    given,
    kept: [...kept, ...foreign],
    warnings: foreign.length === 0 ? warnings : [...warnings, warning],
  };
}

function withinProject(request: RulesRequest, project: string, input: ScopeInput): Parts {
  const { stored, containers } = input;
  const members = containers.filter((each) => each.project === project);
  const services = new Set(
    (request.services ?? members.map(({ workload }) => workload)).map((name) => name.toLowerCase()),
  );
  const [entries, own] = [validEntries(request.entries), validEntries(request.own ?? [])];
  refuseGroups(entries, services, members, project);
  const prefixed = (all: readonly RuleEntry[]): StoredEntry[] =>
    all.map((entry) => withPrefix(entryJson(entry), services, project));
  const all = withoutOwn({ entries: prefixed(entries), own: prefixed(own) }, stored);
  const isInScope = ({ name }: RuleEntry): boolean => projectOf(name) === project;

  // The output of `show` and `suggest` has the other projects too.
  const changed = new Set(changesOf(stored, all).map(({ name }) => name));
  const skipped = all.flatMap((entry) => (!isInScope(entry) && changed.has(entry.name) ? entry.name : []));
  if (skipped.length > 0 && request.services !== undefined)
    throw invalidRules({
      message: `the file changes ${listed(skipped)}, and --project ${project} changes only that project's services`,
      fix: 'Remove these entries from the file. Nothing was changed.',
    });
  const users = projectsByEntry(input);
  const leftovers = stored.flatMap(({ name }) =>
    projectOf(name) === undefined &&
    name !== EVERY_CONTAINER &&
    (services.has(name) || users.get(name)?.has(project))
      ? name
      : [],
  );
  const warnings = [
    skipped.length > 0 &&
      `the file's entries ${listed(skipped)} are not applied, because they are for no running service of project "${project}".`,
    leftovers.length > 0 &&
      `the entries ${listed(leftovers)} have no project, so they stay, and also apply to the containers of "${project}". Remove them from the output of "overlayd policy show NETWORK", and apply that file.`,
  ];
  return {
    given: all.filter(isInScope),
    kept: stored.filter((entry) => !isInScope(entry)),
    warnings: warnings.filter((warning) => warning !== false),
  };
}

/** With the prefix, the entry of a group would match nothing, and its containers would lose its rules. */
function refuseGroups(
  entries: readonly RuleEntry[],
  services: ReadonlySet<string>,
  members: readonly ContainerPolicy[],
  project: string,
): void {
  const workloads = new Set(members.map(({ workload }) => workload.toLowerCase()));
  const others = new Set([
    ...entries.flatMap((entry) => entryJson(entry).groups ?? []),
    ...members.flatMap(({ ownNames = [] }) => ownNames.filter((name) => !workloads.has(name))),
  ]);
  const group = entries.find(({ name }) => !name.includes('/') && services.has(name) && others.has(name));
  if (group === undefined) return;
  throw invalidRules({
    message: `"${group.name}" names a group or a container, and --project changes only the entries of services`,
    fix: `Put its rules under each service, or under "${project}/*" for all of them. Nothing was changed.`,
  });
}

/** Only the entries of the project get the prefix in their rules. */
function withPrefix(entry: StoredEntry, services: ReadonlySet<string>, project: string): StoredEntry {
  const qualified = (name: string): string =>
    services.has(name) && !name.includes('/') ? `${project}/${name}` : name;
  const name = qualified(entry.name);
  if (projectOf(name) !== project) return entry;
  const rulesOf = (texts: readonly string[] | undefined): string[] | undefined =>
    texts &&
    parseRules(texts.join()).value!.map(({ peer, ...rule }) =>
      formatRule({ ...rule, peer: peer.kind === 'name' ? { ...peer, name: qualified(peer.name) } : peer }),
    );
  return { ...entry, name, allow: rulesOf(entry.allow), allowOut: rulesOf(entry.allowOut) };
}

/** The projects of the running containers to which each stored entry applies. */
function projectsByEntry({ stored, containers }: ScopeInput): Map<string, Set<string | undefined>> {
  const rules = new StoredRules(stored);
  const judge = new FlowJudge(containers, () => rules);
  const users = new Map<string, Set<string | undefined>>();
  for (const container of containers)
    for (const name of judge.listsOf(container).entries)
      users.set(name, (users.get(name) ?? new Set<string | undefined>()).add(container.project));
  return users;
}
