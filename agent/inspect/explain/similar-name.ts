/** Suggests the name that the user may have meant, for a source or destination that does not exist. */
import { didYouMean } from '../../platform/config/nearest.ts';
import type { Service } from '../../overlay/services/schemas.ts';

/** Returns ` (did you mean "x"?)`, or nothing. `rows` are the names of all networks. */
export function similarName(
  given: string,
  rows: readonly Pick<Service, 'name' | 'network'>[],
  hosts: readonly string[],
): string {
  const word = given.toLowerCase();
  const names = rows.map(({ name }) => name).filter((name) => name !== word);
  const qualified = word.includes('.') ? rows.map(({ name, network }) => `${name}.${network}`) : [];
  const known = [...names, ...qualified, ...hosts].filter((name) => name.toLowerCase() !== word);
  // Users know a pod, or a group of Nomad, by the first labels of its name.
  const longer = names.find((name) => name.startsWith(`${word}.`));
  return didYouMean(longer ?? word, known);
}
