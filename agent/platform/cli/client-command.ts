/** Options and connection shared by all commands that query a running daemon. */
import { Command, Option } from 'commander';
import type { ApiClient } from '../api/client.ts';
import { DEFAULT_SOCKET } from '../config/defaults.ts';
import { examplesText } from './help.ts';

export interface ClientOptions {
  readonly socket: string;
  readonly output: 'table' | 'wide' | 'json' | 'lines';
  readonly header: boolean;
}

/** A command whose help starts with examples. */
export function verb(name: string, description: string, examples: readonly string[]): Command {
  return new Command(name)
    .description(description)
    .addHelpText('before', ({ command, error }) => examplesText(examples, command, error));
}

export function socketOption(): Option {
  return new Option('--socket <PATH>', 'admin socket of the daemon')
    .env('OVERLAYD_SOCKET')
    .default(DEFAULT_SOCKET);
}

/** `formats`: additional output formats of this command. */
export function clientVerb(
  name: string,
  description: string,
  examples: readonly string[],
  formats: readonly 'lines'[] = [],
): Command {
  const command = verb(name, description, examples).addOption(socketOption());
  return withOutputOption(command, formats).option('--no-header', 'omit the table header');
}

export function withOutputOption(command: Command, formats: readonly string[] = []): Command {
  return command
    .addOption(
      new Option('-o, --output <FORMAT>', 'output format')
        .choices(['table', 'wide', 'json', ...formats])
        .default('table'),
    )
    .addOption(new Option('--json', 'as -o json').implies({ output: 'json' }).hideHelp());
}

export async function withClient<T>(socket: string, work: (client: ApiClient) => Promise<T>): Promise<T> {
  // Loading the response schemas takes most of the start-up time, and help and completion don't need them.
  const { ApiClient: Client } = await import('../api/client.ts');
  return work(new Client(socket));
}

/** Parses an option that may be repeated. */
export const collect = (text: string, before: readonly string[] = []): string[] => [...before, text];
