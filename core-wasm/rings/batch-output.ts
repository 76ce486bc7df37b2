/** The steps that concern all output of the selected batch (memory/batch.ts). */
import { inBatch } from '../memory/batch';
import { BATCH_HAS_FAILED_SEND, BATCH_HAS_FAILED_WRITE, BATCH_IS_PAUSED } from '../memory/layout';
import { releaseBlock } from './backlog';
import { encryptReset } from './encrypted';
import { outCount, outReset } from './out';
import { noteSent, txPending, txReset } from './transmit';

/** The kinds of output: datagrams to peers, and frames to TAPs. */
const OUTPUT_SENDS: u32 = 1;
const OUTPUT_WRITES: u32 = 2;

export function outputKinds(): u32 {
  return (txPending() ? OUTPUT_SENDS : 0) | (outCount() ? OUTPUT_WRITES : 0);
}

export function outputHasFailures(): bool {
  return load<bool>(inBatch(BATCH_HAS_FAILED_SEND)) || load<bool>(inBatch(BATCH_HAS_FAILED_WRITE));
}

/** Call before the output is sent, or handed to another thread. */
export function beginOutput(): void {
  if (txPending()) noteSent();
}

/**
 * Call after the output was sent. Counts its failures and empties the tables. Input from the backlog is
 * released, unless `fromTunnel` has paused in it.
 */
export function endBatch(): void {
  encryptReset();
  txReset();
  outReset();
  if (!load<bool>(inBatch(BATCH_IS_PAUSED))) releaseBlock();
}
