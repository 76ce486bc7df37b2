/**
 * Output as tables or JSON.
 *
 * Names may come from other hosts, so control characters in them are replaced before printing.
 */
import Table from 'cli-table3';
import { stripVTControlCharacters, styleText } from 'node:util';
import type { CliContext } from './context.ts';
import type { ClientOptions } from './client-command.ts';
import { wrapped } from './wrap.ts';

export interface Column<T> {
  readonly title: string;
  /** Only with `-o wide`. */
  readonly wide?: true;
  /** The column is omitted if the terminal is too narrow, starting with the rightmost such column. */
  readonly spare?: boolean;
  /** The column's words are never cut, even if the table then exceeds the terminal. */
  readonly whole?: true;
  readonly align?: 'right';
  /** Undefined means unknown and is printed as a dash. */
  readonly value: (row: T) => string | number | boolean | undefined;
}

type Colour = 'green' | 'yellow' | 'red' | 'dim';

/** Prints rows as a table or as JSON. */
export function printRows<T>(
  context: CliContext,
  options: Pick<ClientOptions, 'output' | 'header'>,
  rows: readonly T[],
  columns: readonly Column<T>[],
): void {
  if (options.output === 'json') printJson(context, rows);
  else context.out(renderTable(rows, columns, options, context.width), 'verbatim');
}

/** Prints the lines of an `inspect` command, each a label and a value in the same column. */
export function printFields(context: CliContext, text: string): void {
  context.out(wrapped(text, context.width, FIELD_COLUMN));
}

/** Writes to stderr, so that stdout stays a table, JSON or YAML. */
export function printNotes(context: CliContext, notes: readonly string[]): void {
  for (const note of notes) context.err(`overlayd: ${printable(note)}\n`);
}

export function printJson(context: CliContext, value: unknown): void {
  context.out(jsonText(value), 'verbatim');
}

export function jsonText(value: unknown): string {
  return `${JSON.stringify(value, null, 2)}\n`;
}

/**
 * Without borders, like Docker's tables; ends with a line break. `-o wide` is never cut to the `width` of a
 * terminal.
 */
export function renderTable<T>(
  rows: readonly T[],
  columns: readonly Column<T>[],
  { output, header }: Pick<ClientOptions, 'output' | 'header'>,
  terminalWidth?: number,
): string {
  const isWide = output === 'wide';
  const filled = columns
    .filter(({ wide }) => wide !== true || isWide)
    .map((column): Filled => {
      const cells = [...(header ? [column.title] : []), ...rows.map((row) => cell(column.value(row)))];
      const texts = cells.map((text) => stripVTControlCharacters(text));
      const width = longest(texts);
      const word = longest(texts.flatMap((text) => text.split(' ')));
      return {
        cells,
        width,
        word,
        isCut: false,
        align: column.align ?? 'left',
        isSpare: column.spare === true,
        least: column.whole ? word : CUT_MIN,
      };
    });
  const shown = isWide || terminalWidth === undefined ? filled : fitted(filled, terminalWidth);
  const table = new Table({
    chars: NO_BORDER,
    style: { 'padding-left': 0, 'padding-right': GAP, head: [], border: [] },
    colAligns: shown.map(({ align }) => align),
    // Lists are wrapped; a word that is too long ends in an ellipsis.
    wordWrap: shown.some(({ isCut }) => isCut),
    colWidths: shown.map(({ isCut, width }) => (isCut ? width + GAP : null)),
  });
  const count = rows.length + (header ? 1 : 0);
  for (let i = 0; i < count; i++) table.push(shown.map(({ cells }) => cells[i] ?? ''));
  const lines = table.toString().split('\n');
  const text = lines.map((line) => line.trimEnd()).filter((line) => line !== '');
  return text.length === 0 ? '' : `${text.join('\n')}\n`;
}

interface Filled {
  readonly cells: readonly string[];
  readonly width: number;
  /** The length of the column's longest word. */
  readonly word: number;
  /** Some cells are longer than `width`. */
  readonly isCut: boolean;
  readonly align: 'left' | 'right';
  readonly isSpare: boolean;
  /** The column's words are not cut below this width. */
  readonly least: number;
}

const FIELD_COLUMN = 13;
const GAP = 3;
/** Columns are not cut below this width, because they would be unreadable. */
const CUT_MIN = 12;

const longest = (texts: readonly string[]): number => Math.max(0, ...texts.map(({ length }) => length));

/** Omits columns, then wraps cells, then cuts words, until a line has at most `width` characters. */
function fitted(columns: readonly Filled[], width: number): readonly Filled[] {
  const excess = columns.reduce((sum, column) => sum + column.width + GAP, -GAP) - width;
  if (excess <= 0) return columns;
  const spare = columns.findLastIndex(({ isSpare }) => isSpare);
  if (spare !== -1) return fitted(columns.toSpliced(spare, 1), width);
  const wrappable = columns.filter((column) => column.width > column.word);
  const narrowed = wrappable.length > 0 ? wrappable : columns.filter((column) => column.width > column.least);
  if (narrowed.length === 0) return columns;
  const widest = Math.max(...narrowed.map((column) => column.width));
  const at = columns.findLastIndex((column) => column.width === widest && narrowed.includes(column));
  return fitted(columns.with(at, { ...columns[at]!, width: widest - 1, isCut: true }), width);
}

/** Replaces control and bidirectional formatting characters. */
export function printable(text: string): string {
  // eslint-disable-next-line no-control-regex
  return text.replaceAll(/[\u0000-\u001f\u007f-\u009f\u202a-\u202e\u2066-\u2069]/g, '\uFFFD');
}

export function colourer(context: CliContext): (colour: Colour, text: string) => string {
  return (colour, text) => (context.colour ? styleText(colour, text) : text);
}

/** Colour of each member state. */
export const STATE_COLOUR = { alive: 'green', suspect: 'yellow', dead: 'red', left: 'dim' } as const;

/** 93784 → `1d 2h`, 75 → `1m 15s`: the two largest units. */
export function humanDuration(seconds: number): string {
  const units: [string, number][] = [
    ['d', 86_400],
    ['h', 3_600],
    ['m', 60],
    ['s', 1],
  ];
  let rest = Math.floor(seconds);
  const parts: string[] = [];
  for (const [unit, size] of units) {
    const count = Math.floor(rest / size);
    rest -= count * size;
    if (count > 0 || (parts.length === 0 && unit === 's')) parts.push(`${count}${unit}`);
  }
  return parts.slice(0, 2).join(' ');
}

function cell(value: string | number | boolean | undefined): string {
  if (value === undefined || value === '') return '-';
  if (typeof value === 'boolean') return value ? 'yes' : 'no';
  return typeof value === 'number' ? String(value) : value;
}

const BORDER_PARTS =
  'top top-mid top-left top-right bottom bottom-mid bottom-left bottom-right left left-mid mid mid-mid right right-mid middle';
const NO_BORDER = Object.fromEntries(BORDER_PARTS.split(' ').map((name) => [name, '']));
