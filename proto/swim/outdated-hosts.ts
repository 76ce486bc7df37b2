/**
 * Hosts whose version of overlayd is too old for this one. Such a host knows nothing of the rule, so the
 * newer host does all of the refusing:
 *
 * 1. It answers the host's push/pull with an error that names the upgrade. Every release prints that text.
 * 2. It ignores the host's `alive` messages and entries, which other members pass on.
 * 3. It does not answer the host's pings, and pings no member on its behalf.
 * 4. It does not dial the host, which would learn from a push/pull that this host is alive.
 *
 * The doctor of an old release shows the error only on a host without live peers, which needs rules 3 and 4.
 * The refusal ends with the first `alive` message that has a newer version. It also ends if the host is not
 * seen for a while, so that an upgraded seed which calls nobody is dialled again.
 */
import { bytesToIp } from '../address.ts';
import type { Address } from '../env.ts';
import { setNewest } from '../maps.ts';
import type { Message, PushPullNode } from '../memberlist/messages.ts';
import { isOlderRelease } from '../versions.ts';
import type { OutdatedHost } from './interface.ts';
import type { Members } from './member-table.ts';
import { decodeMeta, isOverlaydMeta } from './meta.ts';
import type { SwimSettings } from './options.ts';
import { isSameAddress, isUp } from './peer.ts';

/** A refused host calls or pings at least every 30 s, unless it has many other members to probe. */
const REMEMBERED_MS = 90_000;
const HOSTS_MAX = 1_024;
/** The last release without a version in its Meta. */
const LAST_UNNUMBERED = '0.2.0';
const NO_BYTES = new Uint8Array(0);

/** Whether this is a text of `textFor`. Older hosts recognise a refusal by these words, so they must stay. */
export const isVersionRefusal = (text: string): boolean => / works only with \S+ or newer/.test(text);

interface Seen {
  readonly host: OutdatedHost;
  readonly atMs: number;
}

export class OutdatedHosts {
  readonly #settings: Pick<SwimSettings, 'name' | 'oldestVersion'>;
  readonly #table: Pick<Members, 'atExactly'>;
  /** By name, least recently seen first. */
  readonly #seen = new Map<string, Seen>();

  constructor(settings: Pick<SwimSettings, 'name' | 'oldestVersion'>, table: Pick<Members, 'atExactly'>) {
    this.#settings = settings;
    this.#table = table;
  }

  /** The version in this Meta, if it is too old. Members that do not run overlayd have none. */
  versionIn(meta: Uint8Array | null): string | undefined {
    const { oldestVersion } = this.#settings;
    if (oldestVersion === undefined || meta === null) return undefined;
    const decoded = decodeMeta(meta);
    if (decoded === undefined) return undefined;
    const version = decoded.version ?? `${LAST_UNNUMBERED} or earlier`;
    return isOlderRelease(version, oldestVersion) ? version : undefined;
  }

  /**
   * The sender of a push/pull, if it is too old. overlayd lists itself first. memberlist does not, so the
   * first entry counts only if the list cannot have come from a member without overlayd.
   */
  senderOf(from: Address, nodes: readonly PushPullNode[]): OutdatedHost | undefined {
    const [first] = nodes;
    const version = first && this.versionIn(first.meta);
    if (first === undefined || version === undefined) return undefined;
    const ip = ipOf(first);
    if (ip === undefined) return undefined;
    const foreign = nodes.filter(({ meta }) => !isOverlaydMeta(meta ?? NO_BYTES));
    if (foreign.some((node) => ip !== from.ip || ipOf(node) === from.ip)) return undefined;
    return { name: first.name, addr: { ip, port: first.port }, version };
  }

  /** The answer to a push/pull of this host. */
  textFor({ name, version }: OutdatedHost): string {
    const { name: self, oldestVersion } = this.#settings;
    return `${name} runs overlayd ${version}, but ${self} works only with ${oldestVersion} or newer. Upgrade overlayd on ${name}`;
  }

  /** Records that the host is running. True if this is news. */
  note(now: number, host: OutdatedHost): boolean {
    this.#expire(now);
    const isNew = this.#seen.get(host.name)?.host.version !== host.version;
    setNewest(this.#seen, host.name, { host, atMs: now }, HOSTS_MAX);
    return isNew;
  }

  forget(name: string): void {
    this.#seen.delete(name);
  }

  list(now: number): ReadonlyMap<string, OutdatedHost> {
    this.#expire(now);
    return new Map(Array.from(this.#seen, ([name, { host }]) => [name, host]));
  }

  /** The refused host with this address, unless a live member has taken the address over. */
  at(now: number, addr: Address): OutdatedHost | undefined {
    this.#expire(now);
    if (this.#seen.size === 0 || isUp(this.#table.atExactly(addr))) return undefined;
    return this.#seen.values().find(({ host }) => isSameAddress(host.addr, addr))?.host;
  }

  /**
   * Whether to drop this message. A refused host gets no acks, and so reports false deaths. Its suspicions
   * are accepted, so that the suspect refutes before a member of the previous release passes on the death.
   */
  refuses(now: number, message: Message, from: Address): boolean {
    if (this.#seen.size === 0) return false;
    if (message.type === 'dead') return this.at(now, from) !== undefined;
    if (message.type !== 'ping' && message.type !== 'indirectPing') return false;
    this.#expire(now);
    const host = this.#seen.get(message.sourceNode)?.host;
    if (host !== undefined) this.note(now, host);
    return host !== undefined;
  }

  #expire(now: number): void {
    for (const [name, { atMs }] of this.#seen) {
      if (now - atMs < REMEMBERED_MS) return;
      this.#seen.delete(name);
    }
  }
}

const ipOf = ({ addr }: PushPullNode): string | undefined => bytesToIp(addr ?? NO_BYTES);
