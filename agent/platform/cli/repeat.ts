/** Repeats a step until Ctrl-C, or until the reader of stdout closes the pipe. */

/** Calls `step` every `everyMs`, but never while it is still running. Stops when it returns false. */
export async function repeat(everyMs: number, step: () => Promise<boolean>): Promise<void> {
  let end: () => void = () => undefined;
  const ended = new Promise<boolean>((resolve) => {
    end = () => resolve(false);
  });
  let timer: NodeJS.Timeout | undefined;
  const pause = (ms: number): Promise<boolean> =>
    new Promise((resolve) => {
      timer = setTimeout(resolve, ms, true);
    });
  process.on('SIGINT', end).on('SIGTERM', end);
  // A closed pipe: `overlayd status --watch | head`.
  process.stdout.on('error', end);
  try {
    for (let dueMs = performance.now() + everyMs; ; dueMs += everyMs) {
      if (!(await Promise.race([step(), ended]))) return;
      const nowMs = performance.now();
      dueMs = Math.max(dueMs, nowMs);
      if (!(await Promise.race([pause(dueMs - nowMs), ended]))) return;
    }
  } finally {
    clearTimeout(timer);
    process.off('SIGINT', end).off('SIGTERM', end);
    process.stdout.off('error', end);
  }
}
