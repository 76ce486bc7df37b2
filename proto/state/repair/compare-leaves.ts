/** Compares this host's and a peer's record lists for the same leaf of the hash tree. */
import { toHex } from '../../bytes.ts';
import type { OwnerLog } from '../log/owner-log.ts';
import type { LogRecord } from '../records/record.ts';
import { recordHash, recordId } from '../records/record.ts';
import type { TreeEntry, TreeId, TreeLeaf } from '../wire/tree-wire.ts';

export const entryOf = (record: LogRecord): TreeEntry => ({
  table: record.table,
  key: record.key,
  seq: record.seq,
  hash: Number(recordHash(record) & 0xffff_ffffn),
});

/** `behind`: keys for which the peer has a later version or a different content; `ahead`: our records that are later or missing there. */
export function compareLeaf(
  log: OwnerLog,
  ours: ReadonlyMap<string, LogRecord>,
  theirs: TreeLeaf,
): { readonly behind: TreeId[]; readonly ahead: LogRecord[] } {
  const behind: TreeId[] = [];
  const ahead: LogRecord[] = [];
  const listed = new Set<string>();
  for (const entry of theirs.entries) {
    const id = recordId(entry.table, toHex(entry.key));
    listed.add(id);
    // May be a tombstone, which no leaf lists.
    const record = log.records.get(id);
    if (record?.epoch === log.epoch && record.seq > entry.seq) ahead.push(record);
    else if (record?.epoch !== log.epoch || record.seq < entry.seq || entryOf(record).hash !== entry.hash)
      behind.push(entry);
  }
  for (const [id, record] of ours) if (!listed.has(id)) ahead.push(record);
  return { behind, ahead };
}
