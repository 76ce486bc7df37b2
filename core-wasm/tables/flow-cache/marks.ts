/**
 * Marks show which addresses have tracked connections. Rows can be found only by their whole 5-tuple, but an
 * entry for many connections (stages/cache/scope.ts) requires that none of them has a row.
 *
 * A mark is one bit of a hash table, and each kind has its own table. A collision only keeps two addresses
 * from getting such entries. mark-scan.ts rebuilds the marks from the rows, so a mark ends soon after its
 * last connection.
 */
import { hash, hashMore } from '../../memory/bytes';
import { CACHE_MARKS, CACHE_MARK_BASE, CACHE_MARK_SIZE } from '../../memory/layout';
import { isCacheOn } from './flow-cache';
import { invalidate, markTag } from './tags';

/**
 * From a server to a client: a connection between them has a return path, or is load-balanced and holds no
 * kernel row.
 */
export const MARK_TRACKED: u32 = 0;
/** The server of such a connection. One server with a million clients therefore affects no other. */
export const MARK_SERVER: u32 = 1;
/** From a local container to a backend's port, and also to ANY_PORT: the two ends have a hairpin flow. */
export const MARK_HAIRPIN: u32 = 2;
/**
 * From a local container to a server's port: the two ends have a direct connection, or one that involves a
 * kernel row. The port is ANY_PORT if the other end has opened it.
 */
export const MARK_DIRECT: u32 = 3;
export const ANY_PORT: u32 = 0;

/** The marks that were set since the last scan began. */
const NEXT_BASE: usize = CACHE_MARK_BASE + CACHE_MARK_SIZE;

/** `from` and `to` point to 16-byte addresses. `port` is in network byte order. */
export function markOf(kind: u32, protocol: u32, from: usize, to: usize, port: u32): u32 {
  const first = hashMore(hashMore(hash((protocol << 16) | port), load<u64>(from)), load<u64>(from, 8));
  const both = hashMore(hashMore(first, load<u64>(to)), load<u64>(to, 8));
  return kind * CACHE_MARKS + (((both >> 40) as u32) & (CACHE_MARKS - 1));
}

export function isMarked(mark: u32): bool {
  return (load<u32>(CACHE_MARK_BASE + (mark >> 5) * 4) & (1 << mark)) != 0;
}

/** Sets a mark, and removes the entries that would let the connection's packets bypass its row. */
export function setMark(kind: u32, protocol: u32, from: usize, to: usize, port: u32): void {
  if (isCacheOn()) addMark(markOf(kind, protocol, from, to, port));
}

export function addMark(mark: u32): void {
  setBit(NEXT_BASE, mark);
  if (isMarked(mark)) return;
  setBit(CACHE_MARK_BASE, mark);
  invalidate(markTag(mark));
}

export function markTracked(protocol: u32, server: usize, client: usize): void {
  setMark(MARK_TRACKED, protocol, server, client, ANY_PORT);
  setMark(MARK_SERVER, protocol, server, server, ANY_PORT);
}

function setBit(base: usize, mark: u32): void {
  const word = base + (mark >> 5) * 4;
  store<u32>(word, load<u32>(word) | (1 << mark));
}

export function beginRemarking(): void {
  memory.fill(NEXT_BASE, 0, CACHE_MARK_SIZE);
}

/** Clears the marks that were not set again since `beginRemarking`. */
export function finishRemarking(): void {
  memory.copy(CACHE_MARK_BASE, NEXT_BASE, CACHE_MARK_SIZE);
}
