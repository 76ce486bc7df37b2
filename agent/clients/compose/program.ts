/**
 * Finds Compose and runs it. Its command `config` needs no Docker daemon.
 *
 * Compose runs in the caller's directory and environment, and gets the paths as the user has given them. It
 * therefore finds the same `.env` file and project name as the user's own commands.
 */
import { execFile, spawn } from 'node:child_process';
import type { ChildProcess, StdioOptions } from 'node:child_process';
import { isAbsolute } from 'node:path';
import { parse } from 'yaml';
import { z } from 'zod';
import { OverlaydError } from '../../platform/base/errors.ts';
import { reasonOf } from '../../platform/base/reason.ts';
import { printable } from '../../platform/cli/output.ts';

type Environment = Readonly<Record<string, string | undefined>>;

const CANDIDATES = [['docker', 'compose'], ['docker-compose'], ['podman', 'compose']] as const;
/** This form of the command asks no engine. */
const PLUGIN_PATH = [
  'docker',
  'info',
  '--format',
  '{{range .ClientInfo.Plugins}}{{if and (eq .Name "compose") (not .Err)}}{{.Path}}{{end}}{{end}}',
];
/** A project may include files from other machines. */
const TIMEOUT_MS = 60_000;
const OUTPUT_MAX_BYTES = 64 * 1024 * 1024;
const INSTALL = 'Install Compose 2 or newer, as https://docs.docker.com/compose/install/linux/ describes.';
const imageConfigSchema = z.object({ Volumes: z.record(z.string(), z.unknown()).nullish() });

/** One run of `config`. */
export interface ConfigRequest {
  /** The flags before the word `config`. */
  readonly flags?: readonly string[];
  readonly configFlags?: readonly string[];
  /** Variables that replace those of the caller and of `.env`. */
  readonly variables?: Environment;
  /** The content of the file "-". */
  readonly input?: string;
}

interface Outcome {
  readonly stdout: string;
  /** Why the program has failed; undefined after a success. */
  readonly failure: string | undefined;
}

export class ComposeProgram {
  /** The words that call Compose, such as `docker compose`. */
  readonly name: string;
  readonly #argv: readonly string[];
  readonly #environment: Environment;

  private constructor(name: string, argv: readonly string[], environment: Environment) {
    this.name = name;
    this.#argv = argv;
    this.#environment = environment;
  }

  /** Throws OverlaydError unless Compose 2 or newer is installed. */
  static async find(callers: Environment): Promise<ComposeProgram> {
    // Podman would put a banner before each error.
    const environment = { ...callers, PODMAN_COMPOSE_WARNING_LOGS: 'false' };
    let refusal: OverlaydError | undefined;
    // Docker's client starts a plugin twice for each command, which takes 2.5 times as long as a direct call.
    const plugin = (await execute(PLUGIN_PATH, environment)).stdout.trim();
    for (const argv of [...(isAbsolute(plugin) ? [[plugin]] : []), ...CANDIDATES]) {
      const name = argv[0] === plugin ? 'docker compose' : argv.join(' ');
      const { stdout, failure } = await execute([...argv, 'version'], environment);
      if (failure !== undefined) continue;
      const problem = versionProblem(name, stdout);
      if (problem === undefined) return new ComposeProgram(name, argv, environment);
      refusal ??= problem;
    }
    throw (
      refusal ??
      new OverlaydError('OVL_COMPOSE_MISSING', 'cannot find Compose, which reads the files of the project', {
        hint: `${INSTALL} Under sudo, Compose must be installed for all users.`,
      })
    );
  }

  /** The same Compose, for the Docker behind another socket. */
  on(dockerSocket: string): ComposeProgram {
    const others = { DOCKER_CONTEXT: undefined, DOCKER_TLS_VERIFY: undefined, DOCKER_CERT_PATH: undefined };
    const environment = { ...this.#environment, ...others, DOCKER_HOST: `unix://${dockerSocket}` };
    return new ComposeProgram(this.name, this.#argv, environment);
  }

  /** Starts any command of Compose, without a time limit. */
  spawn(words: readonly string[], stdio: StdioOptions, variables: Environment = {}): ChildProcess {
    const [file, ...args] = [...this.#argv, ...words];
    return spawn(file!, args, { stdio, env: { ...this.#environment, ...variables } });
  }

  /** Returns the project as YAML. Throws OverlaydError with Compose's own message. */
  async config({ flags = [], configFlags = [], variables, input }: ConfigRequest): Promise<string> {
    const argv = [...this.#argv, ...flags, 'config', ...configFlags];
    const { stdout, failure } = await execute(argv, { ...this.#environment, ...variables }, input);
    // Compose doubles each dollar sign, so that its output can be interpolated again.
    if (failure === undefined) return stdout.replaceAll('$$', '$');
    const fix = /cannot override \S*x-hosts/.test(failure)
      ? 'This Compose does not replace a list by a string. Write the later key as "x-hosts: !override HOSTS"'
      : 'Correct that';
    throw new OverlaydError('OVL_COMPOSE_FAILED', `Compose cannot read the project: ${failure}`, {
      hint: `${fix}, and run this command again.`,
    });
  }

  /** The paths that an image declares as volumes. Undefined if the engine does not answer, or lacks it. */
  async imageVolumes(image: string): Promise<string[] | undefined> {
    const client = this.#argv[0] === 'podman' ? 'podman' : 'docker';
    const argv = [client, 'image', 'inspect', '--format', '{{json .Config}}', '--', image];
    const { stdout, failure } = await execute(argv, this.#environment);
    if (failure !== undefined) return undefined;
    const config = imageConfigSchema.safeParse(parse(stdout, { logLevel: 'silent' }));
    return config.success ? Object.keys(config.data.Volumes ?? {}) : undefined;
  }
}

/** Other versions are not compared, because some builds call themselves "dev". */
export function versionProblem(name: string, versionOutput: string): OverlaydError | undefined {
  const [found] =
    /^(?:docker-compose version 1\.|podman-compose version:? )[\d.]+/m.exec(versionOutput) ?? [];
  if (found === undefined) return undefined;
  const message = `this command needs Docker's Compose 2 or newer, but "${name}" is ${found}`;
  const interim = found.startsWith('docker-compose')
    ? ` Until then, declare overlayd's network as external in the Compose file, and name this host's services yourself: "docker-compose up -d --no-deps SERVICE".`
    : '';
  return new OverlaydError('OVL_COMPOSE_VERSION', message, { hint: INSTALL + interim });
}

function execute([file, ...args]: readonly string[], env: Environment, input = ''): Promise<Outcome> {
  const options = { env, timeout: TIMEOUT_MS, killSignal: 'SIGKILL', maxBuffer: OUTPUT_MAX_BYTES } as const;
  return new Promise((resolve) => {
    const child = execFile(file!, args, options, (error, stdout, stderr) => {
      if (error === null) resolve({ stdout, failure: undefined });
      else if (error.killed) resolve({ stdout, failure: `it has not finished in ${TIMEOUT_MS / 1000} s` });
      else resolve({ stdout, failure: errorLines(stderr) || printable(reasonOf(error)) });
    });
    // A program that exits without reading its input reports the reason itself.
    child.stdin?.on('error', () => undefined);
    child.stdin?.end(input);
  });
}

/** Joins the lines of an error, without the warnings that Compose has logged before it. */
function errorLines(stderr: string): string {
  const lines = stderr.split('\n').map((line) => line.trim());
  return printable(lines.filter((line) => line !== '' && !line.includes(' level=warning ')).join(' '));
}
