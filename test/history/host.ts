/** A simulated host: starts and stops the real daemon's layers, and calls their admin API. */
import { cpSync, existsSync, realpathSync, rmSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import type { RuleCommands } from '../../agent/commands/rules/rule-commands.ts';
import type { RouteSpec } from '../../agent/platform/api/route.ts';
import type { Log } from '../../agent/platform/base/log.ts';
import type { OverlayLayer } from '../../agent/run/layers/overlay.ts';
import type { RuntimesLayer } from '../../agent/run/layers/runtimes.ts';
import { machine as underlay } from '../agent/platform/config/machine.ts';
import type { Line } from '../agent/recording-log.ts';
import { Machine, dataplaneOf, inert } from './machine.ts';
import { Process } from './process.ts';
import type { Scheduler } from './process.ts';
import type { Program } from './program.ts';

export const EPHEMERAL_TIMEOUT_MS = 60_000;
/** Linux writes changed files to the disk after this time. */
const WRITE_BACK_MS = 30_000;

export interface HostOptions {
  readonly name: string;
  readonly ip: string;
  /** The host belongs to an autoscaling group. */
  readonly isEphemeral: boolean;
  readonly directory: string;
  readonly scheduler: Scheduler;
  readonly onLog: (line: Line) => void;
}

export interface Daemon extends RuntimesLayer {
  readonly ruleCommands: RuleCommands;
  api<Answer, Body>(
    spec: RouteSpec<Answer, Body>,
    body?: Body,
    name?: string,
    query?: Record<string, string>,
  ): Promise<Answer>;
}

export class Host {
  readonly name: string;
  readonly ip: string;
  readonly isEphemeral: boolean;
  readonly machine: Machine;
  /** These four take effect at the next start. A history calls a renamed host by its first name. */
  nodeName: string;
  program: Program;
  environment: Record<string, string> = {};
  openDataplane = (): never => dataplaneOf(this.machine);
  process: Process | undefined;
  /** Undefined until the process serves its API. */
  daemon: Daemon | undefined;
  readonly #options: HostOptions;
  readonly #stateDir: string;
  #runs = 0;
  /** Undoes what a crashed process has done in the rest of its last event. */
  #rollBack: (() => void) | undefined;

  constructor(options: HostOptions, program: Program) {
    ({ name: this.name, ip: this.ip, isEphemeral: this.isEphemeral } = options);
    this.nodeName = this.name;
    this.program = program;
    this.#options = options;
    this.#stateDir = join(realpathSync(options.directory), this.name);
    this.machine = new Machine(this.#stateDir);
    this.#writeBackLater();
  }

  start(): void {
    this.process = new Process(this.#options.scheduler, this.machine, `${this.name} ${this.#runs++}`);
    this.#spawn(() => this.#serve());
  }

  /** Like SIGTERM. */
  stop(): void {
    this.#spawn(() => this.#close());
  }

  /** Like SIGKILL. The containers keep their interfaces. */
  kill(): void {
    this.#rollBack?.();
    this.#rollBack = undefined;

    if (this.process !== undefined) this.process.isRunning = false;
    this.process = this.daemon = undefined;
    this.#options.scheduler.network.unlisten({ ip: this.ip, port: 7946 });
    for (const each of this.machine.interfaces.values()) each.port = undefined;
  }

  /** Ends the process during its present event. Call `kill` after that event. */
  crash(): void {
    Object.assign(this.process!, { isRunning: false, hasCrashed: true });
    this.#rollBack = this.machine.snapshot();
  }

  /** Ends the containers, and loses the changes of files that were not synced. */
  cutPower(): void {
    this.kill();
    this.machine.reboot();
    this.machine.disk.cutPower();
  }

  backUp(): void {
    rmSync(`${this.#stateDir}.backup`, { recursive: true, force: true });
    cpSync(this.#stateDir, `${this.#stateDir}.backup`, { recursive: true });
  }

  /** Switches the machine off, and gives it an empty disk or its backup. */
  replaceDisk(isRestored: boolean): void {
    this.kill();
    this.machine.reboot();
    rmSync(this.#stateDir, { recursive: true, force: true });
    if (isRestored) cpSync(`${this.#stateDir}.backup`, this.#stateDir, { recursive: true });
    this.machine.disk.writeBack();
  }

  damage(file: string): void {
    if (existsSync(join(this.#stateDir, file))) truncateSync(join(this.#stateDir, file), 10);
    this.machine.disk.writeBack();
  }

  #writeBackLater(): void {
    const { timers, now } = this.#options.scheduler;
    timers.at(now + WRITE_BACK_MS, () => {
      this.machine.disk.writeBack();
      this.#writeBackLater();
    });
  }

  /** A rejection ends the history. */
  #spawn(task: () => Promise<void>): void {
    const process = this.process!;
    process.post(() => void task().catch((error: unknown) => process.fail(error)));
  }

  async #serve(): Promise<void> {
    const failure = await (this.daemon = await this.#open()).failed;
    if (!(failure instanceof this.program.RestartRequest)) throw failure;
    await this.#close();
    this.start();
  }

  async #close(): Promise<void> {
    const { daemon } = this;
    this.daemon = undefined;
    await daemon?.features.close({ removeTaps: false });
    this.kill();
  }

  /** The steps of agent/run/daemon.ts, without the layers `datapath` and `inspect`. */
  async #open(): Promise<Daemon> {
    const { program } = this;
    const log = logTo(this.#options.onLog);
    const { config } = await this.#loadConfig();
    // The program still has the writer of a killed process, whose pending writes the new one must not read.
    await new program.BackgroundWriter(this.#stateDir).close();
    const features = new program.FeatureStack(log);
    const platform = program.openPlatform({ config, descriptors: program.NO_DESCRIPTORS, features, log });
    const credentials = await program.readCredentials(platform);
    const datapath = {
      ...platform,
      dataplane: this.openDataplane(),
      tapMtus: program.openTapMtus(config, log),
      fastPath: { mode: 'off', changed: inert } as never,
      tapFilter: { check: () => [] } as never,
      interfaces: inert,
      kernelTunnel: inert,
    };
    const recovered = await program.recoverRuntimes(datapath);
    const cluster = await program.openCluster(datapath, credentials);
    // Until 0.10.0: the source of 0.8.0, which some histories run, needs a third argument.
    const openOverlay: (...args: [...Parameters<Program['openOverlay']>, object]) => Promise<OverlayLayer> =
      program.openOverlay;
    const overlay = await openOverlay(cluster, recovered, { copiesMeshRules: false });
    const layers = await program.openRuntimes(overlay, recovered, undefined);
    const { ruleCommands } = program.openCommands({
      ...layers,
      listings: { services: async () => ({ rows: [], missing: [] }) },
      discovery: { stateOf: () => 'unread' },
      flows: {
        evidenceOf: async () => ({ flows: [], containers: [], lost: 0, missing: [] }),
        containers: async () => [],
        filterOf: () => ({}),
        modesOf: () => [],
      },
    });

    const { routes } = features;
    return {
      ...layers,
      ruleCommands,
      async api({ method, path }, body, name, query = {}) {
        const route = routes.find(({ spec }) => spec.method === method && spec.path === path)!;
        const parameters = { name, id: name };
        return route.handle({ parameters, query, body: route.spec.body?.parse(body) }) as never;
      },
    };
  }

  #loadConfig(): ReturnType<Program['loadConfig']> {
    const environment = {
      OVERLAYD_NODE_NAME: this.nodeName,
      OVERLAYD_ADVERTISE_ADDR: this.ip,
      OVERLAYD_STATE_DIR: this.#stateDir,
      OVERLAYD_SOCKET: '/nonexistent/overlayd.sock',
      OVERLAYD_DOCKER_SOCKET: 'none',
      OVERLAYD_DOCKER_PLUGIN: 'none',
      OVERLAYD_EPHEMERAL_TIMEOUT: `${EPHEMERAL_TIMEOUT_MS / 1_000}s`,
      ...this.environment,
    };
    const machine = underlay({ addresses: () => [{ ip: this.ip, interfaceName: 'eth0' }] });
    return this.program.loadConfig({ flags: {}, environment, configFile: '' }, machine);
  }
}

function logTo(onLog: (line: Line) => void): Log {
  const at = (level: Line['level']) => (fields: Line['fields'], message: string) =>
    onLog({ level, fields, message });
  return { debug() {}, info: at('info'), warn: at('warn'), error: at('error') } as unknown as Log;
}
