/** Asks other hosts about their part of a packet's way, and answers them. */
import { decodeExplain, encodeExplain, isExplainMessage } from '../../proto/explain/messages.ts';
import { TokenBucket } from '../../proto/token-bucket.ts';
import { monotonicMs } from '../base/clock.ts';
import { OverlaydError } from '../base/errors.ts';
import { reasonOf } from '../base/reason.ts';
import type { MessageListener } from '../gossip/gossip-node.ts';
import { questionSchema, replySchema } from './schemas.ts';
import type { Question, Reply } from './schemas.ts';

/** Packets get lost, and a host that probes a blocked path needs 1.5 s for its answer. */
const PATIENCE_MS = 1_000;
const ATTEMPTS = 3;
/** Each question costs some milliseconds and a packet core. */
const ANSWERS_PER_SECOND = 2;
const ANSWERS_AT_ONCE = 10;
/** A search for a container needs no packet core, so it costs a fraction of an answer. */
const LOCATE_COST = 0.25;

export interface ColleaguesOptions {
  readonly send: (to: string, bytes: Uint8Array) => void;
  /** Throws OverlaydError. */
  readonly answer: (question: Question) => Reply | Promise<Reply>;
}

export class Colleagues implements MessageListener {
  readonly isTheirs = isExplainMessage;
  readonly #options: ColleaguesOptions;
  readonly #waiting = new Map<number, { readonly host: string; readonly resolve: (text: string) => void }>();
  readonly #bucket = new TokenBucket(ANSWERS_PER_SECOND, ANSWERS_AT_ONCE);
  #id = 0;

  constructor(options: ColleaguesOptions) {
    this.#options = options;
  }

  /** Returns undefined if the host does not answer. Throws OverlaydError if it reports an error. */
  async ask(
    host: string,
    question: Question,
  ): Promise<Exclude<Reply, { readonly error: string }> | undefined> {
    const text = await this.#answerOf(host, JSON.stringify(question));
    if (text === undefined) return undefined;
    const reply = replySchema.safeParse(JSON.parse(text));
    if (!reply.success)
      throw new OverlaydError('OVL_EXPLAIN', `the answer of ${host} has an unknown format`, {
        hint: 'Run the same version of overlayd on both hosts.',
      });
    if ('error' in reply.data) throw new OverlaydError('OVL_EXPLAIN', `${host}: ${reply.data.error}`);
    return reply.data;
  }

  async #answerOf(host: string, text: string): Promise<string | undefined> {
    const id = (this.#id = (this.#id + 1) >>> 0);
    const bytes = encodeExplain({ kind: 'question', id, text });
    let timer: NodeJS.Timeout | undefined;
    try {
      return await new Promise<string | undefined>((resolve) => {
        let left = ATTEMPTS;
        const attempt = (): void => {
          if (left-- === 0) return resolve(undefined);
          this.#options.send(host, bytes);
          timer = setTimeout(attempt, PATIENCE_MS);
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
      if (kind === 'answer') {
        if (waiting?.host === from) waiting.resolve(text);
        return;
      }
      const question = questionSchema.parse(JSON.parse(text));
      if (this.#bucket.take(monotonicMs(), 'locate' in question ? LOCATE_COST : 1))
        void this.#reply(from, id, question);
    } catch {
      // Malformed: nobody waits for an answer to that.
    }
  }

  /** Never rejects. */
  async #reply(to: string, id: number, question: Question): Promise<void> {
    let reply: Reply;
    try {
      reply = await this.#options.answer(question);
    } catch (error) {
      reply = {
        error: error instanceof OverlaydError ? error.message : `internal error: ${reasonOf(error)}`,
      };
    }
    try {
      this.#options.send(to, encodeExplain({ kind: 'answer', id, text: JSON.stringify(reply) }));
    } catch {
      // The reply does not fit a packet. The other host reports that it got none.
    }
  }
}
