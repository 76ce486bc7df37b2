/** The simulated cluster of one history, and what its user remembers of the commands that succeeded. */
import { Exceptions } from './exceptions.ts';
import type { Exception } from './exceptions.ts';
import type { Daemon, Host } from './host.ts';
import { Knowledge, SPREAD_MS, Setting } from './knowledge.ts';
import { Scheduler } from './process.ts';
import { Roles } from './roles.ts';

export interface Network {
  readonly id: string;
  readonly name: string;
  readonly creator: Host;
  readonly options: Record<string, Setting>;
  /** The container port behind the network's mesh port, or '' while that is closed. */
  readonly port: Setting;
  /** The networks of this name whose removal the creator knew. */
  readonly predecessors: readonly Network[];
  /** The hosts that may have lost their addresses of this network, or had them taken away. */
  readonly dispossessed: Set<Host>;
  /** Its creator has crashed during the command, and no container has got an address since. */
  mayLackPool: boolean;
  /** The fact of its removal. */
  removal?: object;
  /** The facts of the creation or the updates that have encrypted it. */
  encryptions?: object[];
}

export interface Container {
  readonly name: string;
  readonly host: Host;
  readonly network: Network;
  readonly netns: string;
  readonly fixedIp: string | undefined;
  /** The service that it belongs to, besides that of all containers. */
  readonly service: string | undefined;
  /** The exceptions that applied while it started. */
  exceptions: readonly Exception[];
  alias?: string;
  /** Undefined until it has started. */
  attachment?: { readonly id: string; readonly ip: string };
  /** An exception in the manual allows it to lose its interface. */
  mayLoseNetwork?: true;
  /** Its host was removed while it ran, so the other hosts may not know it. */
  mayBeForgotten?: true;
}

/** A TAP from `networks attach`, or a macvlan block from `docker-command`. */
export interface Holding {
  readonly host: Host;
  readonly network: Network;
  /** The name of the TAP, or the block as a CIDR. */
  readonly name: string;
}

/** A command's error. It has no code if the daemon has ended first, and the command may then have worked. */
export class Refusal {
  readonly code: string | undefined;
  readonly message: string;

  constructor(message: string, code?: string) {
    this.message = message;
    this.code = code;
  }

  /** Whether the command has certainly stored nothing. */
  get hasChangedNothing(): boolean {
    return this.code !== undefined && !this.message.startsWith('the change was stored');
  }
}

/** The stored rules of the networks with one name. */
interface Rules {
  /** The inbound rule. */
  readonly content: Setting;
  /** The list of the entry `*`. */
  readonly outbound: Setting;
  /** The name of another project's entry. */
  readonly project: Setting;
  /** A host that has lost the other three must still know that the inbound rule exists. */
  readonly exist: Setting;
}

/** A task of `World.together` that waits for its next turn. */
interface Waiter {
  readonly endMs: number;
  readonly isDone: () => boolean;
  readonly resume: () => void;
}

/** A crash (crash.ts) that awaits the commands of a host. */
interface Crash {
  readonly host: Host;
  changesLeft: number;
  readonly restart: () => Promise<void>;
}

const CHECK_EVERY_MS = 2_000;
const COMMAND_MAX_MS = 60_000;

export class World {
  readonly scheduler: Scheduler;
  readonly knowledge = new Knowledge();
  readonly roles = new Roles(this.knowledge);
  /** The hosts that no operator has removed. */
  hosts: Host[] = [];
  /** The sides of the partition. A host that is missing is on side 0. */
  readonly sides = new Map<Host, number>();
  readonly networks = new Map<string, Network>();
  /** The names whose encryption an operator may have given up with `--confirm`. */
  readonly confirmed = new Set<string>();
  containers: Container[] = [];
  taps: Holding[] = [];
  blocks: Holding[] = [];
  /** The facts of later admissions, changed roles and undone revocations, with the host that each admits. */
  readonly admissions = new Map<object, Host | undefined>();
  readonly invitations: (readonly [inviter: Host, invited: Host])[] = [];
  /** The last token that each host has cancelled. */
  readonly cancelledTokens = new Map<Host, string>();
  /** The hosts that are out of the cluster after `overlayd leave`. */
  readonly left = new Set<Host>();
  /** A machine that is no member, and the host on whose side it is. */
  stranger: readonly [stranger: Host, beside: Host] | undefined;
  hasCheckpoint = false;
  /** The hosts that an operator has removed for good. Each is also the fact of its removal. */
  readonly retired: Host[] = [];
  /** The host that has removed each retired one. */
  readonly removers = new Map<Host, Host>();
  /** When each retired host was removed. */
  readonly removedAtMs = new Map<Host, number>();
  /** The retired hosts whose remover has returned to an earlier backup. They are at most revoked. */
  readonly unremoved = new Set<Host>();
  /** The host that is revoked by mistake at the moment. */
  revoked: Host | undefined;
  /** What each host knew at its backup. */
  readonly backups = new Map<Host, object[]>();
  readonly exceptions = new Exceptions(this.knowledge);
  crash: Crash | undefined;
  check = async (): Promise<void> => {};
  readonly #rules = new Map<string, Rules>();
  /** Ends the turn of the running task of `together`. */
  #endTurn: ((waiter?: Waiter) => void) | undefined;

