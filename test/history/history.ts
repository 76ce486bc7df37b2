/**
 * Runs a history against simulated daemons (substitutes.ts), and shrinks one that breaks a promise
 * (promises.ts). A history is text, with a step (steps.ts) on each line or after each semicolon:
 *
 *   cluster 7 a b w       the seed and the hosts. The first founds the cluster, and w to z are ephemeral.
 *                         Hosts p, y and z join as workers with the network red.
 *                         `loss=2 delay=20 write=200` may follow: the lost share of packets in percent, their
 *                         least delay in ms, which at most doubles, and the time of a write in ms.
 *   create a red
 *   wait 15               seconds
 *   cut b
 *   update b red policy=deny
 *   heal
 *   rules a red 80 & update b red mesh=true      at the same time (overlap.ts)
 *   blackout 2 rm a red                          with a power cut during the command (crash.ts)
 *
 * After the last step all hosts run and reach each other. They must then agree, and start a container on
 * each network. `npm run history` runs, traces and shrinks histories.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { clusterApi } from '../../agent/cluster/enrolment/api.ts';
import { removalApi } from '../../agent/overlay/removal/api.ts';
import type { Line } from '../agent/recording-log.ts';
import { commandsOf, isPossible } from './conditions.ts';
import type { Verb } from './conditions.ts';
import { runInterrupted } from './crash.ts';
import { HistoryGenerator } from './generator.ts';
import { Host } from './host.ts';
import { CONTACT_MS, SPREAD_MS } from './knowledge.ts';
import { runOverlapping } from './overlap.ts';
import type { Scheduler } from './process.ts';
import type { Program } from './program.ts';
import { Broken, NETWORKS, Promises } from './promises.ts';
import { STEPS, join, noteWorker, start } from './steps.ts';
import { VirtualIps } from './virtual-ips.ts';
import { Refusal, World } from './world.ts';

export interface RunOptions {
  /** The version of the daemon on each host. */
  readonly programOf: (host: string) => Program;
  /** The founder gets the setting `encrypted: false`. */
  readonly isUnencrypted?: boolean;
  /** Gets each step, its result and the daemons' logs. */
  readonly trace?: ((line: string) => void) | undefined;
  /** Further checks at the end. */
  readonly inspect?: (world: World, step: (line: string) => Promise<unknown>) => void | Promise<void>;
}

/** The user needs this long to type the next command. */
const PAUSE_MS = 100;
/** The doctor waits this long before it reports a change that only workers have. */
const STRAY_MS = 90_000;
const WORKERS = ['p', 'y', 'z'];

const linesOf = (history: string): string[] => history.split(/[;\n]/).flatMap((line) => line.trim() || []);

/** Resolves to the broken promise or the crash, if there is one. */
export function runHistory(history: string, options: RunOptions): Promise<Error | undefined> {
  const [header = '', ...lines] = linesOf(history);
  return runCluster(header, options, async (run) => {
    for (const line of lines) await run.step(line);
  });
}

/** Generates and runs the history of a seed. `runHistory` repeats the returned text exactly. */
export async function runSeed(
  seed: number,
  options: RunOptions,
  onStep?: (line: string, isExecuted: boolean) => void,
): Promise<{ history: string; failure: Error | undefined }> {
  const generator = new HistoryGenerator(seed);
  const lines = [generator.header];

  const failure = await runCluster(generator.header, options, async (run) => {
    const steps = generator.steps(run.world);
    for (let next = steps.next(); !next.done;) {
      lines.push(next.value);
      const isExecuted = await run.step(next.value);
      onStep?.(next.value, isExecuted);
      next = steps.next(isExecuted);
    }
  });

  return { history: lines.join('; '), failure };
}

async function runCluster(
  header: string,
  options: RunOptions,
  takeSteps: (run: Run) => Promise<void>,
): Promise<Error | undefined> {
  const [, seed, ...words] = header.split(' ');
  const directory = mkdtempSync(`${tmpdir()}/overlayd-history-`);

  try {
    const run = new Run(Number(seed), directory, options);
    for (const word of words.filter((each) => each.includes('='))) impair(run.world.scheduler, word);
    await run.form(words.filter((each) => !each.includes('=')));
    await takeSteps(run);
    await run.finish();
    return undefined;
  } catch (error) {
    return error as Error;
  } finally {
    rmSync(directory, { recursive: true });
  }
}

function impair(scheduler: Scheduler, word: string): void {
  const [name, text] = word.split('=');
  const value = Number(text);

  if (name === 'loss') scheduler.network.impair({ loss: value / 100 });
  else if (name === 'delay') scheduler.network.impair({ latencyMs: value, jitterMs: value });
  else if (name === 'write') scheduler.writeMs = value;
  else throw new Error(`"${word}" is no setting of a history`);
}

