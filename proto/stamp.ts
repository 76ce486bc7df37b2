/**
 * The rule "the later change wins", for options of networks, stored rules, service ports, the networks of
 * workers, admissions, revocations and address claims.
 *
 * Each change has a stamp, and the higher stamp wins on all hosts. A command that repeats a value writes a
 * new stamp too, because it must outrank an earlier change that has not arrived yet. Each record format
 * orders equal stamps by their content, in a way that is released and must stay.
 */

/**
 * The stamp for a change: the date in ms, but higher than the stamps that it replaces, so that a host with a
 * slow clock can change a value too. No host could read a stamp above the safe integers.
 */
export function nextStamp(wallMs: number, ...replaced: readonly (number | undefined)[]): number {
  const stamp = Math.max(Math.floor(wallMs), ...replaced.map((each = 0) => each + 1));
  return Math.min(stamp, Number.MAX_SAFE_INTEGER);
}
