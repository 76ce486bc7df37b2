/**
 * HTTPS requests to the API server with the credentials of a service account.
 *
 * The kubelet replaces the token and the CA bundle while the pod runs, so both files are read for each
 * request. Each request has its own connection, so that none inherits a dead connection or an outdated
 * replica. Resumed TLS sessions make that cheap for the server.
 */
import { readFile } from 'node:fs/promises';
import type { IncomingMessage } from 'node:http';
import { Agent, request } from 'node:https';
import { isIPv6 } from 'node:net';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import type { TLSSocket } from 'node:tls';
import { monotonicMs } from '../../../platform/base/clock.ts';
import { reasonOf } from '../../../platform/base/reason.ts';
import { setting } from '../../../platform/base/setting.ts';
import {
  KubernetesError,
  UNTRUSTED,
  invalidResponse,
  refusal,
  statusSchema,
  unreachable,
  untrusted,
} from './errors.ts';
import type { Operation } from './errors.ts';
import type { Resource } from './interface.ts';
import { secureContextsFor } from './trust.ts';

export interface ApiServer {
  /** A name or an IP address, without brackets. */
  readonly host: string;
  readonly port: number;
  /** The directory with the files `token` and `ca.crt`. */
  readonly accountDir: string;
}

export const LIMITS = {
  /** The longest time for a request, and for the start of a watch. */
  requestMs: 30_000,
  responseBytes: 64 << 20,
  /** etcd stores objects of up to 1.5 MiB, and their JSON form is larger. */
  eventBytes: 8 << 20,
  pageSize: 250,
  objects: 200_000,
  /** The API server is asked to end a watch after this time, or up to a quarter later. */
  watchSeconds: 35,
  /** The same for a copy that is in doubt. The API server sends a bookmark two seconds before the end. */
  shortWatchSeconds: 4,
  /** The longest time for a probe, and by which the end of a watch may be late. */
  graceMs: 10_000,
  /** The time in which a working watch delivers a change. */
  catchUpMs: 1_000,
  retryFirstMs: 250,
  retryLastMs: 7_500,
  /** A longer `Retry-After` is cut to this time. */
  retryAfterMs: 30_000,
};
export type Limits = Readonly<typeof LIMITS>;

export interface ApiRequest extends Operation {
  readonly path: string;
  readonly body?: object;
  /** The body is a strategic merge patch, and not a JSON merge patch. */
  readonly isStrategic?: boolean;
  readonly signal: AbortSignal;
  /** Replaces `requestMs`. */
  readonly timeoutMs?: number;
}

export function pathOf(resource: Resource<unknown>, name?: string): string {
  const { apiVersion, namespace, plural } = resource;
  const scope = namespace === undefined ? [] : ['namespaces', namespace];
  const parts = [...scope, plural, ...(name === undefined ? [] : [name])].map(encodeURIComponent);
  return `/${apiVersion.includes('/') ? 'apis' : 'api'}/${apiVersion}/${parts.join('/')}`;
}

export class Transport {
  readonly limits: Limits;
  /** "HOST:PORT", for messages. */
  readonly address: string;
  readonly #server: ApiServer;
  /** An agent keeps TLS sessions, which must not outlast the CA bundle that has verified them. */
  #trust: { readonly bundle: string; readonly agents: readonly Agent[] } | undefined;
  /**
   * The last refusal with `Retry-After` of each operation. Until its time ends, requests fail with it at
   * once.
   */
  readonly #postponed = new Map<string, { readonly error: KubernetesError; readonly untilMs: number }>();

  constructor(server: ApiServer, limits: Limits) {
    this.#server = server;
    this.limits = limits;
    this.address = `${isIPv6(server.host) ? `[${server.host}]` : server.host}:${server.port}`;
  }

  /** Returns the body, which is undefined if it is not JSON, and the error for any status but 200. */
  async exchange(call: ApiRequest): Promise<{ body: unknown; error?: KubernetesError }> {
    return this.#resultOf(call, await this.#send(call));
  }

  /** Returns the body of a successful response. */
  async json(call: ApiRequest): Promise<unknown> {
    const { body, error } = await this.exchange(call);
    if (error !== undefined) throw error;
    return body;
  }

