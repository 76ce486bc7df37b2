/** Recognises the reverse proxies that take their routes from Docker's API, and says how each one changes. */
import { wordsOf } from '../named-hosts.ts';
import type { PlacedService } from '../placement.ts';
import type { ComposeService } from '../project.ts';
import { swarmProviderSettings } from '../swarm/swarm-only.ts';
import { isCalled } from './docker-api.ts';

/** Where the printed lines mount the directory of a network's discovery socket. */
export const VIEW_DIRECTORY = '/view';
const VIEW_SOCKET = `unix://${VIEW_DIRECTORY}/docker.sock`;
export const TRAEFIK_FLAG = `--providers.docker.endpoint=${VIEW_SOCKET}`;

const PROXY_NAME = /proxy|ingress|gateway|router/i;
const WEB_PORTS: ReadonlySet<unknown> = new Set([80, 443]);
/** These settings for Swarm have no counterpart, or the printed endpoint replaces them. */
const OBSOLETE_SETTING = /swarm(?:[._]endpoint)?$|swarmmode|refreshseconds/i;
/** Traefik 1 has no "providers" in its flags, and does not start with an unknown flag. */
const VERSION_1_PROVIDER = /^--docker(?:[.=]|$)/i;
const TRAEFIK_FILE = /^\/(?:etc\/traefik\/?|(?:etc\/traefik\/)?traefik\.(?:ya?ml|toml))$/;

export interface ProxyKind {
  /** Matches the name or the image of the proxy's service. */
  readonly program: RegExp;
  /** Whether a service asks this kind of proxy for a route. */
  readonly isRouted: (service: ComposeService) => boolean;
  /** The step that points the proxy at the mounted socket. A proxy without it cannot use discovery. */
  readonly endpointStep?: (proxy: ComposeService, network: string) => string;
}

export interface Proxy {
  readonly service: PlacedService;
  readonly kind: ProxyKind;
  /** The other services that ask for a route. */
  readonly routed: readonly PlacedService[];
}

export const TRAEFIK: ProxyKind = {
  program: /(?:^|[/_-])traefik$/,
  isRouted: (service) => hasTraefikRoute(labelsOf(service)),
  endpointStep: traefikStep,
};

const KINDS: readonly ProxyKind[] = [
  TRAEFIK,
  {
    program: /caddy-docker-proxy/,
    isRouted: (service) =>
      labelsOf(service)
        .keys()
        .some((key) => /^caddy(?:_\d+)?(?:\.|$)/.test(key)),
    endpointStep: (_, network) =>
      `set the variables "DOCKER_HOST=${VIEW_SOCKET}" and "CADDY_INGRESS_NETWORKS=${network}"`,
  },
  {
    // This proxy reads the environment of the containers, which discovery does not list.
    program: /nginx-proxy$|docker-gen$/,
    isRouted: ({ environment }) =>
      environment.has('VIRTUAL_HOST') || environment.has('VIRTUAL_HOST_MULTIPORTS'),
  },
];

export function knownKind(service: PlacedService): ProxyKind | undefined {
  return showsProviders(service.definition)
    ? TRAEFIK
    : KINDS.find(({ program }) => isCalled(service, program));
}

/** `readers` read Docker's API or discovery. Without a known proxy among them, names and ports decide. */
export function findProxies(
  services: readonly PlacedService[],
  readers: ReadonlySet<PlacedService>,
): Proxy[] {
  const looksLikeProxy = ({ name, definition }: PlacedService): boolean =>
    PROXY_NAME.test(name) || definition.ports.some(({ published }) => WEB_PORTS.has(Number(published)));
  const guessed = [...readers].filter(
    (service) => knownKind(service) === undefined && looksLikeProxy(service),
  );

  return KINDS.flatMap((kind) => {
    const routed = services.filter(({ definition }) => kind.isRouted(definition));
    const known = [...readers].filter((service) => knownKind(service) === kind);
    const found = known.length > 0 || routed.length === 0 ? known : guessed;
    return found.map((service) => ({ service, kind, routed: routed.filter((each) => each !== service) }));
  });
}

/** Whether the service has a route among the labels that only Swarm shows to Traefik. */
export function hasSwarmRoute({ definition }: PlacedService): boolean {
  return hasTraefikRoute(definition.deploy.labels ?? new Map<string, string>());
}

/** A configuration file hides Traefik's providers, but routes in deploy.labels need the one for Swarm. */
export function asksSwarm({ service: { definition }, kind, routed }: Proxy): boolean {
  if (showsProviders(definition)) return swarmProviderSettings(definition).length > 0;
  return kind === TRAEFIK && readsFile(definition) && routed.some(hasSwarmRoute);
}

/** Settings such as `exposedByDefault` must survive, because they keep containers private. */
export function swarmStep(proxy: ComposeService): string {
  const changes = swarmProviderSettings(proxy).map((setting) =>
    OBSOLETE_SETTING.test(setting)
      ? `remove ${setting}`
      : `rename ${setting} to ${setting.replace('swarm', 'docker').replace('SWARM', 'DOCKER')}`,
  );
  return changes.join('; ') || 'move the other settings of the provider "swarm" there, or remove swarmMode';
}

/** Traefik takes its settings from only one of a file, its flags and its environment. */
function traefikStep(proxy: ComposeService): string {
  if (readsFile(proxy))
    return `set "providers: { docker: { endpoint: '${VIEW_SOCKET}' } }" in its configuration file`;

  const words = wordsOf(proxy);
  const hasEndpoint = words.some((word) => /docker[._]endpoint/i.test(word));
  const instead = hasEndpoint ? ' in place of its present endpoint' : '';
  const hasVariables = showsProviders(proxy) && !words.some((word) => word.startsWith('--'));
  const flag = words.some((word) => VERSION_1_PROVIDER.test(word))
    ? `--docker.endpoint=${VIEW_SOCKET}`
    : TRAEFIK_FLAG;
  return hasVariables
    ? `set the variable "TRAEFIK_PROVIDERS_DOCKER_ENDPOINT=${VIEW_SOCKET}"${instead}`
    : `add Traefik's ${flag} to its command${instead}`;
}

function readsFile(proxy: ComposeService): boolean {
  const command = proxy.command ?? [];
  const isMounted = [...proxy.volumes, ...proxy.configs].some(({ target }) =>
    TRAEFIK_FILE.test(String(target)),
  );
  const isNamed = command.some((word) => /^--configfile/i.test(word));
  return !showsProviders(proxy) && (command.length === 0 || isNamed || isMounted);
}

/** Whether the flags or the environment select Traefik's providers for Docker or Swarm. */
function showsProviders(service: ComposeService): boolean {
  const provider = /^(?:--providers\.|traefik_providers_)(?:docker|swarm)|^--docker\.swarmmode/i;
  return wordsOf(service).some((word) => provider.test(word));
}

function hasTraefikRoute(labels: ReadonlyMap<string, string>): boolean {
  return labels.get('traefik.enable') !== 'false' && labels.keys().some((key) => /^traefik\./i.test(key));
}

function labelsOf({ labels, deploy }: ComposeService): Map<string, string> {
  return new Map([...(deploy.labels ?? []), ...labels]);
}
