/** Simulated daemons for tests that type their own commands, in closed, keyring and open clusters. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import type { Test } from 'tap';
import { clusterApi } from '../../agent/cluster/enrolment/api.ts';
import type { RouteSpec } from '../../agent/platform/api/route.ts';
import { attachmentsApi } from '../../agent/runtimes/attachments/api.ts';
import type { AttachRequest } from '../../agent/runtimes/attachments/schemas.ts';
import { Host } from './host.ts';
import type { Daemon } from './host.ts';
import { loadProgram } from './program.ts';
import { join, start } from './steps.ts';
import { Refusal, World } from './world.ts';

export type Access = 'closed' | 'keyring' | 'open';

export const GROUP = { reusable: true, ephemeral: true, admin: true };

const program = await loadProgram();

export class Operator {
  readonly world: World;
  /** The messages that all hosts have logged. */
  log = '';
  readonly #access: Access;
  readonly #directory = mkdtempSync(`${tmpdir()}/overlayd-history-`);
  #containers = 0;

  constructor(test: Test, access: Access = 'closed', seed = 1) {
    this.world = new World(seed);
    this.#access = access;
    test.teardown(() => rmSync(this.#directory, { recursive: true }));
    writeFileSync(`${this.#directory}/keys`, Buffer.alloc(32, 7).toString('base64'), { mode: 0o600 });
  }

  /** A new machine whose daemon has not started. Names from "w" on are those of ephemeral hosts. */
  machine(name: string): Host {
    const { hosts, scheduler } = this.world;
    const number = hosts.length + 1;
    const host = new Host(
      {
        name: `machine${number}`,
        ip: `192.0.2.${number}`,
        isEphemeral: name >= 'w',
        directory: this.#directory,
        scheduler,
        onLog: ({ message }) => (this.log += `${host.nodeName}: ${message}\n`),
      },
      program,
    );
    host.nodeName = name;
    hosts.push(host);
    return host;
  }

  /** Adds a host via this member. Without one, the host starts a new cluster. */
  async add(name: string, via?: Host): Promise<Host> {
    const host = this.machine(name);
    host.environment = this.environmentOf(via);
    if (this.#access === 'closed' && via !== undefined) {
      const { token } = await this.ask(via, clusterApi.invite, host.isEphemeral ? GROUP : {});
      await join(this.world, host, token);
    } else await start(this.world, host);
    await this.wait(3);
    return host;
  }

  /** The settings of a new host. In a cluster that is not closed, the host joins via this member. */
  environmentOf(via?: Host): Record<string, string> {
    if (this.#access === 'closed') return { OVERLAYD_INIT: 'true' };
    return {
      ...(via && { OVERLAYD_JOIN: via.ip }),
      ...(this.#access === 'keyring'
        ? { OVERLAYD_KEYRING: `${this.#directory}/keys` }
        : { OVERLAYD_OPEN: 'true' }),
    };
  }

  wait(seconds: number): Promise<void> {
    return this.world.wait(seconds * 1_000);
  }

  async restart(host: Host, name = host.nodeName): Promise<void> {
    host.kill();
    host.nodeName = name;
    await start(this.world, host);
    await this.wait(12);
  }

  /** Separates these hosts from the others, and ends any earlier partition. */
  cut(...hosts: Host[]): void {
    this.world.sides.clear();
    for (const host of hosts) this.world.sides.set(host, 1);
    this.world.applySides();
  }

  /** Rejects with the command's error. */
  async on<T>(host: Host, run: (daemon: Daemon) => T | Promise<T>): Promise<T> {
    const result = await this.world.command(host, run);
    if (result instanceof Refusal) throw Object.assign(new Error(result.message), result);
    return result;
  }

  ask<Answer, Body>(host: Host, spec: RouteSpec<Answer, Body>, body?: Body, name?: string): Promise<Answer> {
    return this.on(host, (daemon) => daemon.api(spec, body, name));
  }

  /** Starts a container, and returns its address. */
  async run(host: Host, network = 'red', more: Partial<AttachRequest> = {}): Promise<string> {
    const container = `box${++this.#containers}`;
    const netns = `/run/netns/${container}`;
    host.machine.namespaces.add(netns);
    const request = { runtime: 'test', network, container, interface: 'eth0', netns, ...more };
    return (await this.ask(host, attachmentsApi.add, request)).addresses[0]!.cidr;
  }

  async doctor(host: Host): Promise<string> {
    const findings = await this.on(host, ({ features }) => features.findings());
    return findings.map(({ severity, what, cure }) => `${severity}: ${what}. ${cure}`).join('\n');
  }
}

export const membersOn = ({ daemon }: Host): string => [...daemon!.cluster.node.members().keys()].join(' ');
