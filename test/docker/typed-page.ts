/**
 * Follows a page of the manual as a reader would: saves or changes the Compose file, types the commands in a
 * terminal, and compares their output with the page.
 */
import { readFileSync } from 'node:fs';
import type { Test } from 'tap';
import { parse, stringify } from 'yaml';
import type { Host } from '../../agent/clients/demo/hosts.ts';
import { until } from '../../agent/clients/demo/process.ts';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { tokenIn } from '../netns/support/cluster/tokens.ts';
import { commandsIn } from './documented.ts';
import { terminal } from './terminal.ts';
import type { Shell, Typed } from './terminal.ts';

const SETTLE_MS = 60_000;
/** The result of these commands depends on gossip or luck, so they are repeated until it matches the page. */
const SETTLING = /^overlayd (peers|services inspect|doctor)|for i in/;
const TWO_BACKENDS = /^(\w{12}) says .*\n(?!\1)\w{12} says /m;
/** The parts of an output that the pages omit, or that differ between runs, machines or releases. */
const VARIABLE_PARTS: readonly (readonly [pattern: RegExp, replacement: string])[] = [
  [/^(created network|starting|waiting|running|draining|stopping|removing|recreating|sending) .*\n/gm, ''],
  [/^Compose is working .*\n/gm, ''],
  [/ovd1\.\S+/g, 'TOKEN'],
  [/\b([\da-f]{12}|[\da-f]{8})\b/g, 'ID'],
  [/\d+(\.\d+){3}/g, 'ADDRESS'],
  [/\d+(\.\d+){2}/g, 'VERSION'],
  [/[\d.]+ ms|\b(\d+m ?)?\d+[sm]\b/g, 'TIME'],
  // The doctor's notes describe the machine.
  [/^\[info\].*\n( .*\n)*/gm, ''],
  // A message is wrapped at the width of the terminal.
  [/\s+/g, ' '],
];

function withoutVariableParts(output: string): string {
  return VARIABLE_PARTS.reduce((text, [pattern, replacement]) => text.replace(pattern, replacement), output);
}

const isMapping = (value: unknown): value is Record<string, unknown> =>
  typeof value === 'object' && value !== null && !Array.isArray(value);

function merged(file: unknown, change: unknown): unknown {
  if (!isMapping(file) || !isMapping(change)) return change;
  const changed = Object.entries(change).map(([key, value]) => [key, merged(file[key], value)] as const);
  return { ...file, ...Object.fromEntries(changed) };
}

export class TypedPage {
  /** The sections that have commands, and that the test has not followed yet. */
  readonly remaining: Map<string, string>;
  readonly #shells: Readonly<Record<string, Shell>>;
  readonly #adapt: (yaml: string) => string;
  /** The shells that have the Compose file. */
  readonly #sharing: Shell[];
  #file: unknown;
  #token = '';

  /** The keys of `shells` are the prompts. `adapt` fits a YAML block to the test bed. */
  constructor(
    page: string,
    shells: Readonly<Record<string, Shell> & { a: Shell }>,
    adapt = (yaml: string) => yaml,
  ) {
    const sections = readFileSync(new URL(page, PROGRAM_ROOT), 'utf8').split(/^## /m);
    const typed = sections.filter((section) => commandsIn(section).length > 0);
    this.remaining = new Map(typed.map((section) => [section.slice(0, section.indexOf('\n')), section]));
    this.#shells = shells;
    this.#adapt = adapt;
    this.#sharing = [shells.a];
  }

  /** Gives a further shell the Compose file, now and after each change. */
  share(shell: Shell): void {
    this.#sharing.push(shell);
    this.#save();
  }

  #save(): void {
    for (const shell of this.#sharing) shell.save('compose.yaml', stringify(this.#file));
  }

  /**
   * The first YAML block of the page is the Compose file of host a, and each later block changes that file.
   * `failures` commands must exit with 1. Returns the outputs that the page does not show.
   */
  async follow(t: Test, heading: string, failures = 0): Promise<string> {
    const section = this.remaining.get(heading);
    if (section === undefined) throw new Error(`the page has no section "${heading}" with commands`);
    this.remaining.delete(heading);

    let omitted = '';
    const statuses: number[] = [];
    for (const [block, language, text = ''] of section.matchAll(/^```(\w*)\n(.*?)^```/gms)) {
      if (language === 'yaml') {
        this.#file = merged(this.#file, parse(this.#adapt(text)));
        this.#save();
      }
      for (const [name, line, shown] of commandsIn(block)) {
        const { status, output } = await this.#type(this.#shells[name]!, line, shown);
        if (shown !== '' || status !== 0) t.comment(`${name}: ${line}\n${output}`);
        statuses.push(status);
        if (shown === '') omitted += output;
        else t.equal(withoutVariableParts(output), withoutVariableParts(shown), `${name}: ${line}`);
      }
    }
    const failed = statuses.filter((status) => status !== 0);
    t.strictSame(failed, Array<number>(failures).fill(1), `the exit codes of "${heading}"`);
    return omitted;
  }

  async #type(shell: Shell, line: string, shown: string): Promise<Typed> {
    const attempt = (): Promise<Typed> => terminal(shell, line.replace('ovd1.…', this.#token));
    const matches = (output: string): boolean =>
      withoutVariableParts(output) === withoutVariableParts(shown) &&
      TWO_BACKENDS.test(output) === TWO_BACKENDS.test(shown);

    let result = await attempt();
    if (line.includes('overlayd init')) this.#token = tokenIn(result.output);
    if (!SETTLING.test(line) || matches(result.output)) return result;
    await until(line, SETTLE_MS, async () => matches((result = await attempt()).output)).catch(() => {
      throw new Error(`${line}: the page shows\n${shown}but the output is\n${result.output}`);
    });
    return result;
  }
}

/** Returns the different pages and errors that port 8080 of the hosts gives the first one during `action`. */
export async function underRequests(
  hosts: readonly Host[],
  action: () => Promise<unknown>,
): Promise<string[]> {
  const urls = hosts.map(({ ipv4 }) => `http://${ipv4}:8080/`).join(' ');
  const requests = `curl -fsS -m 60 --noproxy '*' ${urls} 2>&1; echo .`;
  const client = hosts[0]!.spawn(['sh', '-c', `while sleep 0.2; do ${requests}; done`]);
  const rounds = (): string[] => client.log().split(/^\.\n/m).slice(0, -1);
  try {
    const first = await until('all hosts answer', SETTLE_MS, () => {
      const index = rounds().findIndex((round) => !round.includes('curl:'));
      return index >= 0 && index;
    });
    await action();
    const count = rounds().length + 2;
    await until('the requests have ended', SETTLE_MS, () => rounds().length >= count);
    return [...new Set(rounds().slice(first).join('').trim().split('\n'))].sort();
  } finally {
    await client.stop();
  }
}
