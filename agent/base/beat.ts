/**
 * The regular work of the main thread, all on one beat a second: an idle daemon wakes once for everything that is due, and not for
 * each part of it.
 */
const BEAT_MS = 1_000;
/** Seconds after which `afterChange` looks although nothing seems to have changed. */
const AUDIT_SECONDS = 600;

const looks = new Map<() => void, number>();
let timer: NodeJS.Timeout | undefined;
let beats = 0;

function beat(): void {
  beats++;
  for (const [look, seconds] of looks) if (beats % seconds === 0) look();
}

/** Calls `look` every so many seconds until the returned function is called. Keeps no process alive. */
export function everySeconds(seconds: number, look: () => void): () => void {
  const own = (): void => look();
  looks.set(own, seconds);
  timer ??= setInterval(beat, BEAT_MS).unref();
  return () => {
    looks.delete(own);
    if (looks.size > 0) return;
    clearInterval(timer);
    timer = undefined;
  };
}

/** Calls `look` within so many seconds after the value of `version` has changed, and every ten minutes in any case. */
export function afterChange(version: () => string | number, look: () => void, seconds = 1): () => void {
  let before: string | number | undefined;
  let quiet = 0;
  return everySeconds(seconds, () => {
    const now = version();
    quiet += seconds;
    if (now === before && quiet < AUDIT_SECONDS) return;
    before = now;
    quiet = 0;
    look();
  });
}
