/**
 * Remembers the ports that other programs and local containers use on this host, so that no mesh port takes
 * one while its user restarts. A port that is free at the moment may still have an owner.
 *
 * The record covers all listening ports and not only the mesh ports, because a mesh port can be published
 * while the program is restarting or the host is off, and overlayd starts before most programs.
 *
 * A program's port is contested once it has been a mesh port too. It then stays with the program until the
 * operator claims it. The runtime reports the end of a container, so a container's port is never contested.
 * Entries expire only by the running time of the daemon, and a contested entry not while it is a mesh port.
 */
import { z } from 'zod';
import { dropOldest } from '../../../proto/maps.ts';
import type { Log } from '../../platform/base/log.ts';
import { listed } from '../../platform/base/findings/limits.ts';
import { formatPorts } from '../../platform/config/port-ranges.ts';
import type { HostPort } from '../../platform/config/port-ranges.ts';
import type { ForeignListener } from '../../platform/io/sockets/foreign-listeners.ts';
import { intactEntries } from '../../platform/store/state-file.ts';
import type { StateFile, StateFormat } from '../../platform/store/state-file.ts';
import { keyOfPort } from './mesh-ports.ts';

/** A port stays occupied this long after its last use. It is enough for a restart or an update. */
export const RESTART_MS = 5 * 60_000;
/** A contested port is forgotten after this time without the program and without the mesh port. */
export const CONTESTED_MS = 24 * 3_600_000;
/** A socket that may be short-lived counts once it has been seen for this long. */
const CONFIRM_MS = 1_000;
export const OCCUPIED_MAX = 8_192;

const entrySchema = z.object({
  protocol: z.enum(['tcp', 'udp']),
  hostPort: z.int().min(1).max(65_535),
  /** The endpoint of the local container that has published the port. Absent for another program. */
  endpoint: z.string().exactOptional(),
  isContested: z.literal(true).exactOptional(),
});
type Entry = z.infer<typeof entrySchema>;

const fileSchema = z.object({
  ports: z.array(entrySchema).max(OCCUPIED_MAX),
  /** The file was damaged, so entries may be missing. */
  isIncomplete: z.boolean(),
});
type Content = z.infer<typeof fileSchema>;

export const OCCUPIED_FILE: StateFormat<Content> = {
  name: 'occupied-ports.json',
  subject: 'the list of ports that other programs use',
  schema: fileSchema,
  empty: { ports: [], isIncomplete: false },
  writing: 'durable',
  ifDamaged: 'set-aside',
  salvage: (text) => ({ ports: intactEntries(text, entrySchema).slice(0, OCCUPIED_MAX), isIncomplete: true }),
  consequence: 'mesh ports that were not open on this host stay closed until "overlayd services claim"',
};

export interface Occupant {
  readonly kind: 'program' | 'container';
  readonly isContested: boolean;
}

/** A port that a container of this host publishes. */
export interface ContainerPort extends HostPort {
  readonly endpoint: string;
  /** The container's network namespace. */
  readonly netns?: string | undefined;
  readonly isMesh: boolean;
  /** The runtime has bound the port itself. */
  readonly isHeld: boolean;
}

export interface OccupiedOptions {
  readonly file: Pick<StateFile<Content>, 'read' | 'write' | 'writeLater'>;
  /** The mesh ports that the previous run had open. */
  readonly opened: readonly HostPort[];
  readonly now: () => number;
  readonly log: Pick<Log, 'warn' | 'error'>;
}

export class OccupiedPorts {
  readonly #options: OccupiedOptions;
  readonly #entries = new Map<string, { readonly entry: Entry; usedMs: number }>();
  /** The ports that programs had at the last `observe`, with the time at which each was first seen. */
  #seen = new Map<string, number>();
  #published = new Set<string>();
  /** The endpoints and ports of the last `noteContainers`. */
  #containerPorts: ReadonlySet<string> | undefined;
  /** The container that last had each mesh port on this host. */
  readonly #meshUsers = new Map<string, Pick<ContainerPort, 'endpoint' | 'netns'>>();
  /** The local ports that were mesh ports on another network of their container. */
  #formerMeshPorts = new Set<string>();
  /** The mesh ports that this host would open. */
  #wanted = new Set<string>();
  #hasNewPorts = false;
  #logged = new Set<string>();
  /** Set while the record may lack entries. Only the listed ports are known to have no other owner. */
  #incomplete: { readonly untilMs: number; readonly free: Set<string> } | undefined;
  /** The text of the last write, unless it has failed. */
  #saved: string | undefined;
  #failure: Error | undefined;

