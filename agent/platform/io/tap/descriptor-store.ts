/**
 * Keeps descriptors open across restarts with systemd's file descriptor store (sd_notify(3) FDSTORE=,
 * sd_listen_fds(3)).
 *
 * Opening a TAP inside a container's network namespace needs CAP_SYS_ADMIN, but an open descriptor keeps
 * working. So the service manager holds a duplicate of each descriptor and passes them to the next run, named
 * after the interface at its creation. Without such a manager, TAPs are opened again where they are, if
 * necessary by the privileged helper.
 *
 * The descriptor is stored before a runtime is told to move the TAP. So a TAP that the manager does not know,
 * because the daemon died in between, is still on this host.
 *
 * The store also keeps the DNS sockets (agent/overlay/names/kept-sockets.ts). Their names contain a slash,
 * which the name of an interface cannot.
 *
 * In a handover (agent/run/handover/), the previous run passes further descriptors directly.
 */
import { F_SETFD, FD_CLOEXEC, fcntl } from '../libc.ts';
import { closeAll } from '../sockets/passed-descriptors.ts';
import type { ServiceManager } from '../sockets/service-manager.ts';
import { socketKind } from '../sockets/socket-kind.ts';
import { isTun } from './tun.ts';

export interface DescriptorStore {
  /** Whether there is a manager that keeps descriptors after this process has ended. */
  readonly isKeeping: boolean;
  /** Whether an earlier run left descriptors under this name that were not taken yet. */
  holds(name: string): boolean;
  /** False for descriptors that only the previous run has passed, because the manager had no room. */
  isStored(name: string): boolean;
  /** Passes the descriptors to the caller, or none. They stay stored until `drop`. */
  take(name: string): readonly number[];
  /** Stores descriptors for the next run. False if there is a manager, but storing failed. */
  keep(name: string, fds: readonly number[]): boolean;
  /** Takes ownership of descriptors that were opened elsewhere, and treats them as left by an earlier run. */
  add(name: string, fds: readonly number[]): void;
  /**
   * Takes ownership of descriptors that the previous run has passed directly. It closes them if the manager
   * has passed the same.
   */
  inherit(name: string, fds: readonly number[]): void;
  /** The DNS sockets that are in use, if no manager keeps them. They still belong to their holders. */
  unkeptSockets(): ReadonlyMap<string, readonly number[]>;
  /** Removes the descriptors from the store. Their holder still has to close them. */
  drop(name: string): void;
  /** Closes and drops all descriptors that were not taken and are no longer wanted; returns their names. */
  dropRest(isWanted: (name: string) => boolean): readonly string[];
  /**
   * The manager does not confirm a request. The returned function tells how many descriptors the manager
   * should have held all the time since this call.
   */
  startCount(): () => number;
}

export const NO_DESCRIPTORS: DescriptorStore = {
  isKeeping: false,
  holds: () => false,
  isStored: () => false,
  take: () => [],
  keep: () => true,
  add: () => undefined,
  inherit: () => undefined,
  unkeptSockets: () => new Map(),
  drop: () => undefined,
  dropRest: () => [],
  startCount: () => () => 0,
};

type Manager = Pick<ServiceManager, 'isPresent' | 'store' | 'discard'>;

/**
 * Takes the descriptors from the service manager, and deletes its environment variables, which apply to this
 * process only.
 */
export function openDescriptorStore(
  environment: Record<string, string | undefined>,
  manager: Manager,
): DescriptorStore {
  const handed = inheritedDescriptors(environment);
  for (const name of ['LISTEN_PID', 'LISTEN_FDS', 'LISTEN_FDNAMES']) delete environment[name];
  for (const { fd } of handed) fcntl(fd, F_SETFD, FD_CLOEXEC);
  // Only TAPs and network sockets are ever stored, and any other descriptor of that number may belong to
  // Node.
  return new ManagedDescriptors(
    manager,
    handed.filter(({ fd }) => socketKind(fd) !== undefined || isTun(fd)),
  );
}

/** The number of the first descriptor that the service manager passes (SD_LISTEN_FDS_START). */
const FIRST_FD = 3;
/** The limit of inherited descriptors, which is far above the number of ports in the core. */
const INHERITED_MAX = 65_536;

interface InheritedDescriptors {
  readonly fd: number;
  readonly name: string;
}

/** Parses the variables; empty if they are invalid or for another process. */
export function inheritedDescriptors(
  { LISTEN_PID, LISTEN_FDS, LISTEN_FDNAMES }: Readonly<Record<string, string | undefined>>,
  pid: number = process.pid,
): readonly InheritedDescriptors[] {
  if (LISTEN_PID !== `${pid}` || !/^\d{1,5}$/.test(LISTEN_FDS ?? '')) return [];
  const count = Number(LISTEN_FDS);
  const names = (LISTEN_FDNAMES ?? '').split(':');
  if (count > INHERITED_MAX || names.length !== count) return [];
  return names.map((name, index) => ({ fd: FIRST_FD + index, name }));
}

class ManagedDescriptors implements DescriptorStore {
  readonly #manager: Manager;
  /** The descriptors that have not been taken yet, by name. */
  readonly #untaken = new Map<string, number[]>();
  /** The descriptors that came from the manager or were meant for it, by name. */
  readonly #stored: Map<string, readonly number[]>;

  constructor(manager: Manager, handed: readonly InheritedDescriptors[]) {
    this.#manager = manager;
    for (const { fd, name } of handed) this.#untaken.set(name, [...(this.#untaken.get(name) ?? []), fd]);
    this.#stored = new Map(this.#untaken);
  }

  get isKeeping(): boolean {
    return this.#manager.isPresent;
  }

  holds(name: string): boolean {
    return this.#untaken.has(name);
  }

  isStored(name: string): boolean {
    return this.#stored.has(name);
  }

  take(name: string): readonly number[] {
    const fds = this.#untaken.get(name) ?? [];
    this.#untaken.delete(name);
    return fds;
  }

  keep(name: string, fds: readonly number[]): boolean {
    if (!isStorableName(name) || !this.#manager.store(name, fds)) return false;
    this.#stored.set(name, [...fds]);
    return true;
  }

  add(name: string, fds: readonly number[]): void {
    this.#untaken.set(name, [...fds]);
    this.keep(name, fds);
  }

  inherit(name: string, fds: readonly number[]): void {
    if (this.holds(name)) closeAll(fds);
    else if (isDnsName(name)) this.add(name, fds);
    else this.#untaken.set(name, [...fds]);
  }

  unkeptSockets(): ReadonlyMap<string, readonly number[]> {
    return new Map(this.isKeeping ? [] : [...this.#stored].filter(([name]) => isDnsName(name)));
  }

  drop(name: string): void {
    this.#stored.delete(name);
    if (isStorableName(name)) this.#manager.discard(name);
  }

  dropRest(isWanted: (name: string) => boolean): readonly string[] {
    const names = [...this.#untaken.keys()].filter((name) => !isWanted(name));
    for (const name of names) {
      this.drop(name);
      closeAll(this.take(name));
    }
    return names;
  }

  startCount(): () => number {
    const before = [...this.#stored];
    return () =>
      before.reduce((sum, [name, fds]) => sum + (this.#stored.get(name) === fds ? fds.length : 0), 0);
  }
}

const isDnsName = (name: string): boolean => name.startsWith('dns/');

/** Whether systemd accepts the name for FDNAME=. Some valid interface names are not accepted. */
function isStorableName(name: string): boolean {
  return /^[\x20-\x39\x3b-\x7e]{1,255}$/.test(name);
}
