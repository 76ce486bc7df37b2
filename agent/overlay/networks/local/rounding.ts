/**
 * Decides when and how this host rounds the number of endpoints in its interest records. Every host of the
 * cluster receives these records, and then resolves all networks again.
 *
 * Both decisions depend on the previous one, so a number that wavers around a limit changes no record.
 */
import { ROUNDING_MAX } from '../../../../proto/state/values/interest.ts';

/** The numbers of live hosts. A smaller cluster gains too little from rounding. */
const HOSTS = { roundAbove: 32, exactUpTo: 28 } as const;
/** After a change of the record, this many endpoints can stop without another change. */
const MARGIN = 4;

export function needsRounding(hosts: number, isRounding: boolean): boolean {
  return hosts > (isRounding ? HOSTS.exactUpTo : HOSTS.roundAbove);
}

/** A lower bound for a positive `count`. It is never 0, because that would allow the network's removal. */
export function roundedCount(count: number, announced: number | undefined): number {
  const isStillValid = announced !== undefined && isRoundingOf(count, announced);
  return isStillValid ? announced : Math.max(1, count - MARGIN);
}

export function isRoundingOf(count: number, rounded: number): boolean {
  return rounded <= count && count <= rounded + ROUNDING_MAX;
}
