import type { Lag } from '../../proto/lag.ts';

/** Makes a host late, as if it had been short of CPU until `now`. Its lag is then 200 ms. */
export function makeLate(lag: Lag, now: number): void {
  for (let agoMs = 2_000; agoMs >= 0; agoMs -= 200) lag.note(now - agoMs, 200);
}
