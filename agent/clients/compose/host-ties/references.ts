/** Warns of the settings that name another service, and work only if that service runs on the same host. */
import { listedHosts } from '../../../platform/base/findings/limits.ts';
import { networksOf } from '../networks.ts';
import type { ProjectNetwork } from '../networks.ts';
import type { PlacedService } from '../placement.ts';
import { containerReferences } from '../project.ts';
import { hostsOf, servicesThat } from '../service-groups.ts';

/** The fix concerns the target, so a few of the services that name it are enough. */
const NAMES_SHOWN = 3;

type Kind = 'container' | 'link' | 'condition';

interface Reference {
  /** The words between "has" and the target's name. */
  readonly setting: string;
  readonly target: PlacedService;
  readonly effect: string;
}

/** One warning names all services that have the same setting for the same target. */
export function referenceWarnings(
  services: readonly PlacedService[],
  networks: readonly ProjectNetwork[],
  kinds: readonly Kind[] = ['container', 'link', 'condition'],
): string[] {
  const byName = new Map(services.map((service) => [service.name, service]));
  const broken = services.flatMap((service) =>
    kinds
      .flatMap((kind) => referencesOf(service, byName, networks)[kind])
      .filter(({ target }) => service.hosts.some((host) => !target.hosts.includes(host)))
      .map((reference) => ({ service, ...reference })),
  );

  const causes = Map.groupBy(broken, ({ setting, target, effect }) => `${setting} ${target.name} ${effect}`);
  return Array.from(causes.values(), (group) => {
    const { setting, target, effect } = group[0]!;
    const users = [...new Set(group.map(({ service }) => service))];
    const hosts = hostsOf(users).difference(new Set(target.hosts));
    return `${servicesThat(users, 'has', 'have', NAMES_SHOWN)} ${setting} "${target.name}", which does not run on ${listedHosts(hosts)}. ${effect}`;
  });
}

function referencesOf(
  { definition }: PlacedService,
  byName: ReadonlyMap<string, PlacedService>,
  networks: readonly ProjectNetwork[],
): Record<Kind, Reference[]> {
  const reference = (
    setting: string,
    name: string,
    effect: (target: PlacedService) => string,
  ): Reference[] => {
    const target = byName.get(name);
    return target === undefined ? [] : [{ setting, target, effect: effect(target) }];
  };

  const containers = containerReferences(definition).flatMap(({ key, target }) =>
    reference(
      `${key} for`,
      target,
      () => 'Compose cannot start the project there, so give them the same hosts.',
    ),
  );
  const links = definition.links.flatMap((link) => {
    const [target = '', alias = target] = link.split(':');
    // The name of a service resolves on all hosts, so a link without an alias loses nothing.
    if (alias === target) return [];
    return reference(
      'links to',
      target,
      () => `The alias "${alias}" does not resolve there, so move it to the network aliases of "${target}".`,
    );
  });
  // Compose gives every dependency without a condition the condition service_started.
  const conditions = [...definition.depends_on].flatMap(([name, { condition = 'service_started' }]) => {
    if (condition === 'service_started') return [];
    return reference(`depends_on with ${condition} for`, name, (target) => {
      const fix =
        condition === 'service_healthy'
          ? `first run "${waitCommand(target, networks)}"`
          : `let "${name}" finish first`;
      return `Compose does not wait there, so ${fix}.`;
    });
  });
  return { container: containers, link: links, condition: conditions };
}

/** An external network may belong to one host, so any other network comes first. */
function waitCommand({ name, definition }: PlacedService, networks: readonly ProjectNetwork[]): string {
  const attached = networksOf(definition, networks).filter(({ kind }) => kind !== 'local');
  const network =
    attached.find(({ kind }) => kind !== 'external') ?? (attached.length === 1 ? attached[0] : undefined);
  return `overlayd wait --for service=${name}${network === undefined ? '' : ` --network ${network.name}`}`;
}
