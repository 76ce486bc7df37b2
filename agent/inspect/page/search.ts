/** Searches and truncates the lists in the daemon, so that the page stays small in a cluster of any size. */
import type { Listed } from './view.ts';

export interface Search {
  /** A row matches if it contains all of these words, ignoring case. */
  readonly words: readonly string[];
  /** The name of the list that the user has expanded. */
  readonly more: string | undefined;
}

const ROWS = 20;
const MORE_ROWS = 500;
const WORDS_MAX = 8;

export function searchOf(query: URLSearchParams): Search {
  const words = (query.get('find') ?? '').toLowerCase().split(/\s+/).filter(Boolean);
  return { words: words.slice(0, WORDS_MAX), more: query.get('more') ?? undefined };
}

/** Rows with their search texts, which are computed once for many searches. */
export class Searchable<T extends object> {
  readonly #rows: readonly T[];
  #texts: readonly string[] | undefined;

  constructor(rows: readonly T[]) {
    this.#rows = rows;
  }

  list(name: string, { words, more }: Search): Listed<T> {
    const found = words.length === 0 ? this.#rows : this.#matching(words);
    const rows = found.slice(0, more === name ? MORE_ROWS : ROWS);
    return { total: this.#rows.length, found: found.length, rows };
  }

  #matching(words: readonly string[]): T[] {
    this.#texts ??= this.#rows.map((row) => Object.values(row).join(' ').toLowerCase());
    const texts = this.#texts;
    return this.#rows.filter((_, i) => words.every((word) => texts[i]?.includes(word)));
  }
}
