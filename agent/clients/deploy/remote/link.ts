/** Builds a `HostLink` on a connection, and asks the host who it is. */
import { join } from 'node:path';
import type { Duplex } from 'node:stream';
import type { z } from 'zod';
import { ApiClient } from '../../../platform/api/client.ts';
import type { Question } from '../../../platform/api/client.ts';
import type { RouteSpec } from '../../../platform/api/route.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { DockerApi } from '../../../runtimes/engine-api/api.ts';
import type { ByteStream } from '../../../runtimes/engine-api/api.ts';
import { statusApi } from '../../../inspect/status/api.ts';
import type { Status } from '../../../inspect/status/schemas.ts';
import type { ComposeProgram } from '../../compose/program.ts';
import { Connection } from './connection.ts';
import type { HostLink } from './interface.ts';
import { TARGETS, helloSchema } from './protocol.ts';
import type { Target } from './protocol.ts';

/** Longer than the silence after which the connection counts as lost, which is the better message. */
const DOCKER_ANSWER_MS = 60_000;
const NAME_MAX_LENGTH = 24;
let links = 0;

export interface LinkRequest {
  /** The name under which the host was sought. */
  readonly host: string;
  readonly isLocal: boolean;
  readonly compose: ComposeProgram;
  /** A private directory for the sockets. */
  readonly scratch: string;
  /** Ends the link. */
  readonly signal: AbortSignal;
}

export interface OpenLink extends HostLink {
  /** The status of the host's daemon when the link was opened. */
  readonly status: Status;
}

/** The host's daemon must answer, but its Docker need not. Throws OverlaydError. */
export async function openLink(transport: Duplex, request: LinkRequest): Promise<OpenLink> {
  const { host, isLocal, compose, scratch, signal } = request;
  const connection = new Connection(host, transport);
  signal.addEventListener('abort', () => connection.close());
  try {
    signal.throwIfAborted();
    // Compose's messages show the path, so it contains the host's name.
    const name = `${++links}-${host.replaceAll(/[^\w.-]/g, '_').slice(0, NAME_MAX_LENGTH)}`;
    const pathOf = (target: Target): string => join(scratch, `${name}.${target}`);
    await Promise.all(TARGETS.map((target) => connection.offer(target, pathOf(target))));

    const daemon = new HostDaemon(pathOf('daemon'), connection);
    const [status, clockOffsetMs] = await Promise.all([daemon.ask(statusApi.status), offsetOf(connection)]);
    return {
      name: status.node,
      isLocal,
      status,
      daemon,
      docker: new HostDocker(pathOf('docker'), connection),
      compose: compose.on(pathOf('docker')),
      clockOffsetMs: isLocal ? 0 : clockOffsetMs,
      call: (operation, input, body) => connection.request(`/call/${operation}`, input, body),
      lock: async (project) => void (await connection.request('/lock', project)),
    };
  } catch (error) {
    connection.close();
    throw error;
  }
}

async function offsetOf(connection: Connection): Promise<number> {
  const sentMs = Date.now();
  const { nowMs } = helloSchema.parse(await connection.request('/hello', null));
  return Math.round(nowMs - (sentMs + Date.now()) / 2);
}

function explained<T>(connection: Connection, target: Target, request: Promise<T>): Promise<T> {
  return request.catch((error: unknown) => Promise.reject(connection.explain(target, error)));
}

/** Its errors name the host. */
class HostDaemon extends ApiClient {
  readonly #socket: string;
  readonly #connection: Connection;

  constructor(socket: string, connection: Connection, patienceMs?: number) {
    super(socket, patienceMs);
    this.#socket = socket;
    this.#connection = connection;
  }

  override within(patienceMs: number): ApiClient {
    return new HostDaemon(this.#socket, this.#connection, Math.max(1, patienceMs));
  }

  override ask<Answer, Body>(route: RouteSpec<Answer, Body>, question?: Question<Body>): Promise<Answer> {
    return explained(this.#connection, 'daemon', super.ask(route, question));
  }
}

/** Its errors name the host. The methods that are not overridden call those that are. */
class HostDocker extends DockerApi {
  readonly #connection: Connection;

  constructor(socket: string, connection: Connection) {
    super(socket, DOCKER_ANSWER_MS);
    this.#connection = connection;
  }

  override version(): Promise<string> {
    return explained(this.#connection, 'docker', super.version());
  }

  override release(signal?: AbortSignal): Promise<string> {
    return explained(this.#connection, 'docker', super.release(signal));
  }

  override async stream(route: string, signal: AbortSignal): Promise<ByteStream> {
    return this.#read(await explained(this.#connection, 'docker', super.stream(route, signal)));
  }

  override change(...request: Parameters<DockerApi['change']>): Promise<void> {
    return explained(this.#connection, 'docker', super.change(...request));
  }

  override get<T>(path: string, schema: z.ZodType<T>, signal?: AbortSignal): Promise<T> {
    return explained(this.#connection, 'docker', super.get(path, schema, signal));
  }

  async *#read(body: ByteStream): ByteStream {
    try {
      yield* body;
    } catch (cause) {
      throw this.#connection.explain('docker', new OverlaydError('OVL_DOCKER_ABSENT', '', { cause }));
    }
  }
}
