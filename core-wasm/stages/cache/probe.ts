/** Writes the cache entry with which the kernel answers a peer's probes, also while the daemon is down. */
import { storeMac } from '../../memory/bytes';
import { RECORD_PROBE, cacheSlot } from '../../tables/flow-cache/flow-cache';
import { indexAdd } from '../../tables/flow-cache/tag-index';
import { ACTION_EDITS, ACTION_MACS, EDIT_MACS, SCOPE_EXACT } from '../../tables/flow-cache/layout';
import { fromPeerTag, invalidate, probeTag } from '../../tables/flow-cache/tags';
import { Packet } from '../parse/packet';
import {
  DRAFT,
  draftFlag,
  draftKey,
  draftToPeer,
  findDraft,
  hasKey,
  matchesDraft,
  publishDraft,
} from './draft';

/** No network has this VNI. */
export const PROBE_VNI: u32 = 0;

/**
 * Makes the kernel return frames like this one to their sender, with another destination MAC. The packet must
 * be a peer's frame with VNI 0, and the cache must be on. Each peer has one such entry, so probes with
 * varying headers cannot fill the cache. Frames above `maxFrame` bytes still go to the core.
 */
export function cacheProbe(packet: Packet, destinationMac: u64, maxFrame: u32): void {
  if (!hasKey(packet)) return;
  draftKey(packet, PROBE_VNI, SCOPE_EXACT);
  draftFlag(RECORD_PROBE);
  draftToPeer(packet.peer, PROBE_VNI, maxFrame);
  store<u8>(DRAFT + ACTION_EDITS, EDIT_MACS as u8);
  memory.copy(DRAFT + ACTION_MACS, packet.frame, 12);
  storeMac(DRAFT + ACTION_MACS, destinationMac);
  const existing = findDraft();
  if (existing && matchesDraft(existing)) return;
  invalidate(probeTag(packet.peer));
  const entry = publishDraft();
  if (!entry) return;
  indexAdd(cacheSlot(entry), fromPeerTag(packet.peer));
  indexAdd(cacheSlot(entry), probeTag(packet.peer));
}
