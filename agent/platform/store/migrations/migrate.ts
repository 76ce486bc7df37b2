/**
 * Converts a state directory of an earlier release to the current format, and then stores that format's
 * number. Each migration must keep these rules:
 *
 * - It is repeatable at any point, also on files that have the current format already.
 * - It changes files only through `MigratedFiles`, which syncs each change and keeps unreadable files.
 * - It has its own description of the files, because the daemon's readers change with later formats.
 * - The previous release can read its result, because a Kubernetes pod resumes if its successor fails.
 */
import { OverlaydError } from '../../base/errors.ts';
import { stateDirectoryError } from '../disk.ts';
import { isEpochOwn, markEpochOwn } from '../epoch.ts';
import { STATE_FORMAT, readFormat, writeFormat } from '../format-file.ts';
import { moveAttachments } from './attachments.ts';
import { moveContainerWorkloads } from './container-workloads.ts';
import { removeEndpointCopies } from './endpoint-copies.ts';
import { moveMachines } from './machines.ts';
import { MigratedFiles } from './migrated-files.ts';
import type { MigrationLog } from './migrated-files.ts';
import { recordOlderContainers } from './older-containers.ts';
import { removePodmanWarnings } from './podman-warnings.ts';
import { endRangeLeases } from './range-leases.ts';
import { keepUnencryptedDefault } from './unencrypted-default.ts';

interface Migration {
  /** The first format that needs no such conversion. */
  readonly format: number;
  readonly run: (files: MigratedFiles) => void;
}

/** In the order of execution. */
const MIGRATIONS: readonly Migration[] = [
  { format: 2, run: removeEndpointCopies },
  { format: 2, run: moveAttachments },
  { format: 2, run: moveMachines },
  { format: 2, run: moveContainerWorkloads },
  { format: 2, run: endRangeLeases },
  { format: 2, run: removePodmanWarnings },
  { format: 2, run: keepUnencryptedDefault },
  { format: 2, run: recordOlderContainers },
];

/** Call it with the directory's lock, before any other file is used. Throws OverlaydError. */
export function migrateState(stateDir: string, log: MigrationLog): void {
  try {
    const stored = readFormat(stateDir);
    // A release that knows no format number may have run here since, or an old backup was unpacked here.
    const format = isEpochOwn(stateDir) ? stored : 1;
    if (format === STATE_FORMAT) return;

    const files = new MigratedFiles(stateDir, log);
    files.syncNames();
    for (const migration of MIGRATIONS) if (migration.format > format) migration.run(files);

    // Until 0.10.0: the previous release ignores the number, so it can resume after this write. Later
    // releases refuse a higher number, so the next format must store its number only after the takeover.
    writeFormat(stateDir);
    markEpochOwn(stateDir);
  } catch (cause) {
    throw cause instanceof OverlaydError ? cause : stateDirectoryError(`state in ${stateDir}`, cause);
  }
}
