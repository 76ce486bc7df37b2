/** The RPC with which `overlayd explain` asks other hosts what they would do with a packet. It runs over the gossip port. */
import { decodeExplain, encodeExplain, isExplainMessage } from '../../../proto/explain/messages.ts';
import { TokenBucket } from '../../../proto/token-bucket.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { reasonOf } from '../../platform/base/reason.ts';
import type { MessageListener } from '../../cluster/gossip/gossip-node.ts';
import { requestSchema, responseSchema } from './schemas.ts';
import type { ExplainRequest, ExplainResponse } from './schemas.ts';

/**
 * A request is sent again after this time. The attempts together allow for lost packets, and for the 1.5 s that a host needs to
 * probe a blocked path.
 */
const RETRY_MS = 1_000;
const ATTEMPTS = 3;
/** Rate limit for incoming requests. Each trace takes a few milliseconds and a temporary instance of the packet core. */
const REQUESTS_PER_SECOND = 2;
const REQUEST_BURST = 10;
/** A request that only locates a container needs no packet core, so it takes only this fraction of a token. */
const LOCATE_COST = 0.25;

export interface ExplainRpcOptions {
  readonly send: (to: string, bytes: Uint8Array) => void;
  /** Handles a request from another host. An OverlaydError that it throws is sent back as the response. */
  readonly answer: (request: ExplainRequest) => ExplainResponse | Promise<ExplainResponse>;
}

export class ExplainRpc implements MessageListener {
  readonly isTheirs = isExplainMessage;
  readonly #options: ExplainRpcOptions;
  readonly #waiting = new Map<number, { readonly host: string; readonly resolve: (text: string) => void }>();
  readonly #bucket = new TokenBucket(REQUESTS_PER_SECOND, REQUEST_BURST);
  #id = 0;

  constructor(options: ExplainRpcOptions) {
    this.#options = options;
  }

  /** Sends a request to a host. Returns undefined if the host does not respond. Throws OverlaydError if it reports an error. */
  async ask(
    host: string,
    request: ExplainRequest,
  ): Promise<Exclude<ExplainResponse, { readonly error: string }> | undefined> {
    const text = await this.#exchange(host, JSON.stringify(request));
    if (text === undefined) return undefined;
    const reply = responseSchema.safeParse(JSON.parse(text));
    if (!reply.success)
      throw new OverlaydError('OVL_EXPLAIN', `the response from ${host} has an unknown format`, {
        hint: 'Run the same version of overlayd on both hosts.',
      });
    if ('error' in reply.data) throw new OverlaydError('OVL_EXPLAIN', `${host}: ${reply.data.error}`);
    return reply.data;
  }

  async #exchange(host: string, text: string): Promise<string | undefined> {
    const id = (this.#id = (this.#id + 1) >>> 0);
    const bytes = encodeExplain({ kind: 'request', id, text });
    let timer: NodeJS.Timeout | undefined;
    try {
      return await new Promise<string | undefined>((resolve) => {
        let left = ATTEMPTS;
        const attempt = (): void => {
          if (left-- === 0) return resolve(undefined);
          this.#options.send(host, bytes);
          timer = setTimeout(attempt, RETRY_MS);
        };
        this.#waiting.set(id, { host, resolve });
        attempt();
      });
    } finally {
      clearTimeout(timer);
      this.#waiting.delete(id);
    }
  }

  handle(from: string, bytes: Uint8Array): void {
    try {
      const { kind, id, text } = decodeExplain(bytes);
      const waiting = this.#waiting.get(id);
      if (kind === 'response') {
        if (waiting?.host === from) waiting.resolve(text);
        return;
      }
      const request = requestSchema.parse(JSON.parse(text));
      if (this.#bucket.take(monotonicMs(), 'locate' in request ? LOCATE_COST : 1))
        void this.#respond(from, id, request);
    } catch {
      // Malformed messages are ignored.
    }
  }

  /** Handles a request and sends the response. The returned promise never rejects. */
  async #respond(to: string, id: number, request: ExplainRequest): Promise<void> {
    let reply: ExplainResponse;
    try {
      reply = await this.#options.answer(request);
    } catch (error) {
      reply = {
        error: error instanceof OverlaydError ? error.message : `internal error: ${reasonOf(error)}`,
      };
    }
    try {
      this.#options.send(to, encodeExplain({ kind: 'response', id, text: JSON.stringify(reply) }));
    } catch {
      // The response does not fit in one packet. The requesting host will report a timeout.
    }
  }
}
