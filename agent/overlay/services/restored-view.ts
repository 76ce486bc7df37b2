/**
 * The endpoints that names, services and mesh ports are computed from: the replicated records, plus the
 * endpoints of other hosts that were restored from disk. A restored endpoint is used until the records of its
 * host have arrived again.
 *
 * Without the restored endpoints, a daemon that has just started would answer NXDOMAIN for running containers
 * and refuse connections to their services. If another host is restarting at the same time, that would last
 * until it is back. Restored endpoints never become forwarding rows, so no packet is sent on their account.
 */
import { DEAD_HOLD_MS } from '../../../proto/state/replica/options.ts';
import type { ForwardingView } from '../../../proto/view/forwarding.ts';
import { namesOf } from '../../../proto/view/network-table.ts';
import type { Winner } from '../../../proto/view/network-table.ts';
import type { StoredNetwork } from './names-file.ts';

export interface RestoredViewOptions {
  readonly self: string;
  readonly view: Pick<ForwardingView, 'winners' | 'named' | 'ipOwner' | 'endpointWith'>;
  readonly restored: readonly StoredNetwork[];
  /** Whether the records that a host has in a network have arrived. */
  readonly hasRecordsOf: (vni: number, owner: string) => boolean;
  readonly isAlive: (host: string) => boolean;
}

/** The restored endpoints of one host in one network. */
interface Group {
  readonly vni: number;
  readonly owner: string;
  endpoints: readonly Winner[];
  /** The host's records had arrived at the last update. The view gets one interval to process them. */
  hasArrived: boolean;
}

/**
 * A host that membership has not reported by then counts as down, and its backends get no new connections.
 */
const FIND_HOSTS_MS = 5_000;

export class RestoredView {
  readonly #options: RestoredViewOptions;
  readonly #startedMs: number;
  #groups: readonly Group[];
  /** The restored endpoints by VNI and name. */
  #byName = new Map<string, Winner[]>();
  /** The number of restored endpoints that no record had replaced at the last update. */
  #currentCount: number;

  constructor(now: number, options: RestoredViewOptions) {
    this.#options = options;
    this.#startedMs = now;
    this.#groups = options.restored.flatMap(({ vni, endpoints }) => {
      const byOwner = new Map<string, Winner[]>();
      for (const endpoint of endpoints) byOwner.getOrInsertComputed(endpoint.owner, () => []).push(endpoint);
      byOwner.delete(options.self);
      return Array.from(byOwner, ([owner, own]) => ({ vni, owner, endpoints: own, hasArrived: false }));
    });
    this.#index();
    this.#currentCount = this.#countCurrent();
  }

  *winners(vni: number): Iterable<Winner> {
    yield* this.#options.view.winners(vni);
    for (const group of this.#groups) if (group.vni === vni) yield* this.#current(vni, group.endpoints);
  }

  named(vni: number, name: string): readonly Winner[] {
    const live = this.#options.view.named(vni, name);
    const restored = this.#byName.get(`${vni} ${name}`);
    return restored === undefined ? live : [...live, ...this.#current(vni, restored)];
  }

  endpointWith(vni: number, ip: string): Winner | undefined {
    const live = this.#options.view.endpointWith(vni, ip);
    if (live !== undefined) return live;
    const all = this.#groups.flatMap((group) => (group.vni === vni ? group.endpoints : []));
    return this.#current(
      vni,
      all.filter(({ ips }) => ips.some((each) => each.ip === ip)),
    )[0];
  }

  /** Whether the records of a host that had endpoints before the restart are still missing. */
  get isAwaitingRecords(): boolean {
    return this.#groups.some(({ vni, owner }) => !this.#options.hasRecordsOf(vni, owner));
  }

  /** Call about once a second. Returns true if the endpoints have changed. */
  update(now: number): boolean {
    const { hasRecordsOf, isAlive } = this.#options;
    const ageMs = now - this.#startedMs;
    const kept = ageMs >= DEAD_HOLD_MS ? [] : this.#groups.filter(({ hasArrived }) => !hasArrived);
    let hasChanged = kept.length < this.#groups.length;
    for (const group of kept) {
      group.hasArrived = hasRecordsOf(group.vni, group.owner);
      if (ageMs < FIND_HOSTS_MS || isAlive(group.owner) || group.endpoints.every(({ held }) => held))
        continue;
      group.endpoints = group.endpoints.map((endpoint) => ({ ...endpoint, held: true }));
      hasChanged = true;
    }
    this.#groups = kept;
    if (hasChanged) this.#index();
    // A MAC without a name can replace a restored endpoint by taking its address, and nothing signals that.
    const before = this.#currentCount;
    this.#currentCount = this.#countCurrent();
    return hasChanged || this.#currentCount !== before;
  }

  #countCurrent(): number {
    return this.#groups.reduce((sum, { vni, endpoints }) => sum + this.#current(vni, endpoints).length, 0);
  }

  /** Omits a restored endpoint if a record has the same address, or the same name on the same host. */
  #current(vni: number, restored: readonly Winner[]): Winner[] {
    const { view } = this.#options;
    return restored.filter(
      ({ owner, name, ips }) =>
        !ips.some(({ ip }) => view.ipOwner(vni, ip) !== undefined) &&
        !view.named(vni, name.toLowerCase()).some((live) => live.owner === owner && live.name === name),
    );
  }

  #index(): void {
    this.#byName = new Map();
    for (const { vni, endpoints } of this.#groups) {
      for (const endpoint of endpoints) {
        for (const name of new Set(namesOf(endpoint)))
          this.#byName.getOrInsertComputed(`${vni} ${name}`, () => []).push(endpoint);
      }
    }
  }
}
