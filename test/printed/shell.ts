/** Splits printed command lines as a shell would, and lets bash check their syntax. Nothing is run. */
import { spawnSync } from 'node:child_process';

const TOKEN =
  /\s*(?:(#.*)|(\d?[<>]+&?\s*[^\s;|&()]+)|(\$\(|[;|&()]+)|((?:'[^']*'|"(?:\\.|[^"\\])*"|\\.|\$(?!\()|[^\s;|&()<>'"\\$])+))/gy;
/** Words that run the command after them. */
const PREFIX =
  /^(?:sudo (?:-\S+ )*|[A-Z_]+=\S* |ssh \S+ |(?:docker|podman) exec (?:-\S+ )*\S+ |kubectl .*? -- |then |do |if |! |exec )+/;

/** The simple commands of a line, each as its words without quotes. */
export function simpleCommands(line: string): string[][] {
  const commands: string[][] = [[]];
  for (const { 3: operator, 4: word } of line.matchAll(TOKEN)) {
    if (operator !== undefined) commands.push([]);
    if (word !== undefined) commands.at(-1)!.push(word.replaceAll(/'([^']*)'|"((?:\\.|[^"\\])*)"/g, '$1$2'));
  }
  return commands
    .map((words) => {
      const prefix = PREFIX.exec(words.map((word) => word.replaceAll(' ', '_')).join(' '))?.[0] ?? '';
      return words.slice(prefix.split(' ').length - 1);
    })
    .filter((words) => words.length > 0);
}

/** The lines that bash cannot parse. */
export function unparsable(lines: readonly string[]): string[] {
  // An open quote must not be closed by the next line, so each line is followed by both kinds in a comment.
  const input = lines.map((line) => `{ ${line}\n} # ")" ')'\n`).join('');
  if (spawnSync('bash', ['-n'], { input }).status === 0) return [];
  if (lines.length <= 1) return [...lines];
  const half = lines.length >> 1;
  return [...unparsable(lines.slice(0, half)), ...unparsable(lines.slice(half))];
}
