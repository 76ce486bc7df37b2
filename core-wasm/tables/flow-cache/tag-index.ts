/**
 * The flow cache's dependency index: finds the cache entries that depend on a tag (tags.ts), in
 * time proportional to their number. Each slot of the cache has CACHE_LINKS links, and each link in use is in
 * the hash chain of its tag:
 *
 *   u32 tag @0 · u32 next link @4 · u32 address of the word that points to this link @8 (0 if the link is
 *   unused)
 */
import {
  CACHE_BUCKETS,
  CACHE_BUCKET_BASE,
  CACHE_LINKS,
  CACHE_LINK_BASE,
  CACHE_LINK_SIZE,
} from '../../memory/layout';

const NEXT: usize = 4;
const BACK: usize = 8;
const SLOT_SIZE: u32 = CACHE_LINKS * CACHE_LINK_SIZE;

/** The high bits of a tag select its chain. */
function chainOf(tag: u32): usize {
  return CACHE_BUCKET_BASE + ((tag / (0xffffffff / CACHE_BUCKETS + 1)) << 2);
}

export function linkSlot(link: usize): u32 {
  return ((link as u32) - CACHE_LINK_BASE) / SLOT_SIZE;
}

/** Records that the entry in a slot depends on a tag. A slot has at most one link for each tag. */
export function indexAdd(slot: u32, tag: u32): void {
  let link: usize = CACHE_LINK_BASE + slot * SLOT_SIZE;
  for (; load<u32>(link, BACK); link += CACHE_LINK_SIZE) {
    if (load<u32>(link) == tag) return;
  }
  assert(linkSlot(link) == slot);
  const chain = chainOf(tag);
  const next = load<u32>(chain);
  store<u32>(link, tag);
  store<u32>(link, next, NEXT);
  store<u32>(link, chain as u32, BACK);
  if (next) store<u32>(next, (link + NEXT) as u32, BACK);
  store<u32>(chain, link as u32);
}

/** Removes all dependencies of a slot. */
export function indexRemove(slot: u32): void {
  const first: usize = CACHE_LINK_BASE + slot * SLOT_SIZE;
  for (let link = first; link < first + SLOT_SIZE && load<u32>(link, BACK); link += CACHE_LINK_SIZE) {
    const back = load<u32>(link, BACK);
    const next = load<u32>(link, NEXT);
    store<u32>(back, next);
    if (next) store<u32>(next, back, BACK);
    store<u32>(link, 0, BACK);
  }
}

/** Returns the first link with the tag, or 0. */
export function firstLink(tag: u32): usize {
  let link: usize = load<u32>(chainOf(tag));
  while (link && load<u32>(link) != tag) link = load<u32>(link, NEXT);
  return link;
}

/**
 * Returns the next link with the same tag, or 0. It belongs to another slot, so it survives the removal of
 * this link's slot.
 */
export function nextLink(link: usize): usize {
  const tag = load<u32>(link);
  let next: usize = load<u32>(link, NEXT);
  while (next && load<u32>(next) != tag) next = load<u32>(next, NEXT);
  return next;
}
