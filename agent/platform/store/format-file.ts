/**
 * The file `format`, which has the format number of the state directory. A directory without it has format 1.
 *
 * The readers of the other files treat content that they do not know as damage, and replace some such files.
 * So a program must check this number before it uses any of them.
 */
import { join } from 'node:path';
import { OverlaydError } from '../base/errors.ts';
import { quoted } from '../base/shell.ts';
import { readIfAny, replaceFileDurably } from './disk.ts';

/** The format that this version reads and writes. migrations/migrate.ts converts the earlier ones. */
export const STATE_FORMAT = 2;
export const FORMAT_ERROR = 'OVL_STATE_FORMAT';

const pathOf = (stateDir: string): string => join(stateDir, 'format');

/** Throws OverlaydError if the number is damaged or too high, and the system's error if it cannot be read. */
export function readFormat(stateDir: string): number {
  const path = pathOf(stateDir);
  const text = readIfAny(path)?.trim() ?? '1';
  const details = { stateDir };
  if (!/^[1-9][0-9]{0,8}$/.test(text))
    throw new OverlaydError(
      FORMAT_ERROR,
      `${path} is damaged, so the format of the stored state is unknown`,
      {
        hint: `If no newer version of overlayd has used this directory, run "rm ${quoted(path)}". Otherwise install that version first.`,
        details,
      },
    );

  const format = Number(text);
  if (format <= STATE_FORMAT) return format;
  throw new OverlaydError(
    FORMAT_ERROR,
    `a newer version of overlayd has stored the state in ${stateDir} in format ${format}, and this version reads formats up to ${STATE_FORMAT}`,
    {
      hint: 'Install the newer version again, or replace the directory with a backup from before the upgrade.',
      details,
    },
  );
}

/**
 * For a program that only looks at the directory, and does without the files that its user cannot read.
 * Throws OverlaydError if the number is damaged or too high.
 */
export function checkFormat(stateDir: string): void {
  try {
    readFormat(stateDir);
  } catch (error) {
    if (error instanceof OverlaydError) throw error;
  }
}

/** Throws the system's error. */
export function writeFormat(stateDir: string): void {
  replaceFileDurably(pathOf(stateDir), `${STATE_FORMAT}\n`);
}
