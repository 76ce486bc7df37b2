/**
 * Runs all periodic work of the main thread from one timer, so that an idle daemon wakes only once a second.
 */
const BEAT_MS = 1_000;
/** Seconds after which `afterChange` looks although nothing seems to have changed. */
const AUDIT_SECONDS = 600;

const looks = new Set<{ readonly seconds: number; readonly look: () => void }>();
let timer: NodeJS.Timeout | undefined;
let beats = 0;

function beat(): void {
  beats++;
  for (const { seconds, look } of looks) if (beats % seconds === 0) look();
}

/** Calls `look` every so many seconds until the returned function is called. Keeps no process alive. */
export function everySeconds(seconds: number, look: () => void): () => void {
  const own = { seconds, look };
  looks.add(own);
  timer ??= setInterval(beat, BEAT_MS).unref();
  return () => {
    looks.delete(own);
    if (looks.size > 0) return;
    clearInterval(timer);
    timer = undefined;
  };
}

export interface Pace {
  /** From one comparison to the next. */
  readonly seconds?: number;
  /** After which it looks in any case. */
  readonly auditSeconds?: number;
  /** While this holds it looks each time: something is to be tried again, or waits for its time. */
  readonly isPending?: () => boolean;
}

/** Calls `look` soon after the value of `version` has changed. For several counters that only rise, give their sum. */
export function afterChange(
  version: () => unknown,
  look: () => void,
  { seconds = 1, auditSeconds = AUDIT_SECONDS, isPending }: Pace = {},
): () => void {
  let before: unknown;
  let quiet = auditSeconds;
  return everySeconds(seconds, () => {
    const now = version();
    quiet += seconds;
    if (now === before && quiet < auditSeconds && isPending?.() !== true) return;
    before = now;
    quiet = 0;
    look();
  });
}
