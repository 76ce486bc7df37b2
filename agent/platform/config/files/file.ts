/** Reads the YAML (or JSON) configuration file and keeps positions, so that errors name line and column. */
import { closeSync, openSync, readSync } from 'node:fs';
import { Lexer, LineCounter, isMap, isNode, isScalar, isSeq, visit } from 'yaml';
import type { Document, Node } from 'yaml';
import { OverlaydError } from '../../base/errors.ts';
import { reasonOf } from '../../base/reason.ts';
import { checkLayer, configError } from '../layer.ts';
import { OPTIONS } from '../options.ts';
import type { Locate, Path } from '../layer.ts';
import type { RawConfig } from '../options.ts';
import { decodeText } from './text.ts';
import { parseYaml } from './yaml.ts';

/** The keys whose values are always text: at the top level, in networks and in static peers. */
const TEXTS = new Set([
  ...OPTIONS.flatMap(({ key, kind }) => (kind === 'text' ? [key] : [])),
  'name',
  'tap',
  'network',
]);
/** Guards against a device or a log file given by mistake. */
const MAX_FILE_BYTES = 1 << 20;
/** Bounds the time of parsing. A file of the largest size that lists only MAC addresses has fewer tokens. */
const MAX_TOKENS = 200_000;

export interface ConfigFile {
  readonly values: RawConfig;
  readonly locate: Locate;
}

export function readConfigFile(path: string): ConfigFile {
  return parseConfigFile(readText(path), path);
}

export function parseConfigFile(text: string, path: string): ConfigFile {
  const lines = new LineCounter();
  const at = (offset: number): string => {
    const { line, col } = lines.linePos(offset);
    return `${path}:${line}:${col}`;
  };
  if (hasTooManyTokens(text))
    throw configError([{ where: path, message: 'the file has too many keys, items or levels of nesting' }]);
  const refusal = (offset: number, message: string, hint?: string): Error =>
    configError([{ where: at(offset), message }], hint);
  const document = parseYaml(text, { lineCounter: lines }, refusal);
  refuseRepeatedKeys(document, refusal);
  keepTextSpelling(document);
  const locate: Locate = (where) => at(offsetOf(document, where));
  const root = toPlain(document, path);
  if (typeof root !== 'object' || Array.isArray(root)) {
    throw configError([{ where: locate([]), message: 'expected "key: value" lines' }]);
  }
  return { values: checkLayer(root as Record<string, unknown>, locate, 'numbered'), locate };
}

function hasTooManyTokens(text: string): boolean {
  let count = 0;
  for (const token of new Lexer().lex(text)) if (!/^[\s#]/.test(token) && ++count > MAX_TOKENS) return true;
  return false;
}

function refuseRepeatedKeys(document: Document.Parsed, refusal: (at: number, text: string) => Error): void {
  visit(document, {
    Map(_, { items }) {
      const seen = new Set<unknown>();
      for (const key of items.map((pair) => pair.key).filter(isScalar)) {
        if (seen.has(key.value)) throw refusal(key.range?.[0] ?? 0, `"${String(key.value)}" is given twice`);
        seen.add(key.value);
      }
    },
  });
}

/**
 * Keeps the original spelling of text values, which YAML would convert: `007` must not become the number 7.
 */
function keepTextSpelling(document: Document.Parsed): void {
  visit(document, {
    Pair(_, { key, value }) {
      if (!isScalar(key) || !isScalar(value) || typeof value.value !== 'number') return;
      if (TEXTS.has(String(key.value)) && value.source !== undefined) value.value = value.source;
    },
  });
}

function readText(path: string): string {
  const buffer = Buffer.alloc(MAX_FILE_BYTES + 1);
  let length = 0;
  try {
    const fd = openSync(path, 'r');
    try {
      // Reads instead of checking the size first: a pipe (`--config <(…)`) has none, and a device never ends.
      for (let got = 1; got > 0 && length < buffer.length; length += got) {
        got = readSync(fd, buffer, length, buffer.length - length, null);
      }
    } finally {
      closeSync(fd);
    }
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    const what =
      code === 'ENOENT' ? `the file ${path} does not exist` : `cannot read ${path}: ${reasonOf(error)}`;
    throw new OverlaydError('OVL_CONFIG_UNREADABLE', what, {
      hint: code === 'EACCES' ? 'Run as root, or as its owner.' : 'Create it, or specify another file.',
      cause: error,
      exitCode: code === 'EACCES' ? 4 : 2,
    });
  }
  if (length <= MAX_FILE_BYTES) return decodeText(buffer.subarray(0, length));
  throw configError([{ where: path, message: 'the file is too large for a configuration' }]);
}

/** An empty file is an empty configuration. Alias expansion is limited (billion laughs). */
function toPlain(document: Document.Parsed, path: string): unknown {
  try {
    return (document.toJS({ maxAliasCount: 100 }) as unknown) ?? {};
  } catch (error) {
    throw configError([{ where: path, message: (error as Error).message }]);
  }
}

/** Offset of the key or list item that `path` names, or of its nearest existing parent. */
function offsetOf(document: Document.Parsed, path: Path): number {
  let node: Node | null | undefined = document.contents;
  let offset = node?.range?.[0] ?? 0;
  for (const part of path) {
    let next: unknown;
    if (isMap(node)) {
      const pair: { key: unknown; value: unknown } | undefined = node.items.find(
        ({ key }) => isScalar(key) && String(key.value) === String(part),
      );
      if (isNode(pair?.key)) offset = pair.key.range?.[0] ?? offset;
      next = pair?.value;
    } else if (isSeq(node)) {
      next = node.items[Number(part)];
      if (isNode(next)) offset = next.range?.[0] ?? offset;
    }
    node = isNode(next) ? next : undefined;
  }
  return offset;
}
