/** The file `epoch`, which every release writes at each start, and its copy `own-epoch`. */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { EPOCH_GAP } from '../../../proto/state/interface.ts';
import { readIfAny, replaceFile, replaceFileDurably, stateDirectoryError } from './disk.ts';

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
    markEpochOwn(stateDir);
    return epoch;
  } catch (cause) {
    throw stateDirectoryError(`state in ${stateDir}`, cause);
  }
}

/**
 * Whether the format number applies to the last run in this directory. If not, an earlier release has run
 * here, or the files of a backup or of `copied-from-NAME` have replaced others. Throws the system's error.
 */
export function isEpochOwn(stateDir: string): boolean {
  return readEpoch(join(stateDir, 'epoch')) === readEpoch(join(stateDir, 'own-epoch'));
}

/** The copy is not synced, because its loss only repeats the migrations. Throws the system's error. */
export function markEpochOwn(stateDir: string): void {
  replaceFile(join(stateDir, 'own-epoch'), readIfAny(join(stateDir, 'epoch')) ?? '');
}

function readEpoch(file: string): bigint | undefined {
  const text = readIfAny(file)?.trim() ?? '';
  // A damaged file must not prevent the start: the wall clock alone is right unless it also went back.
  return /^[0-9]{1,18}$/.test(text) ? BigInt(text) : undefined;
}
