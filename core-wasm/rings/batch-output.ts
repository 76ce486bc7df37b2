/** The steps that concern all output of the selected batch (memory/batch.ts). */
import { inBatch } from '../memory/batch';
import { BATCH_HAS_FAILED_SEND, BATCH_HAS_FAILED_WRITE } from '../memory/layout';
import { releaseBlock } from './backlog';
import { encryptReset } from './encrypted';
import { outCount, outReset } from './out';
import { noteSent, txClear, txPending } from './transmit';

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

/** Call after the output was sent. Counts its failures and empties the tables. The input stays intact. */
export function endOutput(): void {
  encryptReset();
  txClear();
  outReset();
}

/** Like `endOutput`, for a batch whose input is not needed any more either. */
export function endBatch(): void {
  endOutput();
  releaseBlock();
}
