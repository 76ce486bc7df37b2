/**
 * Keeps copies of the first packets that policy has denied or delayed most recently.
 *
 * A container may send before its rules or its names have reached this core. Only the main thread can tell
 * such a denial from a final one. It gets the copy's ticket with the verdict, and has the packet decided
 * again when the rules allow it (pipeline/retry.ts). The core never sends a copy by itself.
 */
import { nowMs } from '../memory/config';
import { HELD_BASE, HELD_SIZE, HELD_SLOTS, STATE_HELD_TICKET } from '../memory/layout';

const HEADER_SIZE: u32 = 64;
export const HELD_FRAME_MAX: u32 = HELD_SIZE - HEADER_SIZE;

/** The header of a slot. The frame follows it. */
@unmanaged
export class Held {
  /** The connection's other end. A restarted packet thread reuses tickets, so a ticket alone is ambiguous. */
  remoteHigh: u64;
  remoteLow: u64;
  /** 0 if the slot is free. */
  ticket: u32;
  expiresMs: u32;
  /** The port whose policy has denied the frame. */
  deniedAt: u32;
  /** These are the fields of the frame's Packet record. */
  length: u32;
  network: u32;
  port: u32;
  peer: u32;
  csumStart: u32;
  csumOffset: u32;

  get frame(): usize {
    return changetype<usize>(this) + HEADER_SIZE;
  }
}

function slotOf(ticket: u32): Held {
  return changetype<Held>(HELD_BASE + (ticket & (HELD_SLOTS - 1)) * HELD_SIZE);
}

/** The ticket that `heldAdd` will use. It is never 0. */
export function heldNextTicket(): u32 {
  return max<u32>(load<u32>(STATE_HELD_TICKET) + 1, 1);
}

/** Replaces the oldest copy, and returns its slot for the caller to fill in. */
export function heldAdd(lifeMs: u32): Held {
  const ticket = heldNextTicket();
  store<u32>(STATE_HELD_TICKET, ticket);
  const held = slotOf(ticket);
  held.ticket = ticket;
  held.expiresMs = nowMs() + lifeMs;
  return held;
}

/** Frees the slot of a copy, and returns its address. Returns 0 if the copy was replaced or is too old. */
export function heldTake(ticket: u32, port: u32, remoteHigh: u64, remoteLow: u64): usize {
  const held = slotOf(ticket);
  if (!ticket || held.ticket != ticket || held.deniedAt != port) return 0;
  if (held.remoteHigh != remoteHigh || held.remoteLow != remoteLow) return 0;
  held.ticket = 0;
  return ((held.expiresMs - nowMs()) as i32) > 0 ? changetype<usize>(held) : 0;
}
