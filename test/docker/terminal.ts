/** Types a command line in a terminal, as the reader of a page does. */
import { stripVTControlCharacters } from 'node:util';

/** A shell in the directory of a project. */
export interface Shell {
  save(name: string, text: string): void;
  must(line: string): Promise<{ readonly stdout: string }>;
}

export interface Typed {
  readonly status: number;
  readonly output: string;
}

/** The user answers a question with "y", and types nothing into a container. */
export async function terminal(shell: Shell, line: string): Promise<Typed> {
  shell.save('.typed', `stty cols 160\n${line}`);
  // At the end of its input, script would type a control character. This pipe never ends.
  const keys = `rm -f .keys && mkfifo .keys && exec 3<>.keys && ${line.includes(' exec ') ? ':' : 'echo y'} >&3`;
  const script = `SHELL=/bin/sh NO_COLOR=1 /usr/bin/script -qe -E never -c '. ./.typed' /dev/null <&3`;
  const { stdout } = await shell.must(`${keys} && ${script}; echo " $?"`);

  const printed = stripVTControlCharacters(stdout).replaceAll('\r', '');
  const end = printed.lastIndexOf(' ');
  return { status: Number(printed.slice(end)), output: printed.slice(0, end) };
}

/** Returns the output of a command line that must succeed. */
export async function typed(shell: Shell, line: string): Promise<string> {
  const { status, output } = await terminal(shell, line);
  if (status !== 0) throw new Error(`${line}: ${output}`);
  return output;
}
