/** Asks other hosts about their part of a packet's way, and answers them. */
import { decodeExplain, encodeExplain, isExplainMessage } from '../../proto/explain/messages.ts';
import { TokenBucket } from '../../proto/token-bucket.ts';
import { monotonicMs } from '../base/clock.ts';
import { OverlaydError } from '../base/errors.ts';
import type { MessageListener } from '../gossip/gossip-node.ts';
import { questionSchema, replySchema } from './schemas.ts';
import type { Question, Reply } from './schemas.ts';

/** Packets get lost: each is asked twice. */
const PATIENCE_MS = 1_000;
const ATTEMPTS = 2;
/** Each question costs some milliseconds and a packet core. */
const ANSWERS_PER_SECOND = 2;
const ANSWERS_AT_ONCE = 10;

export interface ColleaguesOptions {
  readonly send: (to: string, bytes: Uint8Array) => void;
  /** Throws OverlaydError. */
  readonly answer: (question: Question) => Reply;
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

  /** Throws OverlaydError if the host does not answer, or cannot. */
  async ask(host: string, question: Question): Promise<Exclude<Reply, { readonly error: string }>> {
    const text = await this.#answerOf(host, JSON.stringify(question));
    if (text === undefined)
      throw new OverlaydError('OVL_EXPLAIN_SILENT', `${host} does not say what it would do with the packet`, {
        hint: `It does not answer, or runs an older version of overlayd. Run "overlayd doctor" on ${host}.`,
      });
    const reply = replySchema.safeParse(JSON.parse(text));
    if (!reply.success) throw new OverlaydError('OVL_EXPLAIN', `the answer of ${host} is of another version`);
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
      } else if (this.#bucket.take(monotonicMs(), 1)) {
        const reply = JSON.stringify(this.#reply(questionSchema.parse(JSON.parse(text))));
        this.#options.send(from, encodeExplain({ kind: 'answer', id, text: reply }));
      }
    } catch {
      // Malformed: nobody waits for an answer to that.
    }
  }

  #reply(question: Question): Reply {
    try {
      return this.#options.answer(question);
    } catch (error) {
      return { error: error instanceof OverlaydError ? error.message : 'it failed' };
    }
  }
}
