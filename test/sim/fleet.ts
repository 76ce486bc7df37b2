/** Hosts around one pool that join and are removed. Each host has its own view of the members. */
import { merge, total } from '../../proto/ipam/block.ts';
import { RangeCluster } from './range-cluster.ts';
import type { RangeClusterOptions, RangeHost } from './range-cluster.ts';

export abstract class Fleet extends RangeCluster {
  /** The keys that some host has removed. */
  protected readonly removed = new Set<string>();

  constructor(seed: number, options: RangeClusterOptions) {
    super(seed, 0, options);
    this.delayMs = 5;
  }

  /** One host tells another what it knows about the members, if both are up and accept each other. */
  abstract syncMembers(from: RangeHost, to: RangeHost): void;

  /** All hosts learn the true members, also of decisions that only a discarded host knew. */
  abstract agree(): void;

  /** The hosts that no host has removed. */
  get members(): RangeHost[] {
    return this.hosts.filter(({ key }) => !this.removed.has(key));
  }

  discard(host: RangeHost): void {
    this.crash(host, true);
    this.hosts.splice(this.hosts.indexOf(host), 1);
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

  /** Containers keep their addresses for as long as their host is a member. */
  protected override tookOver(_name: string): void {}

  protected override mustDiffer(a: RangeHost, b: RangeHost): boolean {
    return !this.removed.has(a.key) && !this.removed.has(b.key) && super.mustDiffer(a, b);
  }

  /** The disks of the members never overlap, whether their hosts run or not. */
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
