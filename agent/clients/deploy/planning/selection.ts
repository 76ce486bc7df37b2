/** Chooses the services of a deployment, and puts each one after its dependencies. */
import { OverlaydError } from '../../../platform/base/errors.ts';
import { listed } from '../../../platform/base/findings/limits.ts';
import { printable } from '../../../platform/cli/output.ts';
import { didYouMean } from '../../../platform/config/nearest.ts';
import { reading } from '../../compose/files.ts';
import type { PlacedService } from '../../compose/placement.ts';
import { containerReferences } from '../../compose/project.ts';
import type { ComposeChoices } from '../host-compose.ts';
import type { OpenProject } from '../open-project.ts';

export interface Selection {
  /** The services that the user means. They include each one that shares a container of a named service. */
  readonly named: readonly PlacedService[];
  /** The same with all their dependencies. */
  readonly candidates: readonly PlacedService[];
  /** The profiles that Compose needs for them. */
  readonly profiles: readonly string[];
}

/** `names` are the arguments of the command. Throws OverlaydError. */
export async function selectServices(
  project: OpenProject,
  services: readonly PlacedService[],
  names: readonly string[],
  choices: ComposeChoices,
): Promise<Selection> {
  checkServiceNames(
    names,
    services.map(({ name }) => name),
  );

  const enabled = new Set(await enabledNames(project, services, choices));
  const isOn = (name: string): boolean => enabled.has(name) || names.includes(name);
  // The loop also visits the names that it adds.
  const meant = new Set(names.length > 0 ? names : enabled);
  for (const name of meant)
    for (const other of services.filter((each) => enabled.has(each.name)))
      if (containerReferences(other.definition).some(({ target }) => target === name)) meant.add(other.name);
  const candidates = withDependencies(services, [...meant], isOn);
  // Compose ignores COMPOSE_PROFILES once it gets a flag, so the flags then cover all candidates.
  const isEnough = candidates.every(({ name }) => enabled.has(name));
  const more = isEnough ? [] : candidates.flatMap(({ definition }) => definition.profiles.slice(0, 1));
  const named = candidates.filter(({ name }) => meant.has(name));
  return { named, candidates, profiles: [...new Set([...choices.profiles, ...more])] };
}

/** Throws OverlaydError. */
export function checkServiceNames(names: readonly string[], known: readonly string[]): void {
  const unknown = names.find((name) => !known.includes(name));
  if (unknown === undefined) return;
  const message = `the project has no service "${unknown}"${didYouMean(unknown, known)}`;
  throw new OverlaydError('OVL_USAGE', printable(message), {
    hint: printable(`Its services are ${listed(known)}.`),
    exitCode: 2,
  });
}

/** The variable COMPOSE_PROFILES may be in a file that only Compose reads. */
async function enabledNames(
  { compose, files }: OpenProject,
  services: readonly PlacedService[],
  { projectName, profiles }: ComposeChoices,
): Promise<string[]> {
  const known = new Set(services.flatMap(({ definition }) => definition.profiles));
  const unknown = profiles.find((profile) => profile !== '*' && !known.has(profile));
  if (unknown !== undefined) {
    const message = `the project has no profile "${unknown}"${didYouMean(unknown, known)}`;
    throw new OverlaydError('OVL_USAGE', printable(message), { hint: 'Correct --profile.', exitCode: 2 });
  }
  if (known.size === 0) return services.map(({ name }) => name);

  const { flags, variables } = reading(files, projectName);
  const all = [...flags, ...profiles.flatMap((profile) => ['--profile', profile])];
  return (await compose.config({ flags: all, variables, configFlags: ['--services'] })).match(/\S+/g) ?? [];
}

/**
 * The named services and their dependencies, each after its own. An optional dependency counts only if `isOn`
 * holds for it. Compose refuses a cycle.
 */
export function withDependencies(
  services: readonly PlacedService[],
  names: readonly string[],
  isOn: (name: string) => boolean = () => true,
): PlacedService[] {
  const seen = new Set<string>();
  const visit = (name: string): PlacedService[] => {
    const service = services.find((each) => each.name === name);
    if (service === undefined || seen.has(name)) return [];
    seen.add(name);
    const needed = [...service.definition.depends_on].filter(
      ([key, { required }]) => required !== false || isOn(key),
    );
    return [...needed.flatMap(([key]) => visit(key)), service];
  };
  return names.toSorted().flatMap(visit);
}
