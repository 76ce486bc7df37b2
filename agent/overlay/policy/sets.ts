/**
 * Keeps the members of the sets that local rules name, and gives them to the data path. A set that no rule
 * names is not computed.
 *
 * Changes only mark sets, and `flush` computes the marked ones. The data path takes a set as a whole, so a
 * flush that took long delays the next one, and many changes of a large set share it.
 */
import { isDeepStrictEqual } from 'node:util';
import { classMembers, subnetMembers, thisHostMembers } from '../../../proto/policy/classes.ts';
import { builtInSetOf } from '../../../proto/policy/compile.ts';
import type { BuiltInSet, PolicyNetwork } from '../../../proto/policy/compile.ts';
import { THIS_HOST } from '../../../proto/policy/declared.ts';
import type { Holder, NameIndex } from '../../../proto/policy/name-index.ts';
import { podKey } from '../../../proto/policy/names-record.ts';
import type { SetMember } from '../../../proto/policy/rows.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { CoalescedTask } from '../../platform/base/serial-queue.ts';
import type { Policy } from '../../datapath/dataplane/policy.ts';
import { optionOf } from '../networks/options.ts';
import type { Hosts } from './hosts.ts';
import type { SetDefinition } from './interface.ts';
import type { PolicyNetworks } from './networks.ts';

export interface SetsOptions {
  readonly index: Pick<NameIndex, 'holders'>;
  readonly networks: Pick<PolicyNetworks, 'find' | 'withMode'>;
  readonly hosts: Pick<Hosts, 'addresses' | 'ownAddresses' | 'lans' | 'ownerOf' | 'originOf'>;
  /** The gateway addresses of a network that no container has. */
  readonly hostGateways: (network: PolicyNetwork) => string[];
  readonly linkAddresses: readonly string[];
  readonly definitions: ReadonlyMap<string, SetDefinition>;
  /** The addresses that a `dns:` rule with this pattern allows the endpoint with this ID. */
  readonly lookedUp: (endpoint: string, pattern: string) => readonly string[];
  readonly dataplane: Pick<Policy, 'setMembers' | 'addMembers'>;
  readonly onChange: () => void;
}

/** The names that a set follows: keys of the name index, on one network. */
interface Named {
  readonly vni: number;
  readonly keys: ReadonlySet<string>;
}

interface UsedSet {
  users: number;
  members: readonly SetMember[];
  /** Undefined for a class. */
  named: Named | undefined;
}

/** Flushing takes at most about a fifth of the main thread's time. */
const PAUSE_PER_WORK = 4;
const PAUSE_MIN_MS = 10;
const PAUSE_MAX_MS = 250;

export class Sets {
  readonly #options: SetsOptions;
  readonly #used = new Map<string, UsedSet>();
  readonly #stale = new Set<string>();
  /** The keys of the name index that have changed since the last flush, by VNI. */
  readonly #changedNames = new Map<number, Set<string>>();
  readonly #task = new CoalescedTask(() => this.flush());
  #pauseEndsMs = 0;

  constructor(options: SetsOptions) {
    this.#options = options;
  }

  /** Gives each set to the data path before it returns, if it has no other user. */
  acquire(keys: readonly string[]): void {
    for (const key of keys) {
      const set = this.#used.get(key) ?? { users: 0, members: [], named: undefined };
      this.#used.set(key, set);
      if (set.users++ === 0) this.#refresh(key, set);
    }
  }

