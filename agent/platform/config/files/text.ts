/**
 * Decodes the files that users write: UTF-8, or UTF-16 with a byte order mark, with any line endings.
 *
 * Other encodings are not guessed. Their bytes do no harm in a comment, so decoding never fails, and each
 * parser calls `findUndecodable` for the text that it uses.
 */
import { legacyHookDecode } from '@exodus/bytes/encoding-lite.js';

export interface Undecodable {
  readonly offset: number;
  /** Names the likely cause, and never quotes the text, which may be a secret. */
  readonly message: string;
}

export const ENCODING_HINT = 'Save the file as UTF-8.';

/**
 * Line endings become \n, so that line numbers match an editor's. No-break spaces, as pasted from web pages,
 * become spaces.
 */
export function decodeText(bytes: Uint8Array): string {
  return legacyHookDecode(bytes).replaceAll(/\r\n?/g, '\n').replaceAll('\u00a0', ' ');
}

/** Finds the first place in a result of `decodeText` where the bytes were not text. */
export function findUndecodable(text: string): Undecodable | undefined {
  const zero = text.indexOf('\0');
  if (zero >= 0) {
    const message = 'this line has a zero byte, so the file is probably UTF-16 without a byte order mark';
    return { offset: zero, message };
  }

  const offset = text.indexOf('\ufffd');
  const message = 'this line has bytes that are not UTF-8, so the file is probably Windows-1252 or Latin-1';
  return offset < 0 ? undefined : { offset, message };
}
