/** Runs this machine's Compose for one host, with the project's files and that host's override. */
import { once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { OverlaydError } from '../../platform/base/errors.ts';
import { printable } from '../../platform/cli/output.ts';
import { reading } from '../compose/files.ts';
import { literal } from '../compose/local-service.ts';
import type { OpenProject } from './open-project.ts';
import type { HostLink } from './remote/interface.ts';

const LINES_KEPT = 2_000;
const LINES_SHOWN = 20;
/** The user's settings must not make a step remove containers, or print in another form. */
const VARIABLES = {
  COMPOSE_REMOVE_ORPHANS: 'false',
  COMPOSE_IGNORE_ORPHANS: 'true',
  COMPOSE_ANSI: 'never',
  COMPOSE_PROGRESS: 'plain',
  // An attestation contains the time, so each build would give the image another ID.
  BUILDX_NO_DEFAULT_ATTESTATIONS: '1',
};

export interface Outcome {
  readonly isOk: boolean;
  /** The end of standard output and standard error. */
  readonly lines: readonly string[];
}

export interface ComposeChoices {
  /** The value of -p. */
  readonly projectName: string | undefined;
  readonly profiles: readonly string[];
}

let overrides = 0;

export class HostCompose {
  readonly #link: HostLink;
  readonly #project: OpenProject;
  readonly #path: string;
  readonly #flags: readonly string[];
  readonly #variables: Readonly<Record<string, string | undefined>>;

  constructor(link: HostLink, project: OpenProject, { projectName, profiles }: ComposeChoices) {
    this.#link = link;
    this.#project = project;
    this.#path = join(project.scratch, `override-${++overrides}.yaml`);
    const { flags, variables } = reading(project.files, projectName, [this.#path]);
    this.#flags = [...flags, ...profiles.flatMap((profile) => ['--profile', profile])];
    this.#variables = { ...variables, ...VARIABLES };
  }

  setOverride(text: string): Promise<void> {
    return writeFile(this.#path, text, { mode: 0o600 });
  }

  /**
   * The hash of each service's settings, as in the label of its containers. Compose checks the project too.
   * Some versions omit `env_file` from the hash that they print, so Compose hashes its own resolved output.
   */
  async hashes(): Promise<Map<string, string>> {
    const { compose } = this.#link;
    const resolved = await compose.config({ flags: this.#flags, variables: this.#variables });
    const flags = ['-p', this.#project.name, '--profile', '*', '-f', '-'];
    const text = await compose.config({ flags, configFlags: ['--hash', '*'], input: literal(resolved) });
    return new Map(Array.from(text.matchAll(/^(\S+) (\w+)$/gm), ([, name, hash]) => [name!, hash!]));
  }

  async run(words: readonly string[], onLine?: (line: string) => void): Promise<Outcome> {
    const { signal } = this.#project;
    const child = this.#link.compose.spawn(
      [...this.#flags, ...words],
      ['ignore', 'pipe', 'pipe'],
      this.#variables,
    );
    const stop = (): void => void child.kill();
    signal.addEventListener('abort', stop);

    const lines: string[] = [];
    for (const input of [child.stdout!, child.stderr!]) {
      createInterface({ input }).on('line', (line) => {
        if (line.trim() === '') return;
        if (lines.push(line.trimEnd()) > LINES_KEPT) lines.shift();
        onLine?.(line.trim());
      });
    }
    const [status] = await once(child, 'close').finally(() => signal.removeEventListener('abort', stop));
    return { isOk: status === 0, lines };
  }

  /** `task` follows the words "Compose cannot". Throws OverlaydError. */
  async must(task: string, words: readonly string[], onLine?: (line: string) => void): Promise<void> {
    const { isOk, lines } = await this.run(words, onLine);
    if (isOk) return;
    // If the link has ended, its error says more than Compose does.
    await this.#link.docker.release();
    const message = `Compose cannot ${task} on host ${this.#link.name}:${quotedLines(lines)}`;
    throw new OverlaydError('OVL_COMPOSE_FAILED', message, {
      hint: 'Correct that, and run this command again.',
    });
  }
}

/** The last lines of a program's output, each indented on a line of its own. */
export function quotedLines(lines: readonly string[]): string {
  return lines
    .slice(-LINES_SHOWN)
    .map((line) => `\n    ${printable(line)}`)
    .join('');
}
