/**
 * Remembers which hosts are down, and since when. The membership protocol forgets a dead host after 30 s and
 * at every restart. Here it stays listed until it returns, leaves the cluster, or is revoked.
 *
 * Only hosts with a known identity key are listed, so `overlayd peers rm` can remove each of them. Hosts that
 * left are remembered too: a host that missed a departure would otherwise list it as down forever, so it asks
 * the others.
 */
import { WireError } from '../../../proto/bytes.ts';
import type { Rng } from '../../../proto/env.ts';
import { below, shuffle } from '../../../proto/rng.ts';
import type { Identities } from '../../../proto/state/trust/identities.ts';
import {
  decodeDepartures,
  encodeDepartures,
  isDepartureMessage,
} from '../../../proto/state/wire/departures.ts';
import type { DepartureMessage } from '../../../proto/state/wire/departures.ts';
import type { Member, SwimNode } from '../../../proto/swim/interface.ts';
import { decodeMeta, shownAddress } from '../../../proto/swim/meta.ts';
import { monotonicMs, wallMs } from '../../platform/base/clock.ts';
import { systemRng } from '../../platform/base/entropy.ts';
import type { Log } from '../../platform/base/log.ts';
import { watchBatched } from '../../platform/base/signal.ts';
import type { Unwatch, Watchable } from '../../platform/base/signal.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import type { Gossip } from '../gossip/gossip.ts';
import { otherMembers } from '../gossip/members.ts';
import { ROSTER_FILE } from '../../platform/store/roster-file.ts';
import type { RosterFile } from '../../platform/store/roster-file.ts';
import { StateFile } from '../../platform/store/state-file.ts';
import type { RosterEntry } from '../../platform/store/roster-file.ts';

/**
 * Time after the start in which the hosts of the previous run can be found again, before they count as down.
 */
const REJOIN_MS = 10_000;
const QUERY_EVERY_MS = 10_000;
/** The most entries in each of the states `down` and `left`. The oldest entries are dropped first. */
const KEPT_MAX = 4_096;
const STATES = { alive: 'up', suspect: 'up', dead: 'down', left: 'left' } as const;

export interface DownHost {
  readonly name: string;
  readonly addr: string;
  /** ISO 8601. For a host that failed while this daemon was stopped, it is the start of this daemon. */
  readonly since: string;
}

/** What an operator can do about a host that is down. */
export function downHostFix(name: string): string {
  return `Start ${name} and its overlayd service. If the host is permanently gone, remove it with "overlayd peers rm ${name}".`;
}

export interface DownHostsOptions {
  readonly swim: Pick<SwimNode, 'self' | 'members' | 'version'>;
  readonly identities: Pick<Identities, 'usableKeyOf' | 'nameOf' | 'version' | 'rulesVersion'>;
  readonly gossip: Pick<Gossip, 'send' | 'onMessages'>;
  /** The signals for changes of the members and their identities. */
  readonly changes: readonly Watchable<unknown>[];
  readonly file: Pick<RosterFile, 'read' | 'write'>;
  readonly clock: { monotonicMs(): number; wallMs(): number };
  readonly rng: Rng;
}

export function openDownHosts(
  stateDir: string,
  { identities }: Pick<DownHostsOptions, 'identities'>,
  gossip: Gossip,
  log: Log,
): DownHosts {
  const file = new StateFile(stateDir, ROSTER_FILE, log);
  return new DownHosts({
    swim: gossip.swim,
    identities,
    gossip,
    changes: [gossip.changed.members, gossip.changed.identities],
    file,
    clock: { monotonicMs, wallMs },
    rng: systemRng(),
  });
}

export class DownHosts implements Feature {
  readonly #options: DownHostsOptions;
  /** By name, in the order of the last change. */
  readonly #hosts: Map<string, RosterEntry>;
  readonly #startedMs: number;
  readonly #unwatch: Unwatch;
  #hasRejoined = false;
  /** The inputs of the last update, to skip the next one if nothing has changed. */
  #inputs = '';
  #down: readonly RosterEntry[] = [];
  #isSaved = true;
  #queriedMs = -Infinity;