  /**
   * Resolves when a successful response begins. Its lines end with an error if the response outlasts
   * `durationMs`.
   */
  async lines(call: ApiRequest, durationMs: number): Promise<AsyncIterable<unknown>> {
    const response = await this.#send(call, durationMs + this.limits.graceMs);
    if (response.statusCode !== 200) throw (await this.#resultOf(call, response)).error!;
    return this.#linesOf(call, response);
  }

  /** Returns the error for a refusal, and notes the time for which the server has asked to wait. */
  refused(operation: Operation, status: number, body: unknown, retryAfter?: string): KubernetesError {
    const { message = '', details } = statusSchema.safeParse(body).data ?? {};
    const error = refusal(operation, status, message);
    const seconds = Number(retryAfter ?? details?.retryAfterSeconds);
    if (seconds > 0) {
      const untilMs = monotonicMs() + Math.min(seconds * 1000, this.limits.retryAfterMs);
      this.#postponed.set(nameOf(operation), { error, untilMs });
    }
    return error;
  }

  /** Waits for the end of the operation's `Retry-After`. */
  async whenAllowed(operation: Operation, signal: AbortSignal): Promise<void> {
    for (let waitMs; (waitMs = this.#waitMs(operation)) > 0;) await pause(waitMs, undefined, { signal });
  }

  #waitMs(operation: Operation): number {
    return (this.#postponed.get(nameOf(operation))?.untilMs ?? -Infinity) - monotonicMs();
  }

  async #resultOf(call: ApiRequest, response: IncomingMessage): ReturnType<Transport['exchange']> {
    const body = await this.#bodyOf(call, response);
    if (response.statusCode === 200) return { body };
    return { body, error: this.refused(call, response.statusCode!, body, response.headers['retry-after']) };
  }

  async *#linesOf(call: ApiRequest, response: IncomingMessage): AsyncIterable<unknown> {
    const { eventBytes } = this.limits;
    let parts: Buffer[] = [];
    let bytes = 0;
    for await (let chunk of this.#chunksOf(response)) {
      for (let end = chunk.indexOf('\n'); end >= 0; end = chunk.indexOf('\n')) {
        yield parseJson(Buffer.concat([...parts, chunk.subarray(0, end)]));
        [parts, bytes, chunk] = [[], 0, chunk.subarray(end + 1)];
      }
      parts.push(chunk);
      bytes += chunk.length;
      if (bytes > eventBytes) throw invalidResponse(call, `an event has more than ${eventBytes} bytes`);
    }
  }

  async #bodyOf(call: ApiRequest, response: IncomingMessage): Promise<unknown> {
    const { responseBytes } = this.limits;
    const parts: Buffer[] = [];
    let bytes = 0;
    for await (const chunk of this.#chunksOf(response)) {
      bytes += chunk.length;
      if (bytes > responseBytes) throw invalidResponse(call, `it has more than ${responseBytes} bytes`);
      parts.push(chunk);
    }
    return parseJson(Buffer.concat(parts));
  }

  async *#chunksOf(response: IncomingMessage): AsyncIterable<Buffer> {
    try {
      yield* response;
    } catch (cause) {
      throw unreachable(this.address, cause);
    }
  }

  /** With `streamMs`, the body of a successful response has that time from its start. */
  async #send(call: ApiRequest, streamMs?: number): Promise<IncomingMessage> {
    if (this.#waitMs(call) > 0) throw this.#postponed.get(nameOf(call))!.error;
    const token = (await this.#accountFile('token')).trim();
    const bundle = await this.#accountFile('ca.crt');
    if (this.#trust?.bundle !== bundle) {
      const agents = secureContextsFor(bundle).map((secureContext) => new Agent({ secureContext }));
      this.#trust = { bundle, agents };
    }
    let first: unknown;
    for (const agent of this.#trust.agents) {
      try {
        return await this.#sendWith(agent, token, call, streamMs);
      } catch (error) {
        if ((error as KubernetesError).code !== UNTRUSTED) throw error;
        first ??= error;
      }
    }
    throw first;
  }

  #sendWith(agent: Agent, token: string, call: ApiRequest, streamMs?: number): Promise<IncomingMessage> {
    const { verb, path, body, isStrategic = false, signal, timeoutMs = this.limits.requestMs } = call;
    const { host, port } = this.#server;
    const headers = {
      authorization: `Bearer ${token}`,
      accept: 'application/json',
      'user-agent': 'overlayd',
      ...(body && { 'content-type': `application/${isStrategic ? 'strategic-' : ''}merge-patch+json` }),
    };
    const method = verb === 'patch' ? 'PATCH' : 'GET';
    let socket: TLSSocket | undefined;
    return new Promise<IncomingMessage>((resolve, reject) => {
      const sent = request({ host, port, method, path, headers, signal, agent });
      sent.once('socket', (given) => (socket = given as TLSSocket));
      let response: IncomingMessage | undefined;
      const expire = (): void =>
        void (response ?? sent).destroy(Object.assign(new Error('timed out'), { code: 'ETIMEDOUT' }));
      let timer = setTimeout(expire, timeoutMs);
      sent.once('close', () => clearTimeout(timer));
      sent.on('error', reject);
      sent.once('response', (begun) => {
        if (streamMs !== undefined && begun.statusCode === 200) {
          clearTimeout(timer);
          timer = setTimeout(expire, streamMs);
        }
        resolve((response = begun));
      });
      sent.end(body && JSON.stringify(body));
    }).catch((cause: unknown) => {
      throw (socket?.authorizationError ? untrusted : unreachable)(this.address, cause);
    });
  }

  async #accountFile(name: string): Promise<string> {
    const path = join(this.#server.accountDir, name);
    try {
      return await readFile(path, 'utf8');
    } catch (cause) {
      throw new KubernetesError(
        'OVL_KUBERNETES_ACCOUNT',
        `cannot read ${path} of the service account: ${reasonOf(cause)}`,
        `Run overlayd in a pod that mounts the token of its service account, or set ${setting('kubernetes-account')}.`,
      );
    }
  }
}

function nameOf({ verb, plural }: Operation): string {
  return `${verb} ${plural}`;
}

function parseJson(bytes: Buffer): unknown {
  try {
    return JSON.parse(bytes.toString('utf8'));
  } catch {
    return undefined;
  }
}