/** Removes steps, crashes, hosts and impairments for as long as the failure is of the same kind. */
export async function shrink(history: string, failure: Error, options: RunOptions): Promise<[string, Error]> {
  const kindOf = (error: Error | undefined) => error?.message.replaceAll(/\S+ on \w\b|\d+|\{.*/g, '');
  let lines = linesOf(history);
  let last = failure;
  const attempt = async (shorter: string[]): Promise<void> => {
    const error = await runHistory(shorter.join('\n'), options);
    if (kindOf(error) !== kindOf(failure)) return;
    lines = shorter;
    last = error!;
  };

  for (let size = lines.length >> 1; size >= 1; size >>= 1)
    for (let at = lines.length - size; at >= 1; at -= size) await attempt(lines.toSpliced(at, size));
  for (let at = 1; at < lines.length; at++) {
    const { step, interruption } = commandsOf(lines[at]!)[0]!;
    if (interruption !== undefined) await attempt(lines.with(at, step));
  }
  for (let at = lines[0]!.split(' ').length - 1; at >= 3; at--)
    await attempt(lines.with(0, lines[0]!.split(' ').toSpliced(at, 1).join(' ')));

  return [lines.join('; '), last];
}

class Run {
  readonly world: World;
  readonly #promises: Promises;
  readonly #virtualIps: VirtualIps;
  readonly #directory: string;
  readonly #options: RunOptions;

  constructor(seed: number, directory: string, options: RunOptions) {
    this.#directory = directory;
    this.#options = options;
    this.world = new World(seed);
    this.#promises = new Promises(this.world);
    this.#virtualIps = new VirtualIps(this.world);
    this.world.check = async () => {
      await this.#promises.check();
      this.#virtualIps.checkLookups();
    };
  }

  async form(names: readonly string[]): Promise<void> {
    const { world } = this;
    world.hosts = names.map((name) => this.#newHost(name));
    const [founder, ...others] = world.hosts as [Host, ...Host[]];
    founder.environment = {
      OVERLAYD_INIT: 'true',
      ...(this.#options.isUnencrypted && { OVERLAYD_ENCRYPTED: 'false' }),
    };
    await start(world, founder);

    for (const host of others) {
      const request = {
        reusable: host.isEphemeral,
        ephemeral: host.isEphemeral,
        ...(WORKERS.includes(host.name)
          ? { worker: true, allowedNetworks: ['red'] }
          : host.isEphemeral && { admin: true }),
      };
      const invited = await world.command(founder, (daemon) => daemon.api(clusterApi.invite, request));
      if (invited instanceof Refusal) throw new Error(invited.message);

      await join(world, host, invited.token);
      world.invitations.push([founder, host]);
      if ('worker' in request) noteWorker(world, host, 'red');
      await world.wait(1_000);
    }

    await world.wait(SPREAD_MS);
    world.knowledge.settle();
  }

  /** Resolves to false if the step was impossible or refused. */
  async step(line: string): Promise<boolean> {
    this.#trace(`> ${line}`);
    const result = await this.#take(line);
    if (result !== undefined) this.#trace(`= ${JSON.stringify(result)}`);

    await this.#promises.checkBlocks();
    return !(result instanceof Refusal);
  }

  async #take(line: string): Promise<unknown> {
    const { world } = this;
    if (!isPossible(world, line)) return new Refusal('impossible');
    if (line.includes('&')) return runOverlapping(world, line, (step) => this.#take(step));

    const { step, interruption } = commandsOf(line)[0]!;
    const [verb, name = '', ...words] = step.split(' ');
    if (verb === 'wait') return world.wait(Number(name) * 1_000);
    if (verb === 'heal') {
      world.sides.clear();
      return world.applySides();
    }

    const newHost = (other: string): Host => this.#newHost(other);
    const judges = { promises: this.#promises, virtualIps: this.#virtualIps };
    const context = { world, ...judges, host: world.host(name)!, newHost };
    const take = (): unknown => STEPS[verb as Verb](context, ...words);
    const result = await (interruption ? runInterrupted(context, interruption, take) : take());
    // A newcomer is most vulnerable before its first gossip.
    if (verb !== 'reinstall' && verb !== 'join') await world.wait(PAUSE_MS);
    return result;
  }

  async finish(): Promise<void> {
    const { world } = this;
    await this.step('heal');
    for (const { name } of world.left) await this.step(`restart ${name}`);
    for (const host of world.hosts) await start(world, host);

    // An ephemeral host that was removed restarts once, to join again.
    for (let ms = 0; ms < 4 * CONTACT_MS && !world.isWhole; ms += 2_000) await world.wait(2_000);
    await world.wait(SPREAD_MS + 4_000);

    await this.#repeatLostRemovals();
    await this.#completeRevocations();
    await this.#rejoinStrayWorkers();
    await this.#promises.checkAgreement();
    await this.#virtualIps.checkAgreement();
    await this.#options.inspect?.(world, (line) => this.step(line));

    for (const { name } of world.hosts)
      for (const network of NETWORKS) await this.step(`run ${name} ${network} last-${network}-${name}`);
    // Most of these addresses must come from another host.
    for (const [index, { name }] of world.hosts.entries())
      await this.step(`run ${name} red fixed-${name} ${70 + 40 * index}`);
  }

  /** A removal is lost with the disks of all hosts that knew it. */
  async #repeatLostRemovals(): Promise<void> {
    const { world } = this;
    for (const retired of world.retired) {
      const isMember = (name: string): boolean =>
        world.hosts[0]!.daemon?.cluster.node.members().has(name) === true;
      const name = isMember(retired.nodeName) ? retired.nodeName : retired.name;
      const isLostOn = (host: Host): boolean =>
        !world.knowledge.knows(host.name, retired) && host.daemon?.cluster.node.members().has(name) === true;
      if (!world.hosts.every(isLostOn)) continue;

      const admin = world.hosts.find((host) => world.roles.isAdmin(host))!;
      await world.command(admin, (daemon) => daemon.api(removalApi.remove, { name }));
      world.knowledge.learn(admin.name, retired);
      await world.wait(CONTACT_MS);
    }
  }

  /** A revoked host keeps its addresses if the record of its removal is lost. The doctor prints the fix. */
  async #completeRevocations(): Promise<void> {
    const { world } = this;
    if (world.unremoved.size === 0) return;

    const admin = world.hosts.find((host) => world.roles.isAdmin(host))!;
    const findings = await world.read(admin, ({ features }) => features.findings());
    for (const { nodeName: name } of world.unremoved) {
      // A fix for several hosts lists them, and has a placeholder in its command.
      const fix = new RegExp(`"overlayd peers rm ${name}"|\\b${name}[,.].*"overlayd peers rm HOST"`);
      if (!findings!.some(({ cure = '' }) => fix.test(cure))) continue;

      await world.command(admin, (daemon) => daemon.api(removalApi.remove, { name }));
      await world.wait(CONTACT_MS);
    }
    world.unremoved.clear();
  }

  /**
   * A change that no administrator has stays on the workers. Their doctor must report that, and they drop the
   * change by joining again. All other hosts get no further time.
   */
  async #rejoinStrayWorkers(): Promise<void> {
    const { world } = this;
    const workers = world.hosts.filter(({ daemon }) => daemon?.networks.open.definitions.role.isWorker);
    const admins = world.hosts.filter((host) => !workers.includes(host));
    const amongAdmins = await this.#promises.disagreement(admins);
    if (amongAdmins !== undefined) throw new Broken('agreed', amongAdmins);

    const strays = new Map<Host, string>();
    for (const worker of workers) {
      const disagreement = await this.#promises.disagreement([admins[0]!, worker]);
      if (disagreement !== undefined) strays.set(worker, disagreement);
    }
    if (strays.size === 0) return;

    await world.wait(STRAY_MS);
    for (const [host, disagreement] of strays) {
      const findings = await world.read(host, ({ features }) => features.findings());
      if (!findings!.some(({ check, severity }) => check === 'roles' && severity !== 'info'))
        throw new Broken('agreed', `the doctor is silent, although ${disagreement}`);
    }

    for (const host of strays.keys())
      await this.step(host.isEphemeral ? `replace ${host.name}` : `reinstall ${host.name} anyway`);
    await world.wait(CONTACT_MS + SPREAD_MS);
  }

  #newHost(name: string): Host {
    const { scheduler } = this.world;
    const onLog = (line: Line): void => {
      if (this.#options.trace) this.#trace(`  ${name} ${line.level}: ${line.message} ${textOf(line.fields)}`);
      this.#promises.noteLog(host, line);
    };

    const options = { name, ip: `192.0.2.${name.charCodeAt(0)}`, isEphemeral: name >= 'w' };
    const host = new Host(
      { ...options, directory: this.#directory, scheduler, onLog },
      this.#options.programOf(name),
    );
    host.machine.onPolicy = () => this.#promises.notePolicies(host);
    return host;
  }

  #trace(text: string): void {
    this.#options.trace?.(`${(this.world.scheduler.now / 1_000).toFixed(1).padStart(6)} ${text}`);
  }
}

function textOf(fields: Line['fields']): string {
  return JSON.stringify(fields, (_, value: unknown) => (value instanceof Error ? value.message : value));
}
