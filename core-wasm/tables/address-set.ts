/**
 * The address sets that policy rules name. A member is a prefix with its owner, and the longest prefix that
 * contains an address decides. One hash table with linear probing holds the members of all sets, so a lookup
 * costs one probe for each prefix length that the set uses, whatever its size.
 *
 *   set      u64[4] bitmap of the length codes in use @0 · u32 members @32
 *   member   u8[16] prefix @0 (IPv4-mapped) · u32 set << 8 | length code @16 · u32 owner @20 (0: the slot is
 *            free)
 *
 * The length code is the length of an IPv6 prefix, or IPV4_CODE plus the length of an IPv4 prefix. A bit of
 * the bitmap stays until the set is empty.
 */
import { hash, hashMore } from '../memory/bytes';
import {
  MEMBER_BASE,
  MEMBER_SIZE,
  MEMBER_SLOTS,
  SET_BASE,
  SET_MAX,
  SET_SIZE,
  STATE_MEMBERS,
} from '../memory/layout';
import { MAPPED_BITS, maskOf } from './gateway';
import { isMapped } from './neighbour';

/** The set of source addresses that the host link must not use. */
export const SET_HOST_LINK: u32 = 0;

/** The address is not in the set. */
export const OWNER_NONE: u32 = 0;
/** The member is an exception. */
export const OWNER_EXCEPTION: u32 = 1;
/** Packets from the member may have any origin. */
export const OWNER_ANY: u32 = 2;
/** The member is a container on this host. */
export const OWNER_LOCAL: u32 = 3;
/** The member is an address of this host, whose packets come through the host link. */
export const OWNER_HOST_LINK: u32 = 4;
/** The member is the peer whose index is added to this value, or a container on it. */
export const OWNER_PEER: u32 = 5;

const MEMBERS: usize = 32;
const KEY: usize = 16;
const OWNER: usize = 20;
const IPV4_CODE: u32 = 192;
/** The main thread keeps the table half empty, except during a change. */
const MEMBER_LIMIT: u32 = (MEMBER_SLOTS / 4) * 3;

function setAt(set: u32): usize {
  return SET_BASE + set * SET_SIZE;
}

function memberAt(slot: u32): usize {
  return MEMBER_BASE + (slot & (MEMBER_SLOTS - 1)) * MEMBER_SIZE;
}

export function setIsEmpty(set: u32): bool {
  return load<u32>(setAt(set), MEMBERS) == 0;
}

/** The two halves of the mask for the first `bits` bits of a 16-byte address. */
export function highMask(bits: u32): u64 {
  return maskOf(min(bits, 64));
}

export function lowMask(bits: u32): u64 {
  return maskOf(bits > 64 ? bits - 64 : 0);
}

function bitsOf(code: u32): u32 {
  return code >= IPV4_CODE ? code - IPV4_CODE + MAPPED_BITS : code;
}

function homeOf(key: u32, high: u64, low: u64): u32 {
  return (hashMore(hashMore(hash(key), high), low) >> 40) as u32;
}

/**
 * Returns the slot of the member that contains the address and has the key's set and length, or the free slot
 * for it.
 */
function slotOf(key: u32, high: u64, low: u64): u32 {
  high &= highMask(bitsOf(key & 0xff));
  low &= lowMask(bitsOf(key & 0xff));
  let slot = homeOf(key, high, low);
  for (let at = memberAt(slot); load<u32>(at, OWNER); at = memberAt(++slot)) {
    if (load<u32>(at, KEY) == key && load<u64>(at, 8) == low && load<u64>(at) == high) break;
  }
  return slot;
}

/** Returns the owner of the address in the set, or OWNER_NONE. */
export function setOwnerOf(set: u32, high: u64, low: u64): u32 {
  const isIpv4 = isMapped(high, low);
  const firstWord: i32 = isIpv4 ? 3 : 0;
  for (let word: i32 = isIpv4 ? 3 : 2; word >= firstWord; word--) {
    let codes = load<u64>(setAt(set) + word * 8);
    while (codes) {
      const bit = 63 - clz(codes);
      codes ^= (1 as u64) << bit;
      const key = (set << 8) | ((word as u32) << 6) | (bit as u32);
      const owner = load<u32>(memberAt(slotOf(key, high, low)), OWNER);
      if (owner) return owner == OWNER_EXCEPTION ? OWNER_NONE : owner;
    }
  }
  return OWNER_NONE;
}

/**
 * Adds or updates a member, or removes it if `owner` is OWNER_NONE. `prefix` points to 16 bytes, and `length`
 * counts in the prefix's own family. Returns false if an argument is out of range or the table is full.
 */
export function memberPut(set: u32, prefix: usize, length: u32, owner: u32): bool {
  const high = load<u64>(prefix);
  const low = load<u64>(prefix, 8);
  const isIpv4 = isMapped(high, low);
  if (set >= SET_MAX || length > (isIpv4 ? 32 : 128)) return false;
  const code = isIpv4 ? IPV4_CODE + length : length;
  const slot = slotOf((set << 8) | code, high, low);
  const at = memberAt(slot);
  if (load<u32>(at, OWNER)) {
    store<u32>(at, owner, OWNER);
    if (owner) return true;
    closeGap(slot);
    countMembers(set, -1);
  } else if (owner) {
    if (load<u32>(STATE_MEMBERS) == MEMBER_LIMIT) return false;
    store<u64>(at, high & highMask(bitsOf(code)));
    store<u64>(at, low & lowMask(bitsOf(code)), 8);
    store<u32>(at, (set << 8) | code, KEY);
    store<u32>(at, owner, OWNER);
    const codes = setAt(set) + (code >> 6) * 8;
    store<u64>(codes, load<u64>(codes) | ((1 as u64) << (code & 63)));
    countMembers(set, 1);
  }
  return true;
}

function countMembers(set: u32, amount: i32): void {
  store<u32>(STATE_MEMBERS, load<u32>(STATE_MEMBERS) + amount);
  store<u32>(setAt(set), load<u32>(setAt(set), MEMBERS) + amount, MEMBERS);
  if (setIsEmpty(set)) memory.fill(setAt(set), 0, SET_SIZE);
}

/**
 * Moves back the members that were stored behind a slot which has become free, so that lookups still reach
 * them.
 */
function closeGap(gap: u32): void {
  for (let slot = gap + 1; load<u32>(memberAt(slot), OWNER); slot++) {
    const at = memberAt(slot);
    const home = homeOf(load<u32>(at, KEY), load<u64>(at), load<u64>(at, 8));
    if (((slot - home) & (MEMBER_SLOTS - 1)) < slot - gap) continue;
    memory.copy(memberAt(gap), at, MEMBER_SIZE);
    store<u32>(at, OWNER_NONE, OWNER);
    gap = slot;
  }
}