  release(keys: readonly string[]): void {
    for (const key of keys) {
      if (--this.#used.get(key)!.users > 0) continue;
      this.#used.delete(key);
      this.#options.dataplane.setMembers(key, []);
    }
  }

  /** Adds addresses to the set of a `dns:` rule at once, without computing the whole set. */
  add(key: string, addresses: readonly string[]): void {
    const set = this.#used.get(key);
    if (set === undefined || addresses.length === 0) return;
    set.members = set.members.concat(addresses.map((prefix) => ({ prefix })));
    this.#options.dataplane.addMembers(key, addresses);
  }

  /** Computes these sets at once, and no others. */
  renew(keys: readonly string[]): void {
    for (const key of keys) if (this.#used.has(key)) this.#refresh(key, this.#used.get(key)!);
  }

  members(key: string): readonly SetMember[] {
    return this.#used.get(key)?.members ?? [];
  }

  /** The number of containers in the sets, or undefined if none of them follows names. */
  containers(keys: readonly string[]): number | undefined {
    const named = keys.flatMap((key) => this.#used.get(key)?.named ?? []);
    const holders = named.flatMap((each) => this.#holders(each));
    return named.length === 0
      ? undefined
      : new Set(holders.map(([, { host, mac }]) => `${host} ${mac}`)).size;
  }

  markName(vni: number, key: string): void {
    if (this.#used.size === 0) return;
    this.#changedNames.set(vni, (this.#changedNames.get(vni) ?? new Set<string>()).add(key));
    this.#schedule();
  }

  /** Marks the classes, or the sets that follow names, or both. */
  markAll(which: 'classes' | 'names' | 'all'): void {
    for (const [key, { named }] of this.#used)
      if (which === 'all' || (which === 'names') === (named !== undefined)) this.mark(key);
  }

  mark(key: string): void {
    if (!this.#used.has(key)) return;
    this.#stale.add(key);
    this.#schedule();
  }

  flush(): void {
    if (this.#stale.size + this.#changedNames.size === 0) return;
    const beganMs = monotonicMs();
    let isChanged = false;
    for (const [key, set] of this.#used)
      if (this.#stale.has(key) || this.#hasChangedName(set)) isChanged = this.#refresh(key, set) || isChanged;
    this.#stale.clear();
    this.#changedNames.clear();
    if (isChanged) this.#options.onChange();
    const now = monotonicMs();
    this.#pauseEndsMs = now + Math.min((now - beganMs) * PAUSE_PER_WORK, PAUSE_MAX_MS);
  }

  close(): Promise<void> {
    return this.#task.close();
  }

  #schedule(): void {
    const pauseMs = this.#pauseEndsMs - monotonicMs();
    this.#task.schedule(pauseMs < PAUSE_MIN_MS ? 0 : pauseMs);
  }

  #hasChangedName({ named }: UsedSet): boolean {
    const changed = named && this.#changedNames.get(named.vni);
    if (named === undefined || changed === undefined) return false;
    const [fewer, more] = changed.size < named.keys.size ? [changed, named.keys] : [named.keys, changed];
    return [...fewer].some((key) => more.has(key));
  }

  /** Returns true if the members have changed. */
  #refresh(key: string, set: UsedSet): boolean {
    const { named, fixed } = this.#sourcesOf(key);
    const members = [...fixed];
    for (const [prefix, { host }] of named === undefined ? [] : this.#holders(named)) {
      const owner = this.#options.hosts.ownerOf(host);
      if (owner !== undefined) members.push({ prefix, owner });
    }
    set.named = named;
    if (isDeepStrictEqual(members, set.members)) return false;
    set.members = members;
    this.#options.dataplane.setMembers(key, members);
    return true;
  }

  #holders({ vni, keys }: Named): [string, Holder][] {
    return [...keys].flatMap((key) => [...this.#options.index.holders(vni, key)]);
  }

  #sourcesOf(key: string): { readonly named?: Named | undefined; readonly fixed: readonly SetMember[] } {
    const { networks, hosts, linkAddresses, definitions } = this.#options;
    if (key === THIS_HOST)
      return {
        fixed: [
          ...thisHostMembers(hosts.ownAddresses, linkAddresses, networks.withMode()).map((member) => ({
            ...member,
            owner: 'host-link' as const,
          })),
          ...this.#gatewaySources(),
        ],
      };
    const builtIn = builtInSetOf(key);
    if (builtIn !== undefined) return this.#builtIn(builtIn);
    const { network = '', pods, members: fixed = [] } = definitions.get(key) ?? {};
    const vni = networks.find(network)?.network.vni;
    return { fixed, named: pods && vni !== undefined ? { vni, keys: new Set(pods.map(podKey)) } : undefined };
  }

  /** With `host-source=gateway`, this host connects to published ports from the gateway address. */
  #gatewaySources(): SetMember[] {
    const { networks, hostGateways } = this.#options;
    return networks
      .withMode()
      .filter(({ id }) => optionOf(networks.find(id)?.definition ?? {}, 'hostSource') === 'gateway')
      .flatMap(hostGateways)
      .map((prefix) => ({ prefix }));
  }

  #builtIn(set: BuiltInSet): { readonly named?: Named; readonly fixed: readonly SetMember[] } {
    const { networks, hosts, hostGateways, linkAddresses } = this.#options;
    const placed = networks.find(set.network);
    if (placed === undefined) return { fixed: [] };
    const { network, reached } = placed;
    if (set.kind === 'name') return { named: { vni: network.vni, keys: new Set([set.name]) }, fixed: [] };
    if (set.kind === 'dns')
      return { fixed: this.#options.lookedUp(set.endpoint, set.name).map((prefix) => ({ prefix })) };
    if (set.kind === 'any') return { fixed: subnetMembers(network, hostGateways(network)) };
    const facts = {
      reached,
      gateways: reached.flatMap(hostGateways),
      hosts: [...hosts.addresses.keys(), ...linkAddresses],
      lans: hosts.lans,
    };
    const members = classMembers(set.kind, facts);
    if (set.kind !== 'host') return { fixed: members };

    // All hosts send from these addresses.
    const common = new Set([...facts.gateways, ...linkAddresses]);
    return {
      fixed: members.map(({ prefix }) => {
        const owner = common.has(prefix) ? undefined : hosts.originOf(prefix);
        return { prefix, ...(owner !== undefined && { owner }) };
      }),
    };
  }
}
