/** Helpers for Map and Set: cached results, detection of changes, and size limits. */

/** Computes the result once for each object, which must never change. */
export function memoized<Key extends object, Value>(compute: (key: Key) => Value): (key: Key) => Value {
  const results = new WeakMap<Key, Value>();
  return (key) => results.getOrInsertComputed(key, compute);
}

/** Sets an entry, or deletes it if the value is undefined. Returns whether that has changed the map. */
export function update<Key, Value>(map: Map<Key, Value>, key: Key, value: Value | undefined): boolean {
  if (map.get(key) === value) return false;
  if (value === undefined) map.delete(key);
  else map.set(key, value);
  return true;
}

/** Adds or deletes a key. Returns whether that has changed the set. */
export function toggle<Key>(set: Set<Key>, key: Key, isIn: boolean): boolean {
  return isIn ? set.size < set.add(key).size : set.delete(key);
}

/** Sets an entry as the newest. */
export function setNewest<Key, Value>(map: Map<Key, Value>, key: Key, value: Value, max: number): void {
  map.delete(key);
  map.set(key, value);
  dropOldest(map, max);
}

/** Drops the oldest entries while there are more than `max`. */
export function dropOldest<Key>(entries: Map<Key, unknown> | Set<Key>, max: number): void {
  for (const oldest of entries.keys()) {
    if (entries.size <= max) return;
    entries.delete(oldest);
  }
}