  constructor(options: DownHostsOptions) {
    this.#options = options;
    this.#hosts = new Map(options.file.read().map((entry) => [entry.name, entry]));
    this.#startedMs = options.clock.monotonicMs();
    options.gossip.onMessages({
      isTheirs: isDepartureMessage,
      handle: (from, bytes) => this.#handle(from, bytes),
    });
    this.#unwatch = watchBatched(options.changes, () => this.sync(), {
      seconds: 2,
      isPending: () => !this.#hasRejoined || !this.#isSaved || this.#down.length > 0,
    });
  }

  list(): DownHost[] {
    this.#update();
    return this.#down.map(({ name, ip, sinceMs }) => ({
      name,
      addr: ip,
      since: new Date(sinceMs).toISOString().replace(/\.\d+Z$/, 'Z'),
    }));
  }

  /** All hosts that have not left, including those of the previous run that may still be found again. */
  remembered(): RosterEntry[] {
    this.#update();
    return [...this.#hosts.values()].filter(({ state }) => state !== 'left');
  }

  hasLeft(name: string): boolean {
    this.#update();
    return this.#hosts.get(name)?.state === 'left';
  }

  /** Saves the list, and asks another host whether the hosts that are down have left. */
  sync(): void {
    this.#save();
    this.#queryDepartures();
  }

  /** Must run before the daemon announces its stop, which looks like `overlayd leave` here. */
  close(): void {
    this.#unwatch();
    this.#save();
  }

  #save(): void {
    this.#update();
    if (!this.#isSaved) this.#options.file.write([...this.#hosts.values()]);
    this.#isSaved = true;
  }

  #update(): void {
    const { swim, identities, clock } = this.#options;
    const hasRejoined = clock.monotonicMs() - this.#startedMs >= REJOIN_MS;
    this.#hasRejoined = hasRejoined;
    const hasLeft = swim.self.state === 'left';
    const inputs = [swim.version, identities.version, identities.rulesVersion, hasRejoined, hasLeft].join();
    if (inputs === this.#inputs) return;
    this.#inputs = inputs;
    if (hasLeft) {
      // This host may join another cluster next.
      for (const name of this.#hosts.keys()) this.#delete(name);
    } else {
      const members = otherMembers(swim);
      for (const member of members) this.#noteMember(member);
      if (hasRejoined) this.#noteMissing(new Set(members.map(({ name }) => name)));
      this.#dropRemoved();
    }
    this.#down = this.#newest('down');
    this.#newest('left');
  }

  #noteMember(member: Member): void {
    const { name, meta, state: memberState, stateChangeMs } = member;
    const ip = shownAddress(member);
    const epoch = decodeMeta(meta)?.epoch?.toString();
    if (epoch === undefined || this.#options.identities.usableKeyOf(name) === undefined) return;
    const state = STATES[memberState];
    const known = this.#hosts.get(name);
    const isSameRun = known?.epoch === epoch && known.ip === ip;
    // Another host has reported that the dead member left.
    if (isSameRun && known.state === 'left' && state === 'down') return;
    if (isSameRun && known.state === state) return;
    this.#set({ name, ip, epoch, state, sinceMs: this.#wallAt(stateChangeMs) });
  }

  /** Hosts of the previous run that have not been found again are down. */
  #noteMissing(members: ReadonlySet<string>): void {
    const missing = [...this.#hosts.values()].filter(
      ({ name, state }) => state === 'up' && !members.has(name),
    );
    for (const entry of missing)
      this.#set({ ...entry, state: 'down', sinceMs: this.#wallAt(this.#startedMs) });
  }

  /** Drops revoked hosts, and the former names of renamed hosts. */
  #dropRemoved(): void {
    const { swim, identities } = this.#options;
    const running = swim.members().filter(({ state }) => STATES[state] === 'up');
    const names = new Set(running.map(({ name }) => name));
    const keys = new Set(running.map(({ name }) => identities.usableKeyOf(name)));
    const hasOtherName = (name: string, key: string): boolean => {
      const latest = identities.nameOf(key) ?? name;
      return keys.has(key) || (latest !== name && this.#hosts.has(latest));
    };
    const self = swim.self.name;
    for (const name of this.#hosts.keys()) {
      const key = identities.usableKeyOf(name);
      if (key === undefined || name === self || (!names.has(name) && hasOtherName(name, key)))
        this.#delete(name);
    }
  }

  /** Returns the entries in this state, and drops those beyond the limit. */
  #newest(state: RosterEntry['state']): RosterEntry[] {
    const entries = [...this.#hosts.values()].filter((entry) => entry.state === state);
    for (const { name } of entries.slice(0, -KEPT_MAX)) this.#delete(name);
    return entries.slice(-KEPT_MAX);
  }

  #queryDepartures(): void {
    const { swim, clock, rng } = this.#options;
    const now = clock.monotonicMs();
    if (this.#down.length === 0 || now - this.#queriedMs < QUERY_EVERY_MS) return;
    const alive = otherMembers(swim).filter(({ name, state }) => state === 'alive' && this.#hosts.has(name));
    if (alive.length === 0) return;
    this.#queriedMs = now;
    const runs = this.#down.map(({ name, epoch }) => ({ name, epoch: BigInt(epoch) }));
    // One message may not have room for all of them.
    shuffle(rng, runs);
    this.#send(alive[below(rng, alive.length)]!.name, { kind: 'query', runs });
  }

  #handle(from: string, bytes: Uint8Array): void {
    let message: DepartureMessage;
    try {
      message = decodeDepartures(bytes);
    } catch (error) {
      if (error instanceof WireError) return;
      throw error;
    }
    this.#update();
    if (message.kind === 'query') this.#answer(from, message);
    else this.#noteDepartures(message);
  }

  #answer(to: string, query: DepartureMessage): void {
    const runs = query.runs.filter(({ name, epoch }) => {
      const known = this.#hosts.get(name);
      return known?.state === 'left' && BigInt(known.epoch) >= epoch;
    });
    if (runs.length > 0) this.#send(to, { kind: 'reply', runs });
  }

  #noteDepartures({ runs }: DepartureMessage): void {
    for (const { name, epoch } of runs) {
      const known = this.#hosts.get(name);
      if (known?.state !== 'down' || BigInt(known.epoch) !== epoch) continue;
      this.#set({ ...known, state: 'left' });
      this.#inputs = '';
    }
  }

  #send(to: string, message: DepartureMessage): void {
    this.#options.gossip.send(to, encodeDepartures(message));
  }

  #set(entry: RosterEntry): void {
    this.#delete(entry.name);
    this.#hosts.set(entry.name, entry);
  }

  #delete(name: string): void {
    this.#hosts.delete(name);
    this.#isSaved = false;
  }

  #wallAt(atMs: number): number {
    const { clock } = this.#options;
    return Math.max(0, Math.round(clock.wallMs() - (clock.monotonicMs() - atMs)));
  }
}
