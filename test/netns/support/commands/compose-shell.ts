/** A user's shell in the directory of a Compose project, with overlayd and one version of Compose. */
import { existsSync, mkdirSync, mkdtempSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { MAIN } from '../../../../agent/clients/demo/daemon-command.ts';
import type { Daemon } from '../../../../agent/clients/demo/hosts.ts';
import { run } from '../../../../agent/clients/demo/process.ts';
import type { Finished } from '../../../../agent/clients/demo/process.ts';
import { PROGRAM_ROOT } from '../../../../agent/platform/base/program-root.ts';
import { findProgram } from '../../../programs.ts';

const COMMAND_MS = 180_000;
const unpacked = (path: string): string => fileURLToPath(new URL(path, PROGRAM_ROOT));

/** The program of Debian 12's package. */
export const COMPOSE_1 = '/usr/bin/docker-compose';
export const COMPOSE_2 = unpacked('.cache/compose2/docker-compose');
export const NEWEST_COMPOSE = unpacked('.cache/compose-newest/docker-compose');

export function composeProblem(
  programs: readonly string[] = [COMPOSE_1, COMPOSE_2, NEWEST_COMPOSE],
): string | undefined {
  const lacking = programs.find((program) => !existsSync(program));
  if (lacking === COMPOSE_1) return 'the program docker-compose is not installed';
  return lacking && `the test runner has not unpacked ${lacking} from conda-forge, which needs micromamba`;
}

export interface ShellOptions {
  /** The program of Compose. Without it, the host has none. */
  readonly compose?: string;
  /** With a client and a socket of Docker, Compose is that client's plugin instead of `docker-compose`. */
  readonly docker?: { readonly client: string; readonly socket: string };
}

export class ComposeShell {
  /** A new directory with the name `shop`. */
  readonly directory: string;
  readonly #environment: string[];

  constructor(daemon: Daemon, { compose, docker }: ShellOptions) {
    const home = mkdtempSync(join(daemon.host.scratch, 'user-'));
    const bin = join(home, 'bin');
    const plugins = join(home, '.docker', 'cli-plugins');
    this.directory = join(home, 'shop');
    for (const path of [this.directory, bin, plugins]) mkdirSync(path, { recursive: true });

    // The PATH has nothing else, so this machine's own Compose is never found.
    writeFileSync(join(bin, 'overlayd'), `#!/bin/sh\nexec '${process.execPath}' '${MAIN}' "$@"\n`, {
      mode: 0o755,
    });
    for (const name of ['mv', 'rm']) symlinkSync(findProgram(name)!, join(bin, name));
    if (compose !== undefined) symlinkSync(compose, join(docker ? plugins : bin, 'docker-compose'));
    if (docker !== undefined) symlinkSync(findProgram(docker.client) ?? docker.client, join(bin, 'docker'));
    this.#environment = [
      `PATH=${bin}`,
      `HOME=${home}`,
      `OVERLAYD_SOCKET=${daemon.socket}`,
      'OVERLAYD_CONFIG=',
      `DOCKER_HOST=unix://${docker?.socket ?? join(home, 'none.sock')}`,
    ];
  }

  path(name: string): string {
    return join(this.directory, name);
  }

  save(name: string, text: string): void {
    mkdirSync(dirname(this.path(name)), { recursive: true });
    writeFileSync(this.path(name), text);
  }

  read(name: string): string {
    return readFileSync(this.path(name), 'utf8');
  }

  run(line: string): Promise<Finished> {
    return run(['env', '-i', '-C', this.directory, ...this.#environment, '/bin/sh', '-c', line], COMMAND_MS);
  }

  /** Runs a command line that must succeed. */
  async must(line: string): Promise<Finished> {
    const done = await this.run(line);
    if (done.status !== 0) throw new Error(`${line}: ${done.stdout}${done.stderr}`);
    return done;
  }
}

/** The first group of `pattern`, such as a command in a message. */
export function printed(text: string, pattern: RegExp): string {
  const [, found] = pattern.exec(text) ?? [];
  if (found === undefined) throw new Error(`${pattern} is not in: ${text}`);
  return found;
}
