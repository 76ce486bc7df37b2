/** Lists that are searched and cut on the daemon's side, so that the page stays small however large the cluster is. */
import type { Listed } from './view.ts';

export interface Search {
  /** All of these must occur in a row, in any letter case. */
  readonly words: readonly string[];
  /** The name of a list of which more is wanted. */
  readonly more: string | undefined;
}

const ROWS = 20;
const MORE_ROWS = 500;
const WORDS_MAX = 8;

export function searchOf(query: URLSearchParams): Search {
  const words = (query.get('find') ?? '').toLowerCase().split(/\s+/).filter(Boolean);
  return { words: words.slice(0, WORDS_MAX), more: query.get('more') ?? undefined };
}

/** Rows with their texts, made once for many searches. */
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
