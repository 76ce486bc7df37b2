/** Parses the YAML of configurations and rule files, with errors in plain words. */
import { CST, Lexer, parseDocument } from 'yaml';
import type { Document, LineCounter } from 'yaml';
import { ENCODING_HINT, findUndecodable } from './text.ts';
import type { Undecodable } from './text.ts';

const TOO_DEEP = 'lists or mappings are nested too deeply';
const MESSAGES: Readonly<Record<string, string>> = {
  MULTIPLE_DOCS: 'a second YAML document begins here; the file must contain only one',
  RESOURCE_EXHAUSTION: TOO_DEEP,
};
/** The lexer's tokens that are not part of the text. */
const MARKERS: readonly string[] = [CST.DOCUMENT, CST.FLOW_END, CST.SCALAR];

/**
 * Throws the result of `refusal` for the first error, because later errors are usually caused by it. The
 * caller must look for repeated keys, because the library's check takes quadratic time.
 */
export function parseYaml(
  text: string,
  options: { readonly lineCounter: LineCounter; readonly schema?: 'failsafe' },
  refusal: (offset: number, message: string, hint?: string) => Error,
): Document.Parsed {
  let document: Document.Parsed;
  try {
    document = parseDocument(text, { ...options, prettyErrors: false, uniqueKeys: false });
  } catch (error) {
    throw error instanceof RangeError ? refusal(0, TOO_DEEP) : error;
  }

  const undecodable = undecodableOutsideComments(text);
  if (undecodable !== undefined) throw refusal(undecodable.offset, undecodable.message, ENCODING_HINT);

  const [error] = document.errors;
  if (error !== undefined) throw refusal(error.pos[0], MESSAGES[error.code] ?? error.message);
  return document;
}

/** Searches the source instead of the values, so that an escape sequence can stand for any character. */
function undecodableOutsideComments(text: string): Undecodable | undefined {
  if (findUndecodable(text) === undefined) return undefined;

  let start = 0;
  for (const token of new Lexer().lex(text)) {
    const found = token.startsWith('#') ? undefined : findUndecodable(token);
    if (found !== undefined) return { ...found, offset: start + found.offset };
    if (!MARKERS.includes(token)) start += token.length;
  }
  return undefined;
}
