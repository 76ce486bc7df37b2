/**
 * Remembers which networks each other host uses, until that host leaves or is removed. An absent host may
 * still run its containers, so its uses count against removing or renumbering a network.
 */
import { z } from 'zod';
import type { HostUse } from '../../../../proto/networks/resolve.ts';
import type { Log } from '../../../platform/base/log.ts';
import { CoalescedTask } from '../../../platform/base/serial-queue.ts';
import { StateFile } from '../../../platform/store/state-file.ts';
import type { StateFormat } from '../../../platform/store/state-file.ts';

/** This host's knowledge of the other hosts. No list includes this host. */
export interface OtherHosts {
  /** The hosts whose records are in force. */
  present(): readonly string[];
  /** The members of a closed cluster. */
  members(): readonly string[];
  /** Undefined after the host's removal. */
  keyOf(host: string): string | undefined;
  /** The latest name of the host with this key. */
  nameOf(key: string): string | undefined;
  hasLeft(host: string): boolean;
  capabilitiesOf(host: string): number | undefined;
  versionOf(host: string): string | undefined;
}

const useSchema = z.object({
  owner: z.string(),
  vni: z.int(),
  id: z.string(),
  isAttached: z.boolean(),
  endpoints: z.int(),
  names: z.array(z.string()).readonly(),
  isRounded: z.boolean().optional(),
});
const hostSchema = z.object({
  name: z.string(),
  key: z.string(),
  capabilities: z.int().optional(),
  version: z.string().optional(),
  uses: z.array(useSchema),
});
type StoredHost = z.infer<typeof hostSchema>;
const fileSchema = z.object({ sinceMs: z.number(), hosts: z.array(hostSchema) });

const FILE: StateFormat<z.infer<typeof fileSchema> | undefined> = {
  name: 'network-uses.json',
  subject: 'the list of the networks that other hosts use',
  schema: fileSchema,
  empty: undefined,
  writing: 'best-effort',
  ifDamaged: 'ignore',
  consequence: 'an absent member counts as a user of every network',
};
const SAVE_MS = 200;

export class StoredUses {
  /** The last uses of the hosts whose records are not in force, as of the last `note`. */
  absent: readonly HostUse[] = [];
  readonly #others: OtherHosts;
  readonly #file: StateFile<z.infer<typeof fileSchema> | undefined>;
  readonly #saving = new CoalescedTask(() => this.#save(), { delayMs: SAVE_MS });
  #hosts: Map<string, StoredHost>;
  /** This host knows nothing of the uses before this date. */
  #sinceMs: number;
  #isSaved = false;

  constructor(stateDir: string, others: OtherHosts, wallMs: number, log: Log) {
    this.#others = others;
    this.#file = new StateFile(stateDir, FILE, log);
    const { sinceMs = wallMs, hosts = [] } = this.#file.read() ?? {};
    this.#sinceMs = sinceMs;
    this.#hosts = new Map(hosts.map((host) => [host.name, host]));
  }

  /** Records the uses that are in force, and returns `absent`. */
  note(uses: readonly HostUse[]): readonly HostUse[] {
    const others = this.#others;
    const present = this.#presentHosts(uses);
    // A renamed host has its key under another name.
    const keys = new Set(present.map(({ key }) => key));
    const absent = [...this.#hosts.values()]
      .filter(({ key }) => !keys.has(key))
      .map((host) => withName(host, others.nameOf(host.key) ?? host.name))
      .filter(({ name, key }) => others.keyOf(name) === key)
      .map((host) => (others.hasLeft(host.name) ? { ...host, uses: [] } : host));
    const all = [...present, ...absent];
    const before = this.#hosts;
    this.#hosts = new Map(all.map((host) => [host.name, host]));
    const isSame = before.size === all.length && all.every((host) => isAlike(host, before.get(host.name)));
    if (!isSame || !this.#isSaved) this.#saving.schedule();
    return (this.absent = absent.flatMap((host) => host.uses));
  }

  /** Call when members have changed. Their capabilities and versions can change without any record. */
  noteCapabilities(): void {
    for (const host of this.#hosts.values()) {
      const capabilities = this.#others.capabilitiesOf(host.name) ?? host.capabilities;
      const version = this.#others.versionOf(host.name) ?? host.version;
      if (capabilities === host.capabilities && version === host.version) continue;
      this.#hosts.set(host.name, { ...host, capabilities, version });
      this.#saving.schedule();
    }
  }

  /** The members that may have used a network of this date since before this host could know it. */
  unknownHosts(createdMs: number): string[] {
    const isUnknown = (name: string): boolean => !this.#hosts.has(name) && !this.#others.hasLeft(name);
    return createdMs > this.#sinceMs ? [] : this.#others.members().filter(isUnknown);
  }

  /** The capabilities that the host had last. */
  capabilitiesOf(host: string): number | undefined {
    return this.#hosts.get(host)?.capabilities;
  }

  /** The version of overlayd that the host ran last. */
  versionOf(host: string): string | undefined {
    return this.#hosts.get(host)?.version;
  }

  /** Call when a cluster admits this host, with the date of the cluster's newest network. */
  beginAt(wallMs: number): void {
    this.#sinceMs = wallMs;
    this.#save();
  }

  close(): void {
    this.noteCapabilities();
    void this.#saving.close();
    this.#save();
  }

  #presentHosts(uses: readonly HostUse[]): StoredHost[] {
    const byHost = new Map<string, StoredHost['uses']>();
    for (const { id, isReading, owner, vni, isAttached, endpoints, names, isRounded } of uses)
      if (id !== undefined && isReading !== true)
        byHost
          .getOrInsertComputed(owner, () => [])
          .push({
            id,
            owner,
            vni,
            isAttached,
            endpoints,
            names,
            ...(isRounded === true && { isRounded }),
          });
    return this.#others.present().flatMap((name) => {
      const key = this.#others.keyOf(name);
      const capabilities = this.#others.capabilitiesOf(name) ?? this.capabilitiesOf(name);
      const version = this.#others.versionOf(name) ?? this.versionOf(name);
      return key === undefined ? [] : { name, key, capabilities, version, uses: byHost.get(name) ?? [] };
    });
  }

  #save(): void {
    this.#isSaved = true;
    this.#file.write({ sinceMs: this.#sinceMs, hosts: [...this.#hosts.values()] });
  }
}

function withName(host: StoredHost, name: string): StoredHost {
  return name === host.name
    ? host
    : { ...host, name, uses: host.uses.map((use) => ({ ...use, owner: name })) };
}

/** Ignores the names and numbers of containers, whose changes are not worth a write. */
function isAlike({ key, capabilities, version, uses }: StoredHost, other: StoredHost | undefined): boolean {
  if (key !== other?.key || capabilities !== other.capabilities || version !== other.version) return false;
  if (uses.length !== other.uses.length) return false;
  return uses.every(({ id, isAttached, endpoints, isRounded }, index) => {
    const use = other.uses[index]!;
    if (id !== use.id || isAttached !== use.isAttached || isRounded !== use.isRounded) return false;
    return endpoints > 0 === use.endpoints > 0;
  });
}
