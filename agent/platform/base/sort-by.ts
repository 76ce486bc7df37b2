/** Sorts by code units, so that the order does not depend on the locale. */
export function sortBy<T>(rows: readonly T[], ...keys: readonly ((row: T) => string)[]): T[] {
  return [...rows].sort((a, b) => {
    for (const key of keys) {
      if (key(a) !== key(b)) return key(a) < key(b) ? -1 : 1;
    }
    return 0;
  });
}
