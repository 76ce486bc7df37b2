/** Tells the user on standard error what a deployment is doing. */
import { monotonicMs } from '../../platform/base/clock.ts';
import type { CliContext } from '../../platform/cli/context.ts';
import { humanDuration, printable } from '../../platform/cli/output.ts';

const NEWS_MS = 2_000;
const SILENCE_MAX_MS = 15_000;

export interface Progress {
  say(text: string): void;
  /** Follows a step that may take long. It prints nothing during its first seconds, or during `quietMs`. */
  follow(subject: string, quietMs?: number): LongStep;
}

export interface LongStep extends Disposable {
  /** The latest news replace those that have not been printed yet. */
  readonly report: (news: string) => void;
}

export function progressOf({ err }: Pick<CliContext, 'err'>): Progress {
  const say = (text: string): void => err(`${printable(text)}\n`);
  const follow = (subject: string, quietMs = 0): LongStep => {
    const startMs = monotonicMs();
    let latest = '';
    let said = { news: undefined as string | undefined, atMs: startMs };
    const timer = setInterval(() => {
      const now = monotonicMs();
      if (now - startMs < quietMs || (latest === said.news && now - said.atMs < SILENCE_MAX_MS)) return;
      said = { news: latest, atMs: now };
      say(`${subject} (${humanDuration((now - startMs) / 1000)})${latest && `: ${latest}`}`);
    }, NEWS_MS);
    return { report: (news) => void (latest = news), [Symbol.dispose]: () => clearInterval(timer) };
  };
  return { say, follow };
}
