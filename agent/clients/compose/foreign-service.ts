/**
 * What the override makes of the services of other hosts.
 *
 * Such a service is replaced by a placeholder without containers, so this host needs none of its volumes,
 * networks and files. The placeholder keeps the name, because other services may depend on it, and because
 * `up` then removes the containers of a service that has moved. Profiles would not do, because Compose
 * refuses a `depends_on` that names a disabled service.
 */
import { buildInputs, imageOf, shortName } from './images.ts';
import { literal } from './local-service.ts';
import { overriding, reset } from './merge-tags.ts';
import type { PlacedService } from './placement.ts';
import { FILE_KEYS } from './project.ts';
import type { ComposeService } from './project.ts';

/** The smallest official image. Only `up --pull` fetches it, and no container runs it. */
const LAST_RESORT_IMAGE = 'hello-world';
const BUILD_KEYS = ['build', 'image', 'platform', 'pull_policy'];
const NO_CONTAINERS = {
  // Compose refuses these two keys if they differ.
  scale: 0,
  deploy: { replicas: 0 },
  // Without this key, the service would be on the default network, which Compose would then need.
  network_mode: 'none',
  // `run` and `--scale` ignore the scale. Docker then prints this name, because no image has the program.
  entrypoint: ['/service-of-another-host'],
};

/** The override's entry for each service that does not run on `host`, by its name. */
export function foreignSettings(
  projectName: string,
  services: readonly PlacedService[],
  host: string,
): Map<string, object> {
  const local = services.filter(({ hosts }) => hosts.includes(host));
  const foreign = services.filter(({ hosts }) => !hosts.includes(host));
  const builders = neededBuilders(projectName, local, foreign);
  const entries = foreign.map((service) => {
    const image = builders.has(service) ? undefined : imageSettings(service, local);
    return [service.name, placeholder(service, image)] as const;
  });
  return new Map(entries);
}

/**
 * `up --pull always` overrules the pull policy of a placeholder, and fails if its image cannot be pulled. So
 * the placeholder names an image that this host needs anyway, if there is one.
 */
function imageSettings(service: PlacedService, local: readonly PlacedService[]): object {
  const lenders = local.map(({ definition }) => definition).filter(({ profiles }) => profiles.length === 0);
  const own = service.definition.build === undefined ? service.definition : undefined;
  const lender = lenders.find(({ image }) => image !== undefined) ?? own;
  return {
    image: literal(lender?.image ?? LAST_RESORT_IMAGE),
    ...(lender?.platform !== undefined && { platform: literal(lender.platform) }),
    pull_policy: 'never',
  };
}

/** Without `image`, the placeholder keeps the service's build. */
function placeholder({ definition }: PlacedService, image: object | undefined): object {
  const settings = { ...image, ...NO_CONTAINERS };
  // Compose runs the hook when it removes the containers of a service that has moved.
  const kept = [
    ...(image === undefined ? BUILD_KEYS : []),
    ...('pre_stop' in definition ? ['pre_stop'] : []),
  ];
  if (kept.length > 0) return keeping(definition, [...kept, 'profiles', 'depends_on'], settings);

  // The dependencies stay, because they may lead on to a service of this host.
  const { profiles, depends_on: dependencies } = definition;
  const awaited = Array.from(
    dependencies,
    ([name, { required }]) => [name, { condition: 'service_started', required }] as const,
  );
  return overriding({
    ...settings,
    ...(profiles.length > 0 && { profiles }),
    ...(awaited.length > 0 && { depends_on: new Map(awaited) }),
  });
}

/**
 * Removes every key that is not in `kept`. A copy of the kept values would not do, because their variables
 * may hold secrets, and may differ in a later command.
 */
function keeping(
  definition: ComposeService,
  kept: readonly string[],
  settings: typeof NO_CONTAINERS,
): object {
  const present = Object.keys(definition).filter((key) => !key.startsWith('x-') && !isEmpty(definition[key]));
  const removed = [...present, ...FILE_KEYS].filter((key) => !kept.includes(key));
  return {
    ...Object.fromEntries(removed.map((key) => [key, reset()])),
    ...settings,
    deploy: overriding(settings.deploy),
  };
}

function isEmpty(value: unknown): boolean {
  return value instanceof Map ? value.size === 0 : Array.isArray(value) && value.length === 0;
}

/** The services of other hosts that build an image which a service of this host runs or is built from. */
export function neededBuilders(
  projectName: string,
  local: readonly PlacedService[],
  foreign: readonly PlacedService[],
): Set<PlacedService> {
  const imageName = ({ name, definition }: PlacedService): string =>
    shortName(imageOf(projectName, name, definition));
  const builds = ({ definition }: PlacedService): boolean => definition.build !== undefined;
  const builtHere = new Set(local.filter(builds).map(imageName));

  // The loop also visits the builders that it adds.
  const users = new Set(local);
  for (const user of users) {
    const mounted = user.definition.volumes.filter(({ type }) => type === 'image');
    const names = [...buildInputs(user.definition), ...mounted.map(({ source = '' }) => source)];
    const needs = new Set([...names.map(shortName), ...(builds(user) ? [] : [imageName(user)])]);
    const lacking = needs.difference(builtHere);
    for (const other of foreign.filter(builds))
      if (lacking.has(`service:${other.name}`) || lacking.has(imageName(other))) users.add(other);
  }
  return users.difference(new Set(local));
}
