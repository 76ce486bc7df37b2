/** Responds to the requests of Docker's API that reverse proxies and Prometheus send. It changes nothing. */
import type { ServerResponse } from 'node:http';
import { unescape } from 'node:querystring';
import { wallMs } from '../../platform/base/clock.ts';
import type { NetworkDefinition } from '../../overlay/networks/interface.ts';
import { ENGINE, SCOPE, VERSION, detailsOf, infoOf, networkOf } from './docker-json.ts';
import { subscriptionOf } from './events.ts';
import type { Subscription } from './events.ts';
import { BadRequest, lenientFiltersOf } from './filters.ts';
import { containerSelection, findContainer, networkPredicate } from './lists.ts';
import type { Entry } from './view.ts';

export interface ApiSource {
  readonly network: NetworkDefinition;
  /** Resolves to undefined if no complete list is available soon. */
  containers(isList: boolean): Promise<ReadonlyMap<string, Entry> | undefined>;
  streamEvents(subscription: Subscription): void;
}

interface ApiCall {
  readonly response: ServerResponse;
  readonly source: ApiSource;
  readonly query: URLSearchParams;
  /** The name or ID in the path. */
  readonly key: string;
}

const HEADERS = {
  'Api-Version': ENGINE.ApiVersion,
  'Content-Type': 'application/json',
  'Docker-Experimental': 'false',
  Ostype: ENGINE.Os,
  Server: `Docker/${ENGINE.Version} (${ENGINE.Os})`,
};
const PING_HEADERS = {
  ...HEADERS,
  'Builder-Version': '',
  'Cache-Control': 'no-cache, no-store, must-revalidate',
  'Content-Type': 'text/plain; charset=utf-8',
  Pragma: 'no-cache',
  Swarm: 'inactive',
};
const [OPEN, COMMA, CLOSE] = [Buffer.from('['), Buffer.from(','), Buffer.from(']')];

const ROUTES: readonly (readonly [path: RegExp, handle: (call: ApiCall) => void | Promise<void>])[] = [
  [/^\/_ping$/, ({ response }): void => void response.writeHead(200, PING_HEADERS).end('OK')],
  [/^\/version$/, ({ response }): void => send(response, VERSION)],
  [/^\/info$/, showInfo],
  [/^\/networks\/?$/, listNetworks],
  [/^\/networks\/([^/]+)$/, inspectNetwork],
  [/^\/containers\/json$/, listContainers],
  [/^\/containers\/(\/?[^/]+)\/json$/, inspectContainer],
  [/^\/events$/, streamEvents],
];

export async function respond(response: ServerResponse, source: ApiSource): Promise<void> {
  const { method, url = '' } = response.req;
  if (method !== 'GET' && method !== 'HEAD')
    return refuse(response, 403, 'this Docker API of overlayd is read-only');

  const [, path = '', query] = /^(?:\/v1\.\d+)?([^?]*)\??(.*)/.exec(url) ?? [];
  const [pattern, handle] = ROUTES.find(([each]) => each.test(path)) ?? [];
  if (pattern === undefined || handle === undefined) {
    const message = `this Docker API of overlayd has only the containers of network "${source.network.name}"`;
    return refuse(response, 404, message);
  }

  const key = unescape(pattern.exec(path)?.[1] ?? '');
  try {
    await handle({ response, source, query: new URLSearchParams(query), key });
  } catch (error) {
    if (!(error instanceof BadRequest)) throw error;
    refuse(response, 400, error.message);
  }
}

/** For a response that is of use without its containers, and so must not fail while they are incomplete. */
async function knownContainers(source: ApiSource): Promise<Entry[]> {
  return [...((await source.containers(true))?.values() ?? [])];
}

async function showInfo({ response, source }: ApiCall): Promise<void> {
  send(response, infoOf(await knownContainers(source), wallMs()));
}

async function listNetworks(call: ApiCall): Promise<void> {
  const { response, source, query } = call;
  const filters = lenientFiltersOf(query);
  const passes = networkPredicate(filters, source.network);

  const containers = filters.has('dangling') ? await source.containers(true) : new Map();
  if (containers === undefined) return refuseIncomplete(call);
  send(response, passes({ isUsed: containers.size > 0 }) ? [networkOf(source.network, [])] : []);
}

async function inspectNetwork({ response, source, query, key }: ApiCall): Promise<void> {
  const { network } = source;
  const isFound =
    (key === network.name || network.id.startsWith(key)) && (query.get('scope') || SCOPE) === SCOPE;
  if (!isFound) return refuse(response, 404, `network ${key} not found`);
  send(response, networkOf(network, await knownContainers(source)));
}

async function listContainers(call: ApiCall): Promise<void> {
  const { response, source, query } = call;
  const select = containerSelection(query, source.network);
  const containers = await source.containers(true);
  if (containers === undefined) return refuseIncomplete(call);

  const rows = select([...containers.values()]).flatMap(({ summary }) => [COMMA, summary]);
  const parts = [OPEN, ...rows.slice(1), CLOSE];
  response.writeHead(200, {
    ...HEADERS,
    'Content-Length': parts.reduce((sum, { length }) => sum + length, 0),
  });
  response.cork();
  for (const part of parts) response.write(part);
  response.end();
}

async function inspectContainer(call: ApiCall): Promise<void> {
  const { response, source, key } = call;
  const containers = await source.containers(false);
  if (containers === undefined) return refuseIncomplete(call);

  const found = findContainer(containers, key);
  if (found === undefined) return refuse(response, 404, `No such container: ${key}`);
  send(response, detailsOf(found, source.network));
}

async function streamEvents(call: ApiCall): Promise<void> {
  const { response, source, query } = call;
  const subscription = subscriptionOf(query);
  if ((await source.containers(true)) === undefined) return refuseIncomplete(call);

  response.writeHead(200, HEADERS).flushHeaders();
  if (response.req.method === 'HEAD') response.end();
  else source.streamEvents(subscription);
}

function send(response: ServerResponse, body: object, status = 200): void {
  response.writeHead(status, HEADERS).end(JSON.stringify(body));
}

function refuse(response: ServerResponse, status: number, message: string): void {
  send(response, { message }, status);
}

function refuseIncomplete({ response, source }: ApiCall): void {
  const message = `overlayd does not have all containers of network "${source.network.name}" yet; try again`;
  refuse(response, 503, message);
}
