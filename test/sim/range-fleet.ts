/**
 * A closed cluster around one pool. Each host has its own view of the members, which it merges with the views
 * of the hosts that it reaches. As in the state layer, a host takes records only from its members, and none
 * of an earlier run.
 */
import type { Role } from '../../proto/ipam/allocation.ts';
import { merge, total } from '../../proto/ipam/block.ts';
import { Members } from '../../proto/ipam/members.ts';
import { RangePool } from '../../proto/ipam/pool/range-pool.ts';
import { RangeCluster, RangeHost } from './range-cluster.ts';
import type { Held, RangeClusterOptions } from './range-cluster.ts';

/** What a host has on disk besides its range file. */
class Ledger {
  /** Names by key. */
  readonly admitted = new Map<string, string>();
  readonly revoked = new Set<string>();
  readonly epochs = new Map<string, number>();
  keys = new Map<string, string>();
  issuerKey = '';
  /** Undefined for a host that uses leases. */
  role: Role | undefined;
}

export class RangeFleet extends RangeCluster {
  /** The code of the hosts that use leases. */
  olderPoolClass = RangePool;
  readonly #ledgers = new Map<RangeHost, Ledger>();
  readonly #removed = new Set<string>();
  /** The hosts that have lost a disk with a lease, and have not been taken over since. */
  readonly #hasLostLease = new Set<RangeHost>();

  constructor(seed: number, options: Omit<RangeClusterOptions, 'leaseMs'> & { leaseMs?: number }) {
    super(seed, 0, { leaseMs: 86_400_000, ...options });
    this.delayMs = 5;
  }

  /** The hosts that no host has removed. */
  get members(): RangeHost[] {
    return this.hosts.filter(({ key }) => !this.#removed.has(key));
  }

  roleOf(host: RangeHost): Role | undefined {
    return this.#ledger(host).role;
  }

  /** Takes effect at the next start. */
  setRole(host: RangeHost, role: Role | undefined): void {
    this.#ledger(host).role = role;
  }

  #ledger(host: RangeHost): Ledger {
    return this.#ledgers.get(host)!;
  }

  /** Starts a new host. One without an issuer founds the cluster and creates the pool. */
  admit(name: string, role: Role | undefined, issuer?: RangeHost): RangeHost {
    const host = new RangeHost(name, 1);
    host.key = this.rng.u32().toString(16).padStart(8, '0');
    this.note(`admit ${name} ${role} by ${issuer?.name}`);
    this.hosts.push(host);
    this.#ledgers.set(host, Object.assign(new Ledger(), { role, issuerKey: issuer?.key ?? '' }));
    this.#ledger(issuer ?? host).admitted.set(host.key, name);
    this.#update(issuer ?? host);
    if (issuer !== undefined) this.#copyView(issuer, host);
    this.start(host);
    if (issuer === undefined) host.pool!.create(this.clock(host));
    this.pump(host);
    return host;
  }