  constructor(options: OccupiedOptions) {
    this.#options = options;
    const { ports, isIncomplete } = options.file.read();
    for (const entry of ports) this.#put(entry);
    if (isIncomplete)
      this.#incomplete = {
        untilMs: options.now() + RESTART_MS,
        free: new Set(options.opened.map(keyOfPort)),
      };
    this.#saved = JSON.stringify(this.#content());
  }

  /** The reason why the latest changes are not saved. */
  get failure(): Error | undefined {
    return this.#failure;
  }

  /** Whether `admit` has taken a new port since the last `observe`. */
  get hasNewPorts(): boolean {
    return this.#hasNewPorts;
  }

  occupantOf(port: HostPort): Occupant | undefined {
    const key = keyOfPort(port);
    const entry = this.#entries.get(key)?.entry;
    if (entry === undefined) return undefined;
    const kind = entry.endpoint === undefined ? 'program' : 'container';
    return { kind, isContested: entry.isContested === true };
  }

  /** False while the occupant does not have the port, for example during its restart. */
  isInUse(port: HostPort): boolean {
    return this.#seen.has(keyOfPort(port)) || this.#published.has(keyOfPort(port));
  }

  /**
   * Takes all ports that local containers publish now. A container that starts with a mesh port succeeds a
   * stopped one, as on a bridge. One that was running already does not.
   */
  noteContainers(ports: readonly ContainerPort[]): void {
    const idOf = (port: Omit<ContainerPort, 'isMesh' | 'isHeld'>): string =>
      `${port.endpoint} ${keyOfPort(port)}`;
    const before = this.#containerPorts;
    this.#containerPorts = new Set(ports.map(idOf));
    this.#published = new Set();
    for (const { isMesh, isHeld, netns: _, ...port } of ports) {
      const key = keyOfPort(port);
      const entry = this.#entries.get(key)?.entry;
      // Podman binds a port before overlayd learns of its container, so it may have passed for a program.
      if (isHeld) this.#seen.delete(key);
      if (!isMesh) {
        this.#published.add(key);
        if (isHeld || entry?.isContested !== true) this.#put(port);
      } else if (isHeld || entry?.endpoint === port.endpoint) this.#entries.delete(key);
    }
    for (const port of ports) {
      const key = keyOfPort(port);
      const isStopped = this.#entries.get(key)?.entry.endpoint !== undefined && !this.#published.has(key);
      if (isStopped && before?.has(idOf(port)) === false) this.#entries.delete(key);
    }
    this.#forgetFormerMeshPorts(ports);
  }

  /**
   * When a container stops, Docker 28 and older publish its ports through each network that it has not left
   * yet. A mesh port is then a local port for a moment, and must not stay reserved for that container.
   */
  #forgetFormerMeshPorts(ports: readonly ContainerPort[]): void {
    for (const key of this.#formerMeshPorts)
      if (!this.#published.has(key) && this.#entries.get(key)?.entry.endpoint !== undefined)
        this.#entries.delete(key);

    this.#formerMeshPorts = new Set();
    for (const port of ports) {
      const key = keyOfPort(port);
      const user = this.#meshUsers.get(key);
      if (port.isMesh) this.#meshUsers.set(key, port);
      else if (user?.netns !== undefined && user.netns === port.netns && user.endpoint !== port.endpoint)
        this.#formerMeshPorts.add(key);
    }
    dropOldest(this.#meshUsers, OCCUPIED_MAX);
  }

  /** Takes all ports that other programs have now. Returns whether that concerns a mesh port. */
  observe(ports: readonly ForeignListener[]): boolean {
    const now = this.#options.now();
    const blocked = (): string => [...this.#wanted].filter((key) => this.#entries.has(key)).join();
    const before = blocked();
    this.#hasNewPorts = false;
    this.#seen = new Map(ports.map((port) => [keyOfPort(port), this.#seen.get(keyOfPort(port)) ?? now]));
    for (const { isEphemeral, ...port } of ports) {
      const key = keyOfPort(port);
      const entry = this.#entries.get(key)?.entry;
      if (entry !== undefined && entry.endpoint === undefined) this.#put(entry);
      // Podman also closes its socket only after the container has left.
      else if ((!isEphemeral && entry === undefined) || now - this.#seen.get(key)! >= CONFIRM_MS)
        this.#put(port);
    }
    this.#expire(now);
    this.#save();
    return before !== blocked();
  }

  /** Takes all mesh ports that this host would open, and returns those that it may open. */
  admit<Port extends HostPort>(wanted: readonly Port[]): Port[] {
    this.#hasNewPorts ||= wanted.some((port) => !this.#wanted.has(keyOfPort(port)));
    this.#wanted = new Set(wanted.map(keyOfPort));
    const blocked = wanted.filter(({ protocol, hostPort }) => {
      const key = keyOfPort({ protocol, hostPort });
      const entry = this.#entries.get(key)?.entry;
      if (entry === undefined && this.#incomplete?.free.has(key) !== false) return false;
      if (entry?.endpoint === undefined) this.#put({ protocol, hostPort, isContested: true });
      return true;
    });
    const added = blocked.filter((port) => !this.#logged.has(keyOfPort(port)));
    this.#logged = new Set(blocked.map(keyOfPort));
    if (added.length > 0) {
      this.#save();
      this.#options.log.warn(
        {},
        `mesh port ${listed(formatPorts(added))} stays closed on this host, because another program or container uses it; "overlayd doctor" tells how to hand it over`,
      );
    }
    return wanted.filter((port) => !this.#logged.has(keyOfPort(port)));
  }

  /** Call when overlayd has bound the port for a mesh port that is published on this host. */
  forget(port: HostPort): void {
    this.#entries.delete(keyOfPort(port));
    this.#incomplete?.free.add(keyOfPort(port));
  }

  /** Hands the ports over to the mesh. Throws OverlaydError, and then changes nothing. */
  claim(ports: readonly HostPort[]): void {
    const keys = new Set(ports.map(keyOfPort));
    const content = this.#content();
    const claimed = { ...content, ports: content.ports.filter((entry) => !keys.has(keyOfPort(entry))) };
    this.#options.file.write(claimed);
    this.#saved = JSON.stringify(claimed);
    this.#failure = undefined;

    for (const port of ports) this.forget(port);
  }

  /** Never throws. After a failure the record holds until the daemon stops, and `observe` tries again. */
  #save(): void {
    const content = this.#content();
    const text = JSON.stringify(content);
    if (text === this.#saved) return;

    this.#saved = text;
    this.#options.file.writeLater(content, (err) => {
      const wasFailing = this.#failure !== undefined;
      this.#failure = err;
      if (err === undefined) return;

      this.#saved = undefined;
      if (!wasFailing) this.#options.log.error({ err }, 'cannot save the ports that other programs use');
    });
  }

  #content(): Content {
    // At the limit, the contested ports and the most recently used ones stay.
    if (this.#entries.size > OCCUPIED_MAX) {
      const rank = ({ isContested }: Entry): number => (isContested === true ? 0 : 1);
      const ordered = [...this.#entries].sort(
        ([, a], [, b]) => rank(a.entry) - rank(b.entry) || b.usedMs - a.usedMs,
      );
      for (const [key] of ordered.slice(OCCUPIED_MAX)) this.#entries.delete(key);
    }
    const ports = Array.from(this.#entries.values(), ({ entry }) => entry);
    return { ports, isIncomplete: this.#incomplete !== undefined };
  }

  #put(entry: Entry): void {
    this.#entries.set(keyOfPort(entry), { entry, usedMs: this.#options.now() });
  }

  #expire(now: number): void {
    if (now >= (this.#incomplete?.untilMs ?? Infinity)) this.#incomplete = undefined;
    for (const [key, known] of this.#entries) {
      const { isContested = false } = known.entry;
      if (this.#published.has(key) || (isContested && this.#wanted.has(key))) known.usedMs = now;
      if (now - known.usedMs >= (isContested ? CONTESTED_MS : RESTART_MS)) this.#entries.delete(key);
    }
  }
}
