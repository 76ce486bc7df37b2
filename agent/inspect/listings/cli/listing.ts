/** Shared by the cluster-wide listings: fetches a listing, matches names, and prints the gaps. */
import { OverlaydError } from '../../../platform/base/errors.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { printNotes } from '../../../platform/cli/output.ts';
import { canonicalIp } from '../../../platform/config/address.ts';
import type { Gap, Listing } from '../schemas.ts';

const GAPS_SHOWN = 10;

/** Some names of a container. A container may have several of these rows. */
export interface Named {
  readonly network: string;
  readonly host: string;
  readonly container: string;
  /** Aliases, service names, policy names, addresses or virtual IPs. */
  readonly names: readonly string[];
  /** The names by which the hosts can select the container's flows. */
  readonly logged?: readonly string[];
}

export function isAmong(word: string, names: readonly string[]): boolean {
  const wanted = canonicalIp(word) ?? word.toLowerCase();
  return names.some((name) => name.toLowerCase() === wanted);
}

/** Other listings have the subcommand `ls`, so users also type it where there is none. */
export const isListVerb = (word: string | undefined): boolean => word === 'ls' || word === 'list';

/**
 * Falls back to `local` if the daemon lacks the route. After an upgrade, the old daemon runs until it is
 * restarted.
 */
export async function listingOrLocal<R>(
  listing: Promise<Listing<R>>,
  local: () => Promise<readonly R[]>,
): Promise<Listing<R>> {
  try {
    return await listing;
  } catch (error) {
    if (!(error instanceof OverlaydError) || error.code !== 'OVL_NO_SUCH_ROUTE') throw error;
    const message =
      'networks without a container on this host are not listed, because an older version of the daemon runs. Restart overlayd.';
    return { rows: await local(), missing: [{ reason: 'older-version', message }] };
  }
}

export function printGaps(context: CliContext, gaps: readonly Gap[]): void {
  const rest = gaps.length - GAPS_SHOWN;
  printNotes(context, [
    ...gaps.slice(0, GAPS_SHOWN).map(({ message }) => message),
    ...(rest > 0 ? [`${rest} more parts are not listed; select one network with --network.`] : []),
  ]);
}

/** Leaves out the parameters that are not set. */
export function queryOf(values: Readonly<Record<string, string | undefined>>): Record<string, string> {
  return Object.fromEntries(
    Object.entries(values).flatMap(([name, value]) => (value === undefined ? [] : [[name, value]])),
  );
}
