/**
 * Client of the admin API, used by all client commands.
 *
 * Responses are validated, but returned unchanged, so that fields of a newer daemon survive. Throws
 * OverlaydError: exit code 3 if the daemon is unreachable, 4 without permission, otherwise the error of the
 * daemon.
 */
import { request } from 'node:http';
import { z } from 'zod';
import { OverlaydError } from '../base/errors.ts';
import { reasonOf } from '../base/reason.ts';
import { checkSocketPath } from '../io/sockets/unix-socket.ts';
import { errorOf, problemSchema } from './problem.ts';
import type { RouteSpec } from './route.ts';

const ANSWER_TIMEOUT_MS = 15_000;
/**
 * A join request tries every address in turn, and waits for a timeout at each address that does not respond.
 */
const JOIN_TIMEOUT_MS = 120_000;

/** EAGAIN: the daemon has stopped accepting connections, and its listen queue is full. */
const SILENCE_CODES = ['ETIMEDOUT', 'EAGAIN'];

type Method = RouteSpec['method'];

export interface Question<Body> {
  readonly parameters?: Readonly<Record<string, string>>;
  readonly query?: Record<string, string>;
  readonly body?: Body;
  /** The request may take this long, if that exceeds the usual timeout, but no longer than a join. */
  readonly waitMs?: number;
}

/** Whether a request has failed although a daemon has the socket, because that daemon does not respond. */
export function isDaemonSilent({ code, cause }: OverlaydError): boolean {
  const { code: reason = '' } = (cause ?? {}) as NodeJS.ErrnoException;
  return code === 'OVL_DAEMON_UNREACHABLE' && SILENCE_CODES.includes(reason);
}

export function silentDaemonFix(isService = false): string {
  const next = isService
    ? 'read its log with "journalctl -u overlayd", and run "systemctl restart overlayd"'
    : 'read its log, and restart it';
  return `The machine may be overloaded. If the daemon stays silent, ${next}.`;
}

export class ApiClient {
  readonly #socket: string;
  readonly #patienceMs: number;

  constructor(socket: string, patienceMs = Infinity) {
    checkSocketPath(socket, '--socket');
    this.#socket = socket;
    this.#patienceMs = patienceMs;
  }

  /** A client with a shorter timeout. */
  within(patienceMs: number): ApiClient {
    return new ApiClient(this.#socket, Math.max(1, patienceMs));
  }

  /** `parameters` go into the path. */
  ask<Answer, Body>(
    { method, path, response }: RouteSpec<Answer, Body>,
    { parameters = {}, query = {}, body, waitMs = 0 }: Question<Body> = {},
  ): Promise<Answer> {
    const filled = path.replaceAll(/:(\w+)/g, (_, name: string) =>
      encodeURIComponent(parameters[name] ?? ''),
    );
    const search = new URLSearchParams(query).toString();
    return this.#request(method, search === '' ? filled : `${filled}?${search}`, response, body, waitMs);
  }

  async #request<T>(
    method: Method,
    path: string,
    schema: z.ZodType<T>,
    body: unknown,
    waitMs: number,
  ): Promise<T> {
    const { status, text } = await this.#exchange(method, path, body, waitMs);
    let answer: unknown;
    try {
      answer = JSON.parse(text);
    } catch {
      throw this.#strangeAnswer(`${method} ${path}: the response is not JSON`);
    }
    if (status >= 400) {
      const problem = problemSchema.safeParse(answer);
      throw problem.success
        ? errorOf(problem.data)
        : this.#strangeAnswer(`${method} ${path}: HTTP ${status}`);
    }
    const checked = schema.safeParse(answer);
    if (!checked.success) throw this.#strangeAnswer(`${method} ${path}: ${z.prettifyError(checked.error)}`);
    return answer as T;
  }

  /** One connection per request, so that nothing has to be closed. */
  #exchange(
    method: Method,
    path: string,
    body: unknown,
    waitMs: number,
  ): Promise<{ status: number; text: string }> {
    const usualMs = method === 'GET' ? ANSWER_TIMEOUT_MS : JOIN_TIMEOUT_MS;
    const timeoutMs = Math.ceil(
      Math.min(Math.max(usualMs, Math.min(waitMs, JOIN_TIMEOUT_MS)), this.#patienceMs),
    );
    const content = body === undefined ? undefined : JSON.stringify(body);
    return new Promise((resolve, reject) => {
      const fail = (error: Error): void => reject(this.#unreachable(error));
      const asked = request({
        socketPath: this.#socket,
        method,
        path,
        agent: false,
        timeout: timeoutMs,
        ...(content !== undefined && {
          headers: { 'content-type': 'application/json', 'content-length': Buffer.byteLength(content) },
        }),
      });
      asked.once('error', fail);
      // Node only emits the event and keeps the connection.
      asked.once('timeout', () => {
        asked.destroy(Object.assign(new Error('no answer in time'), { code: 'ETIMEDOUT' }));
      });
      asked.once('response', (response) => {
        let text = '';
        response.setEncoding('utf8');
        response.on('data', (chunk: string) => (text += chunk));
        response.once('error', fail);
        response.once('end', () => resolve({ status: response.statusCode ?? 0, text }));
      });
      asked.end(content);
    });
  }

  #unreachable(error: unknown): OverlaydError {
    const { code = '' } = error as NodeJS.ErrnoException;
    if (code === 'EACCES' || code === 'EPERM') {
      return new OverlaydError('OVL_NOT_PERMITTED', `no permission to open ${this.#socket}`, {
        hint: 'Run as root, or as a member of the group that owns the socket.',
        cause: error,
        exitCode: 4,
      });
    }
    const why: Readonly<Record<string, string>> = {
      ENOENT: 'the socket does not exist',
      ECONNREFUSED: 'nothing listens on it',
      ENOTSOCK: 'it is not a socket',
    };
    const isSilent = SILENCE_CODES.includes(code);
    const reason = isSilent ? 'the daemon does not respond' : (why[code] ?? reasonOf(error));
    return new OverlaydError(
      'OVL_DAEMON_UNREACHABLE',
      `cannot reach the daemon on ${this.#socket}: ${reason}`,
      {
        // The command line replaces this hint if it knows more (agent/inspect/doctor/absent-daemon.ts).
        hint: isSilent
          ? silentDaemonFix()
          : 'Start it with "overlayd run", or set its socket with --socket or OVERLAYD_SOCKET.',
        details: { socket: this.#socket },
        cause: error,
        exitCode: 3,
      },
    );
  }

  #strangeAnswer(what: string): OverlaydError {
    return new OverlaydError(
      'OVL_API_MISMATCH',
      `the daemon on ${this.#socket} sent an unexpected response: ${what}`,
      {
        hint: 'Daemon and client may have different versions; compare "overlayd version" with "overlayd status".',
      },
    );
  }
}
