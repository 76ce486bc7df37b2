/** Decodes files that were written in a text editor, in any common encoding and with any line endings. */

/**
 * Line endings become \n, so that line numbers match an editor's. No-break spaces, as pasted from web pages,
 * become spaces.
 */
export function decodeText(bytes: Uint8Array): string {
  return decode(bytes).replaceAll(/\r\n?/g, '\n').replaceAll('\u00a0', ' ');
}

/** TextDecoder removes a byte-order mark. */
function decode(bytes: Uint8Array): string {
  const [first, second] = bytes;
  // Without a byte-order mark, UTF-16 is recognized by the zero byte in its first character.
  if ((first === 0xff && second === 0xfe) || (first !== 0 && second === 0))
    return new TextDecoder('utf-16le').decode(bytes);
  if ((first === 0xfe && second === 0xff) || (first === 0 && second !== 0 && second !== undefined))
    return new TextDecoder('utf-16be').decode(bytes);
  return new TextDecoder().decode(bytes);
}