  /** The host keeps running until `discard`. */
  remove(host: RangeHost, by: RangeHost): void {
    this.note(`remove ${host.name} by ${by.name}`);
    this.#removed.add(host.key);
    const { admitted, revoked } = this.#ledger(by);
    revoked.add(host.key);
    // The remover admits again the hosts that a removed one has admitted. Those that it does not know drop
    // out.
    for (const [{ key }, { issuerKey }] of this.#ledgers)
      if (!admitted.has(key) && this.#removed.has(issuerKey))
        for (const keys of [this.#removed, revoked]) keys.add(key);
    this.#update(by);
  }

  /** Reverts a removal on all hosts at once. */
  restore(host: RangeHost): void {
    this.#removed.delete(host.key);
    for (const [each, { revoked }] of this.#ledgers) if (revoked.delete(host.key)) this.#update(each);
  }

  discard(host: RangeHost): void {
    this.crash(host, true);
    this.hosts.splice(this.hosts.indexOf(host), 1);
    this.#ledgers.delete(host);
    // A checkpoint drops the removals that all hosts know.
    const ledgers = [...this.#ledgers.values()];
    for (const key of this.#removed) {
      if (!ledgers.every(({ revoked }) => revoked.has(key)) || this.hosts.some((each) => each.key === key))
        continue;
      this.#removed.delete(key);
      for (const { admitted, revoked, epochs } of ledgers)
        for (const each of [admitted, revoked, epochs]) each.delete(key);
    }
  }

  /** A SYNC, which needs the receiver's consent. */
  syncMembers(from: RangeHost, to: RangeHost): void {
    if (from.pool === undefined || to.pool === undefined || !this.reach(from.name, to.name)) return;
    if (!this.#ledger(to).revoked.has(from.key) && !this.#ledger(from).revoked.has(to.key))
      this.#copyView(from, to);
  }

  /** All hosts learn the true members, also of decisions that only a discarded host knew. */
  agree(): void {
    for (const [host, { admitted, revoked }] of this.#ledgers) {
      for (const { key, name } of this.hosts) admitted.set(key, name);
      for (const key of this.#removed) revoked.add(key);
      this.#update(host);
    }
  }

  /** All hosts that reach each other exchange their members and records. */
  settle(ms = 500): void {
    const running = this.hosts.filter(({ pool }) => pool !== undefined);
    const hubOf = (host: RangeHost): RangeHost | undefined =>
      this.members.find((each) => each.pool !== undefined && this.reach(each.name, host.name));
    const pairs = running.flatMap((host) =>
      hubOf(host) === undefined ? [] : [[host, hubOf(host)!] as const],
    );
    for (const [host, hub] of pairs) this.syncMembers(host, hub);
    for (const [host, hub] of pairs) this.syncMembers(hub, host);
    for (const host of running) this.reportAlive(host);
    for (const [host, hub] of pairs) this.sync(host, hub);
    this.run(ms / 2);
    for (const [host, hub] of pairs) this.sync(hub, host);
    this.run(ms / 2);
  }

  #copyView(from: RangeHost, to: RangeHost): void {
    const [theirs, ours] = [this.#ledger(from), this.#ledger(to)];
    const before = ours.admitted.size + ours.revoked.size;
    for (const [key, name] of theirs.admitted) ours.admitted.set(key, name);
    for (const key of theirs.revoked) ours.revoked.add(key);
    if (ours.admitted.size + ours.revoked.size > before) this.#update(to);
  }

  #update(host: RangeHost): void {
    const ledger = this.#ledger(host);
    ledger.keys = new Map(
      [...ledger.admitted].flatMap(([key, name]) => (ledger.revoked.has(key) ? [] : [[name, key]])),
    );
    for (const [id, { owner, key }] of host.store) if (ledger.keys.get(owner) !== key) host.store.delete(id);
    if (host.pool === undefined) return;
    this.prepare(host);
    this.pump(host);
  }

  protected override prepare(host: RangeHost): void {
    const { keys, role } = this.#ledger(host);
    if (role !== undefined) host.pool!.setMembers(new Members(keys, role));
  }

  protected override poolClassOf(host: RangeHost): typeof RangePool {
    return this.roleOf(host) === undefined ? this.olderPoolClass : RangePool;
  }

  protected override accepts(host: RangeHost, { owner, key, epoch }: Held): boolean {
    const { keys, epochs } = this.#ledger(host);
    if (keys.get(owner) !== key || epoch < (epochs.get(key) ?? 0)) return false;
    epochs.set(key, epoch);
    return true;
  }

  override crash(host: RangeHost, keepsDisk: boolean, keepsContainers = keepsDisk): void {
    const saved = host.disk?.saved;
    super.crash(host, keepsDisk, keepsContainers);
    if (saved?.lineage !== undefined && saved.isLeaseless !== true && host.disk === undefined)
      this.#hasLostLease.add(host);
  }

  /** Only containers that got their addresses under a lease can lose them while their host is a member. */
  protected override tookOver(name: string): void {
    const host = this.hosts.find((each) => each.name === name);
    if (host === undefined) return;
    if (this.#hasLostLease.delete(host) || host.disk?.saved.isLeaseless !== true) host.inUse.clear();
  }

  protected override mustDiffer(a: RangeHost, b: RangeHost): boolean {
    return !this.#removed.has(a.key) && !this.#removed.has(b.key) && super.mustDiffer(a, b);
  }

  /** Without leases, the disks of the members never overlap, whether their hosts run or not. */
  checkDisks(): void {
    const blocks = this.members.flatMap(({ disk }) => disk?.saved.allocation.own ?? []);
    if (total(blocks) !== total(merge(blocks)))
      throw new Error(`two disks own an address\n${this.describe()}`);
  }

  /** The number of addresses that no member owns. */
  get unowned(): bigint {
    const blocks = this.members.flatMap(({ disk }) => disk?.saved.allocation.own ?? []);
    return total([this.options.subnet]) - total(merge(blocks));
  }

  /** Starts containers, each of which may wait for ten seconds, as in the daemon. */
  startContainers(host: RangeHost, count: number): boolean {
    for (let started = 0, sinceMs = this.now; started < count;) {
      if (this.take(host)) [started, sinceMs] = [started + 1, this.now];
      else if (this.now - sinceMs > 10_000) return false;
      else this.run(50);
    }
    return true;
  }
}
