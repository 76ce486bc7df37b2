/**
 * The notes for a word or filter that selects nothing. An empty table alone would not tell a mistyped name
 * from an object without results.
 */
import { didYouMean } from '../config/nearest.ts';

const UNLESS_MISSING = ', as far as this host could find out';

/** The filters of a listing. */
export interface Scope {
  readonly network?: string | undefined;
  readonly host?: string | undefined;
  /** The parts of the cluster that the listing lacks. */
  readonly missing?: readonly unknown[];
}

/** Nothing has this name. `kind` is a noun, such as "host". */
export function noSuch(kind: string, word: string, known: Iterable<string>, { missing }: Scope = {}): string {
  const doubt = missing?.length ? UNLESS_MISSING : '';
  return `there is no ${kind} ${JSON.stringify(word)}${doubt}${didYouMean(word, known)}`;
}

/** The objects in `scope` exist, and have no results. `what` is a plural, such as "containers". */
export function noResults(what: string, { network, host, missing }: Scope): string {
  const places = [
    network === undefined ? '' : ` in network ${JSON.stringify(network)}`,
    host === undefined ? '' : ` on host ${JSON.stringify(host)}`,
  ];
  return `there are no ${what}${places.join('')}${missing?.length ? UNLESS_MISSING : ''}`;
}

/** Returns the note for a listing that is empty although it was narrowed to a network or host. */
export function ifEmpty(rows: readonly unknown[], what: string, scope: Scope): string[] {
  return rows.length === 0 && (scope.network ?? scope.host) !== undefined ? [noResults(what, scope)] : [];
}
