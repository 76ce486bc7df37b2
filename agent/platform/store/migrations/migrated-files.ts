/**
 * The files of a state directory, as a migration sees them. Each change is atomic, and is on the disk when
 * its call returns. Names are relative to the directory. All methods throw the system's errors.
 */
import { existsSync, readdirSync, renameSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { z } from 'zod';
import type { Log } from '../../base/log.ts';
import { readIfAny, replaceFileDurably, syncDirectory } from '../disk.ts';
import { readEntries } from '../journal.ts';

export type MigrationLog = Pick<Log, 'error'>;
/** A line of the journal. The value null deletes the key. */
export type JournalLine = readonly [kind: string, key: string, value: unknown];

const JOURNAL = 'docker.jsonl';
const versionSchema = z.object({ version: z.literal(1) });

export class MigratedFiles {
  readonly #stateDir: string;
  readonly #log: MigrationLog;

  constructor(stateDir: string, log: MigrationLog) {
    this.#stateDir = stateDir;
    this.#log = log;
  }

  /** Stores the renames of a process that has crashed before its sync. A migration may rely on them. */
  syncNames(): void {
    for (const name of ['ranges', '.']) if (this.has(name)) syncDirectory(this.#pathOf(name));
  }

  has(name: string): boolean {
    return existsSync(this.#pathOf(name));
  }

  /** The names of the files in a subdirectory, with that directory's name in front. */
  list(directory: string): string[] {
    if (!this.has(directory)) return [];
    const entries = readdirSync(this.#pathOf(directory), { withFileTypes: true });
    return entries.flatMap((entry) => (entry.isFile() ? join(directory, entry.name) : []));
  }

  /** Returns undefined if the JSON file is missing, or does not match the schema. */
  read<T>(name: string, schema: z.ZodType<T>): T | undefined {
    const text = readIfAny(this.#pathOf(name));
    if (text === undefined) return undefined;
    try {
      const json: unknown = JSON.parse(text);
      versionSchema.parse(json);
      return schema.parse(json);
    } catch {
      return undefined;
    }
  }

  write(name: string, content: object): void {
    replaceFileDurably(this.#pathOf(name), JSON.stringify({ version: 1, ...content }));
  }

  /** Removes a file or a directory, after its content has been stored elsewhere. */
  remove(name: string): void {
    const path = this.#pathOf(name);
    rmSync(path, { recursive: true });
    syncDirectory(dirname(path));
  }

  /** Renames a file or a directory that cannot be converted, if it exists. `consequence` ends the message. */
  setAside(name: string, consequence: string): void {
    if (!this.has(name)) return;
    const path = this.#pathOf(name);
    let aside = `${path}.damaged`;
    for (let number = 2; existsSync(aside); number++) aside = `${path}.damaged-${number}`;

    renameSync(path, aside);
    syncDirectory(dirname(path));
    this.#log.error({ path }, `${path} could not be converted, and was moved to ${aside}; ${consequence}`);
  }

  /** The current values of one kind in the journal of the endpoints, by key. */
  rows(kind: string): Map<string, unknown> {
    const lines = readEntries(this.#pathOf(JOURNAL)).filter((line) => line[0] === kind);
    return new Map(lines.map(([, key, value]) => [key, value]));
  }

  /**
   * Adds lines to the journal, and syncs all of it. Damaged lines stay, because the daemon must learn that a
   * row may be missing or outdated.
   */
  appendRows(lines: readonly JournalLine[]): void {
    const path = this.#pathOf(JOURNAL);
    const before = readIfAny(path) ?? '';
    const separator = before === '' || before.endsWith('\n') ? '' : '\n';
    replaceFileDurably(path, before + separator + lines.map((line) => `${JSON.stringify(line)}\n`).join(''));
  }

  #pathOf(name: string): string {
    return join(this.#stateDir, name);
  }
}