  constructor(seed: number) {
    this.scheduler = new Scheduler(seed);
  }

  host(name: string): Host | undefined {
    return this.hosts.find((each) => each.name === name);
  }

  networkOn({ daemon }: Host, name: string): Network | undefined {
    return this.networks.get(daemon?.networks.open.definitions.find(name)?.id ?? '');
  }

  containersOn(host: Host, name: string): Container[] {
    return this.containers.filter((each) => each.host === host && each.network.name === name);
  }

  tapOn(host: Host, name: string): Holding | undefined {
    return this.taps.find((each) => each.host === host && each.network.name === name);
  }

  invitedBy(host: Host): Host[] {
    return this.invitations.flatMap(([inviter, invited]) => (inviter === host ? invited : []));
  }

  /** Call when a host may have lost its ranges, with its disk or by its removal. */
  dispossess(host: Host, networks = [...this.networks.values()]): void {
    for (const { dispossessed } of networks) dispossessed.add(host);
    this.blocks = this.blocks.filter((each) => each.host !== host || !networks.includes(each.network));
  }

  rulesOf(name: string): Rules {
    return this.#rules.getOrInsertComputed(name, () => ({
      content: new Setting(this.knowledge, ''),
      outbound: new Setting(this.knowledge, ''),
      project: new Setting(this.knowledge, ''),
      exist: new Setting(this.knowledge, ''),
    }));
  }

  /** What a host knows, apart from the content of rules. */
  factsWithoutRules(host: Host): object[] {
    const rules = new Set<object>(
      [...this.#rules.values()].flatMap(({ content, outbound, project }) =>
        [content, outbound, project].flatMap(({ changes }) => changes),
      ),
    );
    return this.knowledge.factsOf(host.name).filter((fact) => !rules.has(fact));
  }

  applySides(): void {
    const places = [
      ...this.hosts.map((host) => [host, host] as const),
      ...(this.stranger ? [this.stranger] : []),
    ];
    const sides = [...new Set(this.hosts.map((host) => this.sides.get(host)))];

    this.scheduler.network.heal();
    this.scheduler.network.partition(
      sides.map((side) => places.flatMap(([{ ip }, beside]) => (this.sides.get(beside) === side ? ip : []))),
    );
  }

  /** The running hosts that this one can reach, including itself if it runs. */
  besides(host: Host): Host[] {
    return this.hosts.filter((other) => other.daemon && this.sides.get(other) === this.sides.get(host));
  }

  /** Whether all hosts run, and have had the time to find each other. */
  get isWhole(): boolean {
    return this.hosts.every((a) => this.hosts.every((b) => this.knowledge.areInContact(a.name, b.name)));
  }

  /** Whether a removal may be lost with a disk, so that all hosts wait for a member that never returns. */
  get hasLostRemoval(): boolean {
    const isUnknown = (retired: Host) => !this.hosts.some(({ name }) => this.knowledge.knows(name, retired));
    return this.unremoved.size > 0 || this.retired.some(isUnknown);
  }

  /** Lets time pass, and checks the promises meanwhile. */
  async wait(ms: number, isDone = () => false): Promise<void> {
    const endMs = this.scheduler.now + ms;
    const endTurn = this.#endTurn;
    if (endTurn !== undefined) return new Promise((resume) => endTurn({ endMs, isDone, resume }));

    do {
      this.noteContacts();
      await this.scheduler.run(Math.min(CHECK_EVERY_MS, endMs - this.scheduler.now), isDone);
      this.noteContacts();
      if (!isDone()) await this.check();
    } while (this.scheduler.now < endMs && !isDone());
  }

  /**
   * Runs tasks at the same virtual time. They take turns from one `wait` to the next, and time passes only
   * while all of them wait, so a history stays repeatable.
   */
  async together<T>(tasks: readonly (() => Promise<T>)[]): Promise<T[]> {
    const { scheduler, knowledge } = this;
    const results: Promise<T>[] = [];
    const begin = (task: () => Promise<T>): void => {
      const result = task();
      results.push(result);
      void Promise.allSettled([result]).then(() => this.#endTurn!());
    };
    const waiters = tasks.map((task): Waiter => ({
      endMs: 0,
      isDone: () => true,
      resume: () => begin(task),
    }));
    const isDue = ({ endMs, isDone }: Waiter): boolean => scheduler.now >= endMs || isDone();

    knowledge.overlap = {};
    while (waiters.length > 0) {
      const nextMs = Math.min(...waiters.map(({ endMs }) => endMs));
      if (!waiters.some(isDue)) await this.wait(nextMs - scheduler.now, () => waiters.some(isDue));

      const [due] = waiters.splice(waiters.findIndex(isDue), 1);
      const next = await new Promise<Waiter | undefined>((endTurn) => {
        this.#endTurn = endTurn;
        due!.resume();
      });
      this.#endTurn = undefined;
      if (next !== undefined) waiters.push(next);
    }
    knowledge.overlap = undefined;

    return Promise.all(results);
  }

  /** Runs a command on a host while time passes. The user repeats it if the daemon crashes. */
  async command<T>(
    host: Host,
    run: (daemon: Daemon, isRepeat: boolean) => T | Promise<T>,
  ): Promise<T | Refusal> {
    const { process } = host;
    const result = await this.attempt(host, (daemon) => run(daemon, false));
    return process?.hasCrashed ? this.attempt(host, (daemon) => run(daemon, true)) : result;
  }

  /** Runs a command once. A daemon that has crashed during the command runs again at the return. */
  async attempt<T>(host: Host, run: (daemon: Daemon) => T | Promise<T>): Promise<T | Refusal> {
    const crash = this.crash?.host === host ? this.crash : undefined;
    const { disk } = host.machine;
    disk.onChange = () => {
      if (crash !== undefined && --crash.changesLeft === 0) host.crash();
    };

    const result = await this.#call(host, run, (isDone) => this.wait(COMMAND_MAX_MS, isDone));
    disk.onChange = () => {};
    if (host.process?.hasCrashed) await crash!.restart();
    return result;
  }

  /** Runs a query that must succeed, without checks meanwhile. Resolves to undefined if no daemon runs. */
  async read<T>(host: Host, run: (daemon: Daemon) => T | Promise<T>): Promise<T | undefined> {
    const result = await this.#call(host, run, (isDone) => this.scheduler.run(SPREAD_MS, isDone));
    if (!(result instanceof Refusal)) return result;
    if (host.daemon === undefined) return undefined;
    throw new Error(`${host.name} has refused a query: ${result.message}`);
  }

  noteContacts(): void {
    const { hosts, knowledge, exceptions, scheduler } = this;
    const isSplit = hosts.some(
      (host) => host.process === undefined || this.sides.has(host) || this.left.has(host),
    );
    const pairs = hosts.flatMap((a) =>
      (a.daemon === undefined ? [] : this.besides(a)).flatMap((b) => {
        const isApart = this.#isOut(a) || this.#isOut(b) || (isSplit && a !== b && this.#mayBeStranger(a, b));
        return isApart ? [] : [[a.name, b.name] as const];
      }),
    );

    knowledge.advance(scheduler.now, pairs, (name) => this.roles.wasWorker(name));
    exceptions.advance(scheduler.now, hosts, (host) => this.besides(host));

    // Such a host is about to be replaced, so its own changes are lost.
    for (const { name } of exceptions.hostsOf('expulsion')) knowledge.replace(name, []);
    // So does a new instance that has not been admitted yet.
    for (const { name, isEphemeral, daemon } of exceptions.hostsOf('admission'))
      if (isEphemeral && daemon?.cluster.control.isMember === false) knowledge.replace(name, []);
  }

  #isOut(host: Host): boolean {
    const { isMember } = host.daemon!.cluster.control;
    // An ephemeral host with a new key waits until its name is free.
    const mayWait = host.isEphemeral && this.exceptions.has(host, 'restore', 'admission');
    const isWaiting = mayWait && (!isMember || host.daemon!.cluster.node.joining !== undefined);
    return host === this.revoked || this.left.has(host) || isWaiting;
  }

  /** Whether one of the two hosts needs a third one to admit it, or to introduce it to the other. */
  #mayBeStranger(a: Host, b: Host): boolean {
    const isUnknown = (host: Host, to: Host): boolean =>
      (host.isEphemeral && this.exceptions.has(host)) ||
      [...this.admissions].some(
        ([fact, admitted]) => admitted === host && !this.knowledge.knows(to.name, fact),
      );
    return isUnknown(a, b) || isUnknown(b, a);
  }

  async #call<T>(
    { daemon, process, program, name }: Host,
    run: (daemon: Daemon) => T | Promise<T>,
    wait: (isDone: () => boolean) => Promise<void>,
  ): Promise<T | Refusal> {
    if (daemon === undefined) return new Refusal('the daemon does not run', 'not-running');

    let results: PromiseSettledResult<T>[] = [];
    process!.post(
      () => void Promise.allSettled([(async () => run(daemon))()]).then((all) => (results = all)),
    );
    await wait(() => results.length > 0 || !process!.isRunning);

    const [result] = process!.hasCrashed ? [] : results;
    if (result?.status === 'fulfilled') return result.value;
    if (result?.reason instanceof program.OverlaydError)
      return new Refusal(result.reason.message, result.reason.code);
    if (!process!.isRunning) return new Refusal('the daemon has ended');
    throw result?.reason ?? new Error(`a command on ${name} hangs`);
  }
}
