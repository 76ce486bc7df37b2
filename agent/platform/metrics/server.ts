/**
 * HTTP listener for `/metrics`, `/healthz`, `/readyz` and the page; GET and HEAD only.
 *
 * Unlike the admin socket it may be reachable by any user (loopback by default), so it is read-only.
 */
import { createServer } from 'node:http';
import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import { formatHostPort } from '../config/address.ts';
import { OverlaydError } from '../base/errors.ts';
import { reasonOf } from '../base/reason.ts';
import { describeHolders, tcpPortHolders } from '../io/holders.ts';
import type { Log } from '../base/log.ts';
import { setting } from '../base/setting.ts';
import type { Metrics } from './registry.ts';

/** The packet loop is considered hung after this time without a heartbeat; it sends several a second. */
const HEARTBEAT_MAX_MS = 5_000;
const REQUEST_TIMEOUT_MS = 5_000;
const CONNECTIONS_MAX = 64;

export interface MetricsServer {
  /** The requested port, or the one chosen by the kernel for port 0. */
  readonly port: number;
  close(): Promise<void>;
}

export interface Health {
  /** Milliseconds since the last heartbeat of the packet loop. */
  heartbeatAgeMs(): number;
  /** Why the daemon is not ready; undefined when ready. */
  notReady(): string | undefined;
}

export interface MetricsServerOptions {
  /** Shared by the process, because each set monitors the event loop until the process ends. */
  readonly metrics: Metrics;
  /** undefined during the start, when all responses are 503. */
  readonly health: () => Health | undefined;
  /** For all other paths. */
  readonly site?: () => Site | undefined;
  readonly log: Log;
}

export interface Answer {
  readonly status: number;
  readonly type: string;
  readonly body: string;
  readonly headers?: Readonly<Record<string, string>>;
}

export interface Site {
  /** undefined: there is nothing at this path. */
  answer(request: IncomingMessage): Promise<Answer | undefined>;
}

/** Throws OverlaydError if the address cannot be bound. */
export async function startMetrics(
  address: { readonly host: string; readonly port: number },
  options: MetricsServerOptions,
): Promise<MetricsServer> {
  const server = createServer(
    { requestTimeout: REQUEST_TIMEOUT_MS, headersTimeout: REQUEST_TIMEOUT_MS, maxHeaderSize: 8192 },
    (request, response) => void serve(request, response, options),
  );
  server.maxConnections = CONNECTIONS_MAX;
  await listen(server, address);
  const bound = server.address();
  return {
    port: typeof bound === 'object' && bound !== null ? bound.port : address.port,
    close: () =>
      new Promise((resolve) => {
        server.close(() => resolve());
        server.closeAllConnections();
      }),
  };
}

function listen(server: Server, { host, port }: { host: string; port: number }): Promise<void> {
  return new Promise((resolve, reject) => {
    server.on('error', (error: NodeJS.ErrnoException) => {
      reject(listenError(error, host, port));
    });
    server.listen(port, host, resolve);
  });
}

function listenError(error: NodeJS.ErrnoException, host: string, port: number): OverlaydError {
  const where = formatHostPort(host, port);
  const options = { hint: `Set ${setting('metrics-addr')} to another IP:PORT, or to none.`, cause: error };
  if (error.code !== 'EADDRINUSE') {
    return new OverlaydError(
      'OVL_METRICS_ADDR_FAILED',
      `cannot listen on ${where} for metrics: ${reasonOf(error)}`,
      options,
    );
  }
  const who = describeHolders(tcpPortHolders(port)) ?? 'another process';
  return new OverlaydError(
    'OVL_PORT_TAKEN',
    `TCP port ${port} on ${host} (metrics) is in use by ${who}`,
    options,
  );
}

async function serve(
  request: IncomingMessage,
  response: ServerResponse,
  options: MetricsServerOptions,
): Promise<void> {
  let answer: Answer;
  try {
    answer = await answerTo(request, options);
  } catch (err) {
    options.log.error({ err }, 'metrics request failed');
    answer = text(500, 'failed');
  }
  response.writeHead(answer.status, {
    ...answer.headers,
    'content-type': answer.type,
    'content-length': Buffer.byteLength(answer.body),
    ...(answer.status === 405 && { allow: 'GET, HEAD' }),
  });
  response.end(request.method === 'HEAD' ? undefined : answer.body);
}

async function answerTo(
  request: IncomingMessage,
  { metrics, health: healthNow, site }: MetricsServerOptions,
): Promise<Answer> {
  if (request.method !== 'GET' && request.method !== 'HEAD')
    return text(405, 'only GET and HEAD are supported');
  const health = healthNow();
  if (health === undefined) return text(503, 'starting');
  switch (request.url?.split('?', 1)[0]) {
    case '/metrics':
      return { status: 200, type: metrics.contentType, body: await metrics.render() };
    case '/healthz': {
      const ageMs = Math.round(health.heartbeatAgeMs());
      return ageMs <= HEARTBEAT_MAX_MS
        ? text(200, 'ok')
        : text(503, `the packet loop has not responded for ${ageMs} ms`);
    }
    case '/readyz': {
      const notReady = health.notReady();
      return notReady === undefined ? text(200, 'ready') : text(503, `not ready: ${notReady}`);
    }
    default:
      return (await site?.()?.answer(request)) ?? text(404, 'not found');
  }
}

function text(status: number, body: string): Answer {
  return { status, type: 'text/plain; charset=utf-8', body: `${body}\n` };
}
