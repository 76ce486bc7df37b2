/**
 * Splits a run (a UDP_SEGMENT message of the transmit table) into single datagrams, for routes on which the
 * kernel cannot segment it. UDP_SEGMENT fails with EIO when an IPsec transformation follows, and before Linux
 * 6.10 when the device has no checksum offload.
 *
 * SINGLE_TABLE holds struct mmsghdr[64] for one run at a time, followed by their iovecs. The payload stays in
 * the arena.
 */
import { inBatch } from '../memory/batch';
import { SINGLE_IOVECS, SINGLE_TABLE, STATE_ADDRESS, TX_SOCKETS } from '../memory/layout';
import {
  RECORD_BYTES,
  RECORD_DATAGRAMS,
  RECORD_PEER,
  RECORD_SEGMENT,
  noteLoss,
  recordAt,
  txCount,
  txTable,
} from './transmit';

/** Returns the destination peer of message `index` if the message has several datagrams, and -1 otherwise. */
export function runPeer(table: u32, index: u32): i32 {
  if (table >= TX_SOCKETS || index >= txCount(table)) return -1;
  const record = recordAt(table, index);
  return load<u32>(record, RECORD_DATAGRAMS) > 1 ? load<i32>(record, RECORD_PEER) : -1;
}

/** Writes one mmsghdr per datagram of the run into SINGLE_TABLE. Returns the number of datagrams. */
export function splitRun(table: u32, index: u32): u32 {
  if (runPeer(table, index) < 0) return 0;
  const record = recordAt(table, index);
  const datagrams = load<u32>(record, RECORD_DATAGRAMS);
  const start = load<u64>(record);
  const from: usize = txTable(table) + (index << 6);
  for (let i: u32 = 0; i < datagrams; i++) {
    const header: usize = inBatch(SINGLE_TABLE) + (i << 6);
    const iovec: usize = inBatch(SINGLE_IOVECS) + (i << 4);
    store<u64>(iovec, start + ((i * load<u32>(record, RECORD_SEGMENT)) as u64));
    store<u64>(iovec, sizeOf(record, i) as u64, 8);
    memory.copy(header, from, 64);
    store<u64>(header, load<u64>(STATE_ADDRESS) + (iovec as u64), 16);
    // Remove the UDP_SEGMENT control message.
    store<u64>(header, 0, 32);
    store<u64>(header, 0, 40);
    store<u64>(header, 0, 56);
  }
  return datagrams;
}

/** Like `txFailed`, for datagram `place` of a run whose other datagrams may have been sent. */
export function singleFailed(table: u32, index: u32, place: u32, reason: u32): void {
  if (runPeer(table, index) < 0) return;
  const record = recordAt(table, index);
  if (place < load<u32>(record, RECORD_DATAGRAMS)) noteLoss(record, 1, sizeOf(record, place), reason);
}

/**
 * The size of datagram `place`. All datagrams have the run's segment size, except that the last one may be
 * shorter.
 */
function sizeOf(record: usize, place: u32): u32 {
  const segment = load<u32>(record, RECORD_SEGMENT);
  const left = load<u32>(record, RECORD_BYTES) - place * segment;
  return left < segment ? left : segment;
}
