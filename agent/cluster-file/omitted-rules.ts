/**
 * Decides which of the stored lists that a file omits only allow something, so that `apply` removes them
 * without `--prune`. Any other list may be all that restricts a container, and so is a protection.
 */
import { isEnforcing } from '../../proto/policy/compile.ts';
import type { Direction } from '../../proto/policy/rows.ts';
import { LIST_OF, StoredRules } from '../../proto/policy/stored-rules.ts';
import { DIRECTIONS } from '../inspect/flows/drafts.ts';
import { entryJson, summedEntries } from '../inspect/flows/entries.ts';
import type { StoredEntry } from '../inspect/flows/schemas.ts';
import { listsOfGroups } from './rule-bridge.ts';
import type { Policy } from './rule-bridge.ts';

/**
 * `wanted` has the entries of the file, and the mode that the network will have. Each of the `omitted`
 * entries has one list.
 */
export function onlyAllowing(wanted: Policy, omitted: readonly StoredEntry[]): StoredEntry[] {
  if (!isEnforcing(wanted.mode) || omitted.length === 0) return [];

  const ofFile = new StoredRules(wanted.entries);
  const staysRestricted = (name: string, direction: Direction): boolean =>
    (direction === 'in' && wanted.mode === 'deny') ||
    [...ofFile.withGroups([name])].some((entry) => ofFile.rulesOf(entry, direction) !== undefined);

  // With its groups, an entry loses their lists.
  const ofBoth = new StoredRules(summedEntries([...wanted.entries.map(entryJson), ...omitted]));
  const restricts = (entry: StoredEntry, direction: Direction): boolean =>
    entry[LIST_OF[direction]] !== undefined ||
    listsOfGroups(ofBoth, entry.groups ?? [], direction).length > 0;

  return omitted.filter((entry) =>
    DIRECTIONS.every((direction) => !restricts(entry, direction) || staysRestricted(entry.name, direction)),
  );
}
