import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { EPOCH_GAP } from '../../../proto/state/interface.ts';
import { readIfAny, replaceFileDurably, stateDirectoryError } from './disk.ts';

/**
 * The epoch of this run, higher than that of every earlier run of this node, so that its records supersede
 * older ones. It is the time in ms since 1970, and is persisted before use. `raised` is the epoch to which
 * other hosts have made an earlier run move.
 *
 * If the clock went back, the step from the last epoch varies with the time. A host that is restored from a
 * backup would otherwise repeat the epoch of a run that it has forgotten.
 */
export function nextEpoch(stateDir: string, wallMs: number, raised = 0n): bigint {
  try {
    mkdirSync(stateDir, { recursive: true, mode: 0o700 });
    const file = join(stateDir, 'epoch');
    const stored = readEpoch(file) ?? 0n;
    const last = stored > raised ? stored : raised;
    const now = BigInt(Math.floor(wallMs));
    const epoch = last >= now ? last + EPOCH_GAP + (now % 10_000n) : now;
    replaceFileDurably(file, `${epoch}\n`);
    return epoch;
  } catch (cause) {
    throw stateDirectoryError(`state in ${stateDir}`, cause);
  }
}

function readEpoch(file: string): bigint | undefined {
  const text = readIfAny(file)?.trim() ?? '';
  // A damaged file must not prevent the start: the wall clock alone is right unless it also went back.
  return /^[0-9]{1,18}$/.test(text) ? BigInt(text) : undefined;
}
