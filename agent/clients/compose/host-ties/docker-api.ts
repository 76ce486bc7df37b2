/**
 * Finds the services that read Docker's API, through the engine's socket or through a socket proxy. That API
 * shows only the containers of the host that has the socket.
 */
import { namedHosts, namesOf, textsOf } from '../named-hosts.ts';
import type { PlacedService } from '../placement.ts';

const ENGINE_SOCKET = /\/(?:docker|podman)\.sock$/;
const SOCKET_DIRECTORY = /^(?:\/var)?\/run(?:\/podman)?\/?$/;
const DISCOVERY_MOUNT = /\/discovery\/([\w.-]+)(?:\/|\/docker\.sock)?$/;
const SOCKET_PROXY = /(?:socket|docker)[-_]?proxy|docker[-_]?sock|socat/i;

export interface ApiReader {
  readonly service: PlacedService;
  /** The service through which the reader gets the API. Undefined if it has the socket itself. */
  readonly socketProxy: PlacedService | undefined;
}

export function isEngineSocket(path: string): boolean {
  return ENGINE_SOCKET.test(path) && !DISCOVERY_MOUNT.test(path);
}

/** The networks whose discovery API the service mounts. */
export function discoveredNetworks(service: PlacedService): string[] {
  return boundPaths(service).flatMap((path) => DISCOVERY_MOUNT.exec(path)?.[1] ?? []);
}

/**
 * `isKnownReader` is true for a program that is known to read the API. Such a program may name its socket
 * proxy in a file of its own, or mount the whole directory of the socket.
 */
export function apiReaders(
  services: readonly PlacedService[],
  isKnownReader: (service: PlacedService) => boolean,
): ApiReader[] {
  const hasSocket = (service: PlacedService): boolean =>
    service.definition['use_api_socket'] === true ||
    boundPaths(service).some(
      (path) => isEngineSocket(path) || (isKnownReader(service) && SOCKET_DIRECTORY.test(path)),
    );
  const holders = services.filter(hasSocket);
  const socketProxies = holders.filter(
    (holder) =>
      (isCalled(holder, SOCKET_PROXY) && !isKnownReader(holder)) ||
      services.some((client) => hasApiAddress(client, holder)),
  );

  return services.flatMap((service): ApiReader[] => {
    if (socketProxies.includes(service)) return [];
    if (holders.includes(service)) return [{ service, socketProxy: undefined }];
    const socketProxy = socketProxies.find(
      (proxy) => connectsTo(service, proxy) || (isKnownReader(service) && shareNetwork(service, proxy)),
    );
    return socketProxy === undefined ? [] : [{ service, socketProxy }];
  });
}

/** Whether the name or the image of a service tells that it is a certain program. */
export function isCalled({ name, definition: { image = '' } }: PlacedService, program: RegExp): boolean {
  return program.test(name) || program.test(image.replace(/[:@][^/]*$/, ''));
}

function boundPaths({ definition }: PlacedService): string[] {
  return definition.volumes.flatMap(({ type, source }) => (type === 'bind' ? (source ?? []) : []));
}

/** 2375 and 2376 are the ports of Docker's API. */
function hasApiAddress(client: PlacedService, { name, definition }: PlacedService): boolean {
  const text = textsOf(client.definition).join(' ');
  const names = namesOf(name, definition);
  const isAddress = (host: string): boolean =>
    text.includes(`DOCKER_HOST=tcp://${host}:`) ||
    ['2375', '2376'].some((port) => text.includes(`//${host}:${port}`));
  return client.name !== name && names.some(isAddress);
}

function connectsTo(client: PlacedService, { name, definition }: PlacedService): boolean {
  const hosts = [...namedHosts(client.definition)];
  // A client in a stack file may put the stack's name in front.
  return namesOf(name, definition).some((own) =>
    hosts.some((host) => host === own || host.endsWith(`_${own}`)),
  );
}

function shareNetwork(first: PlacedService, second: PlacedService): boolean {
  return first.definition.networks.keys().some((key) => second.definition.networks.has(key));
}
