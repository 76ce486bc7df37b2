/** Requests over Docker's Unix socket: each with its own connection, a few at a time. */
import { Agent, request } from 'node:http';
import type { ClientRequest, IncomingMessage } from 'node:http';

const CONNECTIONS = 8;

export interface RequestOptions {
  readonly method?: 'GET' | 'POST' | 'DELETE';
  /** Sent as JSON. */
  readonly body?: object | undefined;
  /** Ends the request, and the answer as long as that is read. */
  readonly signal?: AbortSignal | undefined;
  /** Longest silence of Docker; in place of the usual one. */
  readonly silenceMs?: number;
  /** Once an answer has begun, it may pause for ever. */
  readonly isEndless?: boolean;
}

export class Requests {
  readonly #socketPath: string;
  readonly #silenceMs: number;
  readonly #agent = new Agent({ maxSockets: CONNECTIONS });
  readonly #open = new Set<ClientRequest>();

  constructor(socketPath: string, silenceMs: number) {
    this.#socketPath = socketPath;
    this.#silenceMs = silenceMs;
  }

  /** Resolves when the answer begins. */
  send(path: string, options: RequestOptions = {}): Promise<IncomingMessage> {
    const { method = 'GET', body, signal, silenceMs = this.#silenceMs, isEndless = false } = options;
    return new Promise((resolve, reject) => {
      const sent = request({
        socketPath: this.#socketPath,
        // Endless responses would use up the agent's connections.
        agent: isEndless ? false : this.#agent,
        method,
        path,
        timeout: silenceMs,
        ...(body && { headers: { 'content-type': 'application/json' } }),
        ...(signal && { signal }),
      });
      this.#open.add(sent);
      sent.once('close', () => this.#open.delete(sent));
      const silent = (): Error => Object.assign(new Error('no answer in time'), { code: 'ETIMEDOUT' });
      sent.once('timeout', () => sent.destroy(silent()));
      sent.on('error', reject);
      sent.once('response', (answer) => {
        sent.removeAllListeners('timeout');
        if (isEndless) sent.setTimeout(0);
        else sent.once('timeout', () => answer.destroy(silent()));
        resolve(answer);
      });
      sent.end(body && JSON.stringify(body));
    });
  }

  /** Requests that are under way fail. */
  close(): void {
    for (const sent of this.#open) sent.destroy();
  }
}
