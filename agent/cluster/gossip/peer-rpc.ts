/**
 * Sends requests of one procedure to other hosts, matches their responses, and responds to their requests.
 */
import { decodeRpc, encodeRpc, isRpcMessage } from '../../../proto/state/wire/rpc.ts';
import type { Procedure } from '../../../proto/state/wire/rpc.ts';
import type { Log } from '../../platform/base/log.ts';
import type { MessageListener } from './gossip-node.ts';

export interface RpcTransport {
  readonly send: (to: string, bytes: Uint8Array) => void;
  /** Messages of other hosts are ignored. By default, every member is trusted. */
  readonly isTrusted?: (host: string) => boolean;
  readonly log: Pick<Log, 'debug'>;
}

/**
 * Gets the parsed JSON of a request. The request gets no response if this throws or returns undefined.
 *
 * `asker` is the member that has announced the request's source address. Requests are not signed, so another
 * holder of the gossip key who can send from that address can use the name. The response goes to the member's
 * announced address.
 */
export type Responder = (request: unknown, asker: string) => object | undefined | Promise<object | undefined>;

interface Waiting {
  readonly host: string;
  readonly end: (response?: unknown) => void;
}

export class PeerRpc implements MessageListener {
  readonly #procedure: Procedure;
  readonly #transport: RpcTransport;
  readonly #respond: Responder;
  readonly #waiting = new Map<number, Waiting>();
  #id = 0;

  constructor(procedure: Procedure, transport: RpcTransport, respond: Responder) {
    this.#procedure = procedure;
    this.#transport = transport;
    this.#respond = respond;
  }

  /** Resolves to the parsed JSON of the response, or to undefined if every attempt has timed out. */
  call(host: string, request: object, timeoutMs: number, attempts = 1): Promise<unknown> {
    const id = (this.#id = (this.#id + 1) >>> 0);
    const bytes = encodeRpc(this.#procedure, { type: 'request', id, text: JSON.stringify(request) });
    return new Promise((resolve) => {
      let timer: NodeJS.Timeout | undefined;
      const end = (response?: unknown): void => {
        clearTimeout(timer);
        this.#waiting.delete(id);
        resolve(response);
      };
      const attempt = (left: number): void => {
        if (left === 0) return end();
        timer = setTimeout(attempt, timeoutMs, left - 1);
        this.#transport.send(host, bytes);
      };
      this.#waiting.set(id, { host, end });
      attempt(attempts);
    });
  }

  isTheirs(bytes: Uint8Array): boolean {
    return isRpcMessage(this.#procedure, bytes);
  }

  handle(from: string, bytes: Uint8Array): void {
    const { isTrusted, log } = this.#transport;
    if (isTrusted?.(from) === false) return;
    this.#receive(from, bytes).catch((err: unknown) =>
      log.debug({ err, peer: from }, 'dropped a malformed request or response of another host'),
    );
  }

  close(): void {
    for (const { end } of this.#waiting.values()) end();
  }

  async #receive(from: string, bytes: Uint8Array): Promise<void> {
    const { type, id, text } = decodeRpc(this.#procedure, bytes);
    if (type === 'response') {
      const waiting = this.#waiting.get(id);
      if (waiting?.host === from) waiting.end(JSON.parse(text));
      return;
    }
    const response = await this.#respond(JSON.parse(text), from);
    if (response === undefined) return;
    const message = { type: 'response', id, text: JSON.stringify(response) } as const;
    this.#transport.send(from, encodeRpc(this.#procedure, message));
  }
}
