/**
 * A hash tree over the live records of one log: 4,096 leaves, fan-out 16, three levels.
 *
 * A record's key selects its leaf. A leaf's value is the sum of its records' hashes, a node's value the sum
 * of its children, so the root equals the log's digest and a change costs three additions. Built when first
 * needed, then updated by `replace`.
 */
import type { LogRecord } from '../records/record.ts';
import { recordHash, recordId } from '../records/record.ts';
import type { TreeNode } from '../wire/tree-wire.ts';
import { TREE_FANOUT, TREE_LEAVES } from '../wire/tree-wire.ts';

/** Widths of the three levels below the root. */
const WIDTHS = [TREE_FANOUT, TREE_FANOUT * TREE_FANOUT, TREE_LEAVES] as const;

export class HashTree {
  readonly #levels = WIDTHS.map((width) => new BigUint64Array(width));
  readonly #leaves = new Map<number, Map<string, LogRecord>>();

  /** Hashes every record, which takes 0.1 s for 100,000 of them. */
  static of(records: Iterable<LogRecord>, epoch: bigint): HashTree {
    const tree = new HashTree();
    for (const record of records) if (record.epoch === epoch) tree.replace(undefined, record);
    return tree;
  }

  /** Updates the tree for a changed record. Tombstones are not included. */
  replace(before: LogRecord | undefined, after: LogRecord | undefined): void {
    if (before !== undefined && !before.tombstone) {
      const leaf = leafOf(before);
      this.#add(leaf, -recordHash(before));
      this.#leaves.get(leaf)?.delete(recordId(before.table, before.keyHex));
    }
    if (after !== undefined && !after.tombstone) {
      const leaf = leafOf(after);
      this.#add(leaf, recordHash(after));
      this.#leaves.getOrInsertComputed(leaf, () => new Map()).set(recordId(after.table, after.keyHex), after);
    }
  }

  #add(leaf: number, hash: bigint): void {
    // Typed arrays wrap at 64 bits, like the digest.
    let index = leaf;
    for (let level = WIDTHS.length - 1; level >= 0; level--) {
      const sums = this.#levels[level]!;
      sums[index] = sums[index]! + hash;
      index = Math.floor(index / TREE_FANOUT);
    }
  }

  /** Level 0 is the root (index 0), level 2 the parents of leaves. */
  node(level: number, index: number): TreeNode {
    const start = index * TREE_FANOUT;
    return { index, hashes: [...this.#levels[level]!.subarray(start, start + TREE_FANOUT)] };
  }

  /** Indexes of the children whose hashes differ from ours. */
  unequal(level: number, theirs: TreeNode): number[] {
    const ours = this.#levels[level]!;
    const start = theirs.index * TREE_FANOUT;
    return theirs.hashes.flatMap((hash, i) => (hash === ours[start + i] ? [] : [start + i]));
  }

  /** Live records of a leaf, by id. */
  leaf(index: number): ReadonlyMap<string, LogRecord> {
    return this.#leaves.get(index) ?? NONE;
  }
}

const NONE: ReadonlyMap<string, LogRecord> = new Map();

/** FNV-1a over table and key, with a final mix. */
export function leafOf({ table, key }: Pick<LogRecord, 'table' | 'key'>): number {
  let hash = 0x811c9dc5 ^ table;
  for (const byte of key) hash = Math.imul(hash ^ byte, 0x01000193);
  hash = Math.imul(hash ^ (hash >>> 15), 0x85ebca6b);
  return ((hash ^ (hash >>> 13)) >>> 0) % TREE_LEAVES;
}
