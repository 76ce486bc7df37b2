/** Reads the text file that a command gets as its argument, or from stdin. */
import { createReadStream } from 'node:fs';
import { OverlaydError } from '../base/errors.ts';
import { reasonOf } from '../base/reason.ts';
import { decodeText } from '../config/files/text.ts';
import { printable } from './output.ts';

interface InputKind {
  /** The code of the errors. */
  readonly code: string;
  /** Completes "a file of …". */
  readonly contents: string;
  readonly maxMiB: number;
}

/**
 * `source` names the file in messages. The size is counted while the file is read, because a pipe has no
 * size, and a device never ends. Rejects with OverlaydError.
 */
export async function readInputFile(
  path: string,
  { code, contents, maxMiB }: InputKind,
): Promise<{ text: string; source: string }> {
  const isStdin = path === '-';
  const source = isStdin ? 'stdin' : path;
  const refusal = (message: string, hint: string): OverlaydError =>
    new OverlaydError(code, printable(message), { hint, exitCode: 2 });
  if (isStdin && process.stdin.isTTY)
    throw refusal('stdin is a terminal', `Name a file, or pipe the ${contents} into this command.`);

  const maxBytes = maxMiB << 20;
  const chunks: Buffer[] = [];
  let size = 0;
  try {
    for await (const chunk of (isStdin ? process.stdin : createReadStream(path)) as AsyncIterable<Buffer>) {
      chunks.push(chunk);
      size += chunk.length;
      if (size > maxBytes) break;
    }
  } catch (error) {
    const hint = `Name a file of ${contents}, or "-" for stdin.`;
    throw refusal(`cannot read ${source}: ${reasonOf(error)}`, hint);
  }

  if (size <= maxBytes) return { text: decodeText(Buffer.concat(chunks)), source };
  throw refusal(
    `${source} is larger than the limit of ${maxMiB} MiB`,
    `Name a file that has only the ${contents}.`,
  );
}
