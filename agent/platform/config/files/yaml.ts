/** Parses the YAML of configurations and rule files, with errors in plain words. */
import { parseDocument } from 'yaml';
import type { Document, LineCounter } from 'yaml';

const TOO_DEEP = 'lists or mappings are nested too deeply';
const MESSAGES: Readonly<Record<string, string>> = {
  MULTIPLE_DOCS: 'a second YAML document begins here; the file must contain only one',
  RESOURCE_EXHAUSTION: TOO_DEEP,
};

/**
 * Throws the result of `refusal` for the first error, because later errors are usually caused by it. The
 * caller must look for repeated keys, because the library's check takes quadratic time.
 */
export function parseYaml(
  text: string,
  options: { readonly lineCounter: LineCounter; readonly schema?: 'failsafe' },
  refusal: (offset: number, message: string) => Error,
): Document.Parsed {
  let document: Document.Parsed;
  try {
    document = parseDocument(text, { ...options, prettyErrors: false, uniqueKeys: false });
  } catch (error) {
    throw error instanceof RangeError ? refusal(0, TOO_DEEP) : error;
  }
  const [error] = document.errors;
  if (error !== undefined) throw refusal(error.pos[0], MESSAGES[error.code] ?? error.message);
  return document;
}
