/** Suggests the name that the user may have meant, for a source or destination that does not exist. */
import { setTimeout as sleep } from 'node:timers/promises';
import { didYouMean } from '../../platform/config/nearest.ts';
import { hasBackends } from '../../overlay/services/listing.ts';
import type { Service } from '../../overlay/services/schemas.ts';
import type { ListingsFeature } from '../listings/feature.ts';
import type { Directory } from './directory.ts';

type Named = Pick<Service, 'name' | 'network'>;

/** The search for the name may already have used most of the time for which the API's client waits. */
const LISTING_MS = 2_000;

/** The names on all networks. If another host is slow, these are only the containers that this host knows. */
export async function knownNames(
  listings: Pick<ListingsFeature, 'services'>,
  directory: Directory,
): Promise<readonly Named[]> {
  const listing = await Promise.race([listings.services(), sleep(LISTING_MS, undefined, { ref: false })]);
  return listing?.rows.filter(hasBackends) ?? directory.containerNames();
}

/** Returns ` (did you mean "x"?)`, or nothing. */
export function similarName(given: string, rows: readonly Named[], hosts: readonly string[]): string {
  const word = given.toLowerCase();
  const names = rows.map(({ name }) => name).filter((name) => name !== word);
  const qualified = word.includes('.') ? rows.map(({ name, network }) => `${name}.${network}`) : [];
  const known = [...names, ...qualified, ...hosts].filter((name) => name.toLowerCase() !== word);
  // Users know a pod, or a group of Nomad, by the first labels of its name.
  const longer = names.find((name) => name.startsWith(`${word}.`));
  return didYouMean(longer ?? word, known);
}
