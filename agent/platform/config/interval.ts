/** Parses durations: `500ms`, `30s`, `2m`, `1h 30m`, `7d`, `24 hours`. */
const UNIT_MS: Readonly<Record<string, number>> = {
  ms: 1,
  s: 1_000,
  m: 60_000,
  h: 3_600_000,
  d: 86_400_000,
};
const PART =
  /(\d{1,9}(?:\.\d{1,3})?) *(ms|s|m|h|d|sec(?:ond)?s?|min(?:ute)?s?|hours?|hrs?|days?)(?![a-z]) */gi;

/** Milliseconds; undefined for invalid text. */
export function parseInterval(text: string): number | undefined {
  const parts = [...text.matchAll(PART)];
  if (parts.length === 0 || parts.map(([part]) => part).join('') !== text) return undefined;
  return parts.reduce((sum, [, count, word = '']) => {
    const unit = word.toLowerCase();
    return sum + Number(count) * (UNIT_MS[unit] ?? UNIT_MS[unit.charAt(0)]!);
  }, 0);
}
