/**
 * Wraps text for a terminal. A line is broken only at spaces, and never inside a command, so that commands,
 * tokens and URLs can be copied. The terminal itself folds those that are wider than it is.
 */
import { stripVTControlCharacters } from 'node:util';
import { commandsIn } from '../base/printed-commands.ts';

/** Tells a sentence that begins with the name of a program, such as "overlayd is not running". */
const PROSE = /^[^'"]* (?:the|this|is|are|has|does|did|not|cannot|needs) /;

/** `hang` is the indentation of continuation lines. By default, they align with the start of their line. */
export function wrapped(text: string, width: number | undefined, hang?: number): string {
  if (width === undefined) return text;
  return text.replaceAll(/.+/g, (line) => (widthOf(line) <= width ? line : wrappedLine(line, width, hang)));
}

function wrappedLine(line: string, width: number, hang = /^ *(?:- )?/.exec(line)![0].length): string {
  const [first = '', ...pieces] = piecesOf(line);
  const lines = [first];
  for (const piece of pieces) {
    const last = lines.at(-1)!;
    // A label stays with its value, which would not have more room on the next line.
    if (widthOf(last + piece) <= width || widthOf(last) < hang) lines[lines.length - 1] += piece;
    else {
      const word = piece.trimStart();
      const room = width - widthOf(word);
      lines.push(' '.repeat(room < 0 ? hang : Math.min(hang, room)) + word);
    }
  }
  return lines.join('\n');
}

/** The words and commands of a line, each with the spaces before it. */
function piecesOf(line: string): string[] {
  const text = line.trim();
  const indent = line.length - line.trimStart().length;
  const commands = commandsIn(text).filter(
    ({ command, index }) => text[index - 1] === '"' || !PROSE.test(command),
  );
  const breaks = Array.from(text.matchAll(/ +/g), ({ index }) => index)
    .filter((at) => !commands.some(({ command, index }) => at > index && at < index + command.length))
    .map((at) => at + indent);
  return [0, ...breaks].map((at, i) => line.slice(at, breaks[i]));
}

const widthOf = (text: string): number => stripVTControlCharacters(text).length;
