/** The simulated cluster of one history, and what its user remembers of the commands that succeeded. */
import { getOrInsert } from '../../proto/maps.ts';
import type { Daemon, Host } from './host.ts';
import { Knowledge, Setting } from './knowledge.ts';
import { Scheduler } from './process.ts';
import { Roles } from './roles.ts';

export interface Network {
  readonly id: string;
  readonly name: string;
  readonly creator: Host;
  readonly options: Record<string, Setting>;
  /** The fact of its removal. */
  removal?: object;
  /** The facts of the updates that have encrypted it. */
  encryptions?: object[];
}

export interface Container {
  readonly name: string;
  readonly host: Host;
  readonly network: Network;
  readonly netns: string;
  readonly isFixed: boolean;
  /** Undefined until it has started. */
  attachment?: { readonly id: string; readonly ip: string };
  /** An exception in the manual allows it to lose its interface. */
  mayLoseNetwork?: true;
}

/** A command's error. It has no code if the daemon has ended first, and the command may then have worked. */
export class Refusal {
  readonly code: string | undefined;
  readonly message: string;

  constructor(message: string, code?: string) {
    this.message = message;
    this.code = code;
  }
}

type Exception = 'restore' | 'replacement' | 'removal' | 'admission' | 'damage' | 'roles' | 'checkpoint';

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
  /** The ephemeral hosts that an operator has removed, and that join again as newcomers. */
  readonly expelled = new Set<Host>();
  /** The facts of later admissions, and of undone revocations. */
  readonly admissions: object[] = [];
  /** The hosts that an operator has removed for good. Each is also the fact of its removal. */
  readonly retired: Host[] = [];
  /** The host that is revoked by mistake at the moment. */
  revoked: Host | undefined;
  /** What each host knew at its backup. */
  readonly backups = new Map<Host, object[]>();
  /** The kinds of events so far that the manual lists as exceptions to a promise. */
  readonly exceptions = new Set<Exception>();
  check = async (): Promise<void> => {};
  readonly #rules = new Map<string, Record<'content' | 'outbound' | 'exist', Setting>>();

  constructor(seed: number) {
    this.scheduler = new Scheduler(seed);
  }

  /**
   * `content` is the inbound rule, and `outbound` that of the entry `*`. A host that has lost both must
   * still know that the inbound rule exists.
   */
  rulesOf(name: string): Record<'content' | 'outbound' | 'exist', Setting> {
    return getOrInsert(this.#rules, name, () => ({
      content: new Setting(this.knowledge, ''),
      outbound: new Setting(this.knowledge, ''),
      exist: new Setting(this.knowledge, ''),
    }));
  }

  /** What a host knows, apart from the content of rules. */
  factsWithoutRules(host: Host): object[] {
    const rules = new Set<object>(
      [...this.#rules.values()].flatMap(({ content, outbound }) => [...content.changes, ...outbound.changes]),
    );
    return this.knowledge.factsOf(host.name).filter((fact) => !rules.has(fact));
  }

  applySides(): void {
    const sides = [...new Set(this.hosts.map((host) => this.sides.get(host)))];
    this.scheduler.network.heal();
    this.scheduler.network.partition(
      sides.map((side) => this.hosts.flatMap((host) => (this.sides.get(host) === side ? host.ip : []))),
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

  /** Lets time pass, and checks the promises meanwhile. */
  async wait(ms: number, isDone = () => false): Promise<void> {
    const endMs = this.scheduler.now + ms;
    do {
      this.noteContacts();
      await this.scheduler.run(Math.min(CHECK_EVERY_MS, endMs - this.scheduler.now), isDone);
      this.noteContacts();
      if (!isDone()) await this.check();
    } while (this.scheduler.now < endMs && !isDone());
  }

  /** Runs a command on a host while time passes. */
  command<T>(host: Host, run: (daemon: Daemon) => T | Promise<T>): Promise<T | Refusal> {
    return this.#call(host, run, (isDone) => this.wait(COMMAND_MAX_MS, isDone));
  }

  /** Runs a command that answers at once. */
  async read<T>(host: Host, run: (daemon: Daemon) => T | Promise<T>): Promise<T | undefined> {
    const result = await this.#call(host, run, () => this.scheduler.run(0));
    return result instanceof Refusal ? undefined : result;
  }

  noteContacts(): void {
    // Hosts on one side may be unable to meet if one was removed, or has a key that the other has never seen.
    const isSplit = this.hosts.some((host) => host.process === undefined || this.sides.has(host));
    const hasNewKeys = this.exceptions.has('removal') || this.exceptions.has('admission');
    // After a restore or a replacement, an ephemeral host may wait until its name is free.
    const isWaiting = ({ daemon, isEphemeral }: Host): boolean =>
      isEphemeral &&
      (this.exceptions.has('restore') || this.exceptions.has('replacement')) &&
      (!daemon!.cluster.control.isMember || daemon!.cluster.node.joining !== undefined);
    const isOut = (host: Host): boolean => host === this.revoked || isWaiting(host);
    const groups = this.hosts.map((host) =>
      this.besides(host).filter((other) => !isOut(other) && (other === host || !(isSplit && hasNewKeys))),
    );
    this.knowledge.advance(
      this.scheduler.now,
      groups.map((group) => group.map(({ name }) => name)),
      (name) => this.roles.wasWorker(name),
    );
    // Such a host discards its own changes when it joins again.
    for (const { name } of this.expelled) this.knowledge.replace(name, []);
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
    const [result] = results;
    if (result?.status === 'fulfilled') return result.value;
    if (result?.reason instanceof program.OverlaydError)
      return new Refusal(result.reason.message, result.reason.code);
    if (!process!.isRunning) return new Refusal('the daemon has ended');
    throw result?.reason ?? new Error(`a command on ${name} hangs`);
  }
}
