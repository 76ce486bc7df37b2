/**
 * `overlayd compose logs`.
 *
 * This command asks Docker itself, because Compose stops following a host that has no running container,
 * and so would miss a service that moves there.
 */
import { setMaxListeners } from 'node:events';
import { createInterface } from 'node:readline';
import { Readable } from 'node:stream';
import { styleText } from 'node:util';
import { OverlaydError, sentence } from '../../../platform/base/errors.ts';
import { KeyedQueue } from '../../../platform/base/serial-queue.ts';
import { EXIT } from '../../../platform/cli/context.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { printNotes, printable } from '../../../platform/cli/output.ts';
import { COMPOSE_PROJECT } from '../../../overlay/endpoints/service-role.ts';
import { eventSchema } from '../../../runtimes/engine-api/schemas.ts';
import { inspectContainer, projectContainers } from '../../compose/engine/containers.ts';
import type { ProjectContainer } from '../../compose/engine/containers.ts';
import type { OpenProject } from '../open-project.ts';
import type { HostLink } from '../remote/interface.ts';
import { ContainerLog } from './container-log.ts';
import type { LogOptions } from './container-log.ts';
import { askProjectHosts, chosenOf, reportSilent } from './project-hosts.ts';

const COLOURS = ['cyan', 'yellow', 'green', 'magenta', 'blue'] as const;
/** The container's logging driver keeps nothing that Docker could read. */
const NOT_IMPLEMENTED = 501;

interface LogsFlags extends LogOptions {
  readonly timestamps?: boolean;
}

export async function logs(
  context: CliContext,
  project: OpenProject,
  names: readonly string[],
  flags: LogsFlags,
): Promise<void> {
  const { asked, silent } = await askProjectHosts(project, names);
  reportSilent(context, silent);

  const printer = new Printer(context, names, flags);
  for (const { link, containers } of asked) for (const each of containers) printer.makeRoom(link, each);
  await Promise.all(
    asked.map(({ link, containers }) =>
      flags.follow
        ? follow(printer, link, project.name, containers).catch((error: unknown) => printer.fail(error))
        : printer.print(link, containers, flags),
    ),
  );
}

/** Ends only with an error. `earlier` existed when the command began, so --tail applies to them. */
async function follow(
  printer: Printer,
  link: HostLink,
  project: string,
  earlier: readonly ProjectContainer[],
): Promise<never> {
  const filters = { type: ['container'], event: ['start'], label: [`${COMPOSE_PROJECT}=${project}`] };
  const query = new URLSearchParams({ filters: JSON.stringify(filters) });
  const events = await link.docker.stream(`/events?${query.toString()}`, printer.signal);
  const { flags } = printer;
  const wholly = { ...flags, tail: 'all' } as const;

  // A container may have started between the first list and the request for events.
  void printer.print(link, earlier, flags);
  const later = (await projectContainers(link.docker, project)).filter(
    ({ id, startedMs }) => !earlier.some((each) => each.id === id && each.startedMs === startedMs),
  );
  void printer.print(link, later, wholly);
  for await (const line of createInterface({ input: Readable.from(events) })) {
    const started = await inspectContainer(link.docker, eventSchema.parse(JSON.parse(line)).Actor.ID);
    if (started !== undefined) void printer.print(link, [started], wholly);
  }
  throw new OverlaydError('OVL_DOCKER_ABSENT', `on host ${link.name}, Docker has stopped`);
}

class Printer {
  readonly flags: LogsFlags;
  readonly #context: CliContext;
  readonly #names: readonly string[];
  readonly #closed = new AbortController();
  readonly #logs = new Map<string, { readonly log: ContainerLog; readonly colour: number }>();
  readonly #reads = new KeyedQueue();
  readonly #notes = new Set<string>();
  #width = 0;

  constructor(context: CliContext, names: readonly string[], flags: LogsFlags) {
    this.flags = flags;
    this.#context = context;
    this.#names = names;
    setMaxListeners(0, this.signal);
  }

  /** Aborts when the reader has closed the pipe. */
  get signal(): AbortSignal {
    return this.#closed.signal;
  }

  makeRoom(link: HostLink, container: ProjectContainer): void {
    this.#width = Math.max(this.#width, labelOf(link, container).length);
  }

  /** Prints what has not been printed of these containers. Never rejects with an OverlaydError. */
  async print(link: HostLink, containers: readonly ProjectContainer[], options: LogOptions): Promise<void> {
    const chosen = chosenOf(containers, this.#names).filter(({ isOneOff }) => !isOneOff);
    const print = (container: ProjectContainer): Promise<void> =>
      this.#reads
        .run(container.id, () => this.#print(link, container, options))
        .catch((error: unknown) => this.fail(error, container.name));
    await Promise.all(chosen.map(print));
  }

  fail(error: unknown, container?: string): void {
    if (this.signal.aborted) return;
    if (!(error instanceof OverlaydError)) throw error;
    const isUnreadable = error.details['status'] === NOT_IMPLEMENTED;
    const note = isUnreadable
      ? `the logging driver of ${container} on host ${String(error.details['host'])} keeps no log to show.`
      : `some logs are missing: ${sentence(error)}`;
    if (!isUnreadable) this.#context.exitCode = EXIT.failed;
    if (!this.#notes.has(note)) printNotes(this.#context, [note]);
    this.#notes.add(note);
  }

  async #print(link: HostLink, container: ProjectContainer, options: LogOptions): Promise<void> {
    const { log, colour } = this.#logs.getOrInsertComputed(container.id, () => ({
      log: new ContainerLog(link, container, options),
      colour: this.#logs.size % COLOURS.length,
    }));
    this.makeRoom(link, container);

    for await (const lines of log.read(this.signal)) {
      const label = `${labelOf(link, container).padEnd(this.#width)} |`;
      const shown = this.#context.colour ? styleText(COLOURS[colour]!, label) : label;
      const prefix = Buffer.from(shown).toString('latin1');
      const texts = lines.map(({ timestamp, text }) =>
        this.flags.timestamps ? `${prefix} ${timestamp} ${text}\n` : `${prefix} ${text}\n`,
      );
      await this.#write(texts.join(''));
    }
  }

  /** Waits for the reader, which slows the host down instead of filling the memory. */
  #write(text: string): Promise<void> {
    return new Promise((resolve) => {
      process.stdout.write(text, 'latin1', (error) => {
        if (error) this.#closed.abort();
        resolve();
      });
    });
  }
}

function labelOf(link: HostLink, { name }: ProjectContainer): string {
  return printable(`${link.name} ${name}`);
}
