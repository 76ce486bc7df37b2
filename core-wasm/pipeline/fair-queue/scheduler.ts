/**
 * Fair queueing, so that a busy container cannot make the others wait.
 *
 * Some of the packet thread's input comes from a kernel queue that many containers share: the UDP socket
 * (datagrams.ts), and some TAPs (frames.ts). When the packet thread is the bottleneck, a bulk transfer keeps
 * megabytes there. But reading a packet costs far less than handling it. So the packet thread empties the
 * kernel's queue first, and the packets of busy senders wait in the backlog (rings/backlog.ts), where the
 * senders take turns:
 *
 *   read ─┬─ the other senders ────────────────┬→ handle
 *         └─ a busy sender → its queue → turn ─┘
 *
 * A sender is a source address. It is busy if its queue is not empty, or if it has used its allowance in this
 * round. A round ends when the kernel's queue is empty. No packet passes the queue of its own sender, so no
 * flow is reordered. Senders whose hashes collide share a queue.
 */
import { BACKLOG_QUEUE_BITS, BACKLOG_QUEUE_SIZE } from '../../memory/layout';
import { nextQueue, rotate } from '../../rings/backlog';

/** Work is measured in bytes. A short packet counts as this many, because its system calls cost as much. */
const LEAST_WORK: u32 = 1024;
const ALLOWANCE: u32 = 128 * 1024;
/** A turn ends when it has done this much work. */
export const TURN: u32 = 96 * 1024;
/**
 * While a flood keeps the kernel's queue from becoming empty, the backlog still gets one part of the work for
 * this many parts that were read.
 */
const READ_PER_TURN: u32 = 4;

const LANE_ROUND: usize = 8;
const LANE_READ: usize = 12;
const LANE_QUEUES: usize = 16;
const QUEUE_ROUND: usize = 16;
const QUEUE_SPENT: usize = 20;

export function queueAt(lane: usize, senderHash: u64): usize {
  return lane + LANE_QUEUES + ((senderHash >> (64 - BACKLOG_QUEUE_BITS)) as u32) * BACKLOG_QUEUE_SIZE;
}

export function workOf(packets: u32, bytes: u32): u32 {
  return max(bytes, packets * LEAST_WORK);
}

/** Call for everything that is read from the kernel's queue, whether or not it is deferred. */
export function noteRead(lane: usize, work: u32): void {
  store<u32>(lane, nextQueue(lane) ? load<u32>(lane, LANE_READ) + work : 0, LANE_READ);
}

/** Returns false if the sender has used up its allowance. */
export function spend(lane: usize, queue: usize, work: u32): bool {
  const round = load<u32>(lane, LANE_ROUND);
  const spent = load<u32>(queue, QUEUE_ROUND) == round ? load<u32>(queue, QUEUE_SPENT) : 0;
  if (spent >= ALLOWANCE) return false;
  store<u32>(queue, round, QUEUE_ROUND);
  store<u32>(queue, spent + work, QUEUE_SPENT);
  return true;
}

/** Returns the queue that gets a turn now, or 0. `isDrained` says that the kernel's queue is empty. */
export function beginTurn(lane: usize, isDrained: bool): usize {
  if (isDrained) {
    store<u32>(lane, load<u32>(lane, LANE_ROUND) + 1, LANE_ROUND);
    store<u32>(lane, 0, LANE_READ);
  }
  return isDrained || load<u32>(lane, LANE_READ) >= READ_PER_TURN * TURN ? nextQueue(lane) : 0;
}

export function endTurn(lane: usize, work: u32): void {
  const read = load<u32>(lane, LANE_READ);
  // A turn can be too short to use its share, which must then not pile up.
  store<u32>(lane, min(read - min(read, READ_PER_TURN * work), READ_PER_TURN * TURN), LANE_READ);
  rotate(lane);
}
