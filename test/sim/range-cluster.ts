/**
 * Hosts that share one pool of addresses, in virtual time, with as little around them as there can be:
 * records spread as the state layer spreads them (the newer version of a key replaces the older one, whoever
 * passes it on), messages as datagrams. Everything may be late, lost, doubled, out of order; a host that
 * starts may first hear what others said long ago, from a third one that was cut off since; hosts crash, also
 * between disk and network, with and without their disk; clocks run at different rates. After every step it
 * is checked that no address has two owners.
 */
import { decodeRangeMessage } from '../../proto/ipam/ask.ts';
import type { Block } from '../../proto/ipam/block.ts';
import { anyHolds, intersect } from '../../proto/ipam/block.ts';
import { isSameLineage } from '../../proto/ipam/allocation.ts';
import type { Role } from '../../proto/ipam/allocation.ts';
import { Members } from '../../proto/ipam/members.ts';
import type { PoolState } from '../../proto/ipam/state/pool-state.ts';
import type { SavedPool } from '../../proto/ipam/state/saved.ts';
import type { PoolView } from '../../proto/ipam/state/view.ts';
import { RangePool } from '../../proto/ipam/pool/range-pool.ts';
import { SeededRng, below } from '../../proto/rng.ts';
import { toHex } from '../../proto/bytes.ts';
import type { Family } from '../../proto/prefix.ts';
import { TimerHeap } from '../../proto/swim/timer-heap.ts';

export interface Held {
  readonly owner: string;
  readonly key: string;
  readonly table: 'allocation' | 'replica';
  readonly id: string;
  readonly epoch: number;
  readonly seq: number;
  readonly value: Uint8Array | undefined;
}

interface Delivery {
  readonly from: string;
  readonly to: string;
  readonly items: readonly Held[];
  readonly message: Uint8Array | undefined;
}

interface Disk {
  readonly saved: SavedPool;
  readonly used: readonly bigint[];
}

export interface RangeClusterOptions {
  readonly subnet: Block;
  /** The role of all hosts but the first, which is permanent. The default is permanent too. */
  readonly role?: Role;
  /** 4 when it is not said. */
  readonly family?: Family;
  /** Less than is allowed, so that records get full. */
  readonly recordMaxBytes?: number;
  readonly mayCreate?: boolean;
  /** The one host that may found the pool. */
  readonly soleCreator?: string;
}

/** With more hosts than that the invariant is checked now and then: it compares all pairs. */
const CHECKED_HOSTS = 8;

/** Old records of each host that somebody may still have. */
const OLD_MAX = 16;

export const POOL = new Uint8Array(17).fill(4);

/** The state behind a view, for tests that plant a situation. */
export const stateOf = (view: PoolView): PoolState => view as PoolState;

export class RangeHost {
  readonly name: string;
  readonly rate: number;
  /** The identity key. */
  key = '';
  pool: RangePool | undefined;
  disk: Disk | undefined;
  epoch = 0;
  seq = 0;
  store = new Map<string, Held>();
  /** What its containers have, whatever the daemon knows. */
  inUse = new Set<bigint>();
  /** The addresses that its pool has reported as duplicates. */
  readonly duplicates: bigint[] = [];
  /** The error of its wall clock. */
  wallOffsetMs = 0;
  /** What it said once, of moments at which something of it was under way before others. */
  readonly old: Held[] = [];

  constructor(name: string, rate: number) {
    this.name = name;
    this.rate = rate;
  }
}

export class RangeCluster {
  readonly hosts: RangeHost[];
  readonly rng: SeededRng;
  readonly options: RangeClusterOptions;
  readonly events = new Map<string, number>();
  now = 0;
  /** Set: what happens is written down. */
  log: string[] | undefined;
  loss = 0;
  delayMs = 50;
  /** A host is cut down between its disk and the network, one time in so many; 0: never. */
  crashIn = 0;
  /** A host handles all that arrives in one millisecond together, which makes long runs faster. */
  isBatched = false;
  /** Hosts that start hear old records first, one time in two. */
  isStale = false;
  /** Containers keep running when their host loses its ranges. */
  keepsContainers = false;
  #side = new Map<string, number>();
  readonly #last = new Map<string, string>();
  readonly #timers = new TimerHeap();

  constructor(seed: number, hosts: number, options: RangeClusterOptions) {
    this.rng = new SeededRng(seed);
    this.options = options;
    const rates = this.rng.fork('clocks');
    this.hosts = Array.from(
      { length: hosts },
      (_, i) => new RangeHost(`h${i + 1}`, 1 + (rates.float() - 0.5) / 100),
    );
  }

  host(name: string): RangeHost {
    return this.hosts.find((each) => each.name === name)!;
  }

  clock(host: RangeHost): number {
    return this.now * host.rate;
  }

  dice(bound: number): number {
    return below(this.rng, bound);
  }

  note(line: string): void {
    if (this.log !== undefined) this.log.push(`${this.now.toFixed(1)} ${line}`);
  }

  // What happens to hosts

  start(host: RangeHost): void {
    if (host.pool !== undefined) return;
    this.note(`start ${host.name} disk=${host.disk !== undefined}`);
    host.epoch = Math.floor(this.now) + 1_000_000;
    host.seq = 0;
    host.store = new Map();
    const { subnet, family = 4, recordMaxBytes, mayCreate = false, soleCreator } = this.options;
    const isSoleCreator = soleCreator === host.name;
    host.pool = new (this.poolClassOf(host))(
      this.clock(host),
      {
        self: host.name,
        pool: POOL,
        family,
        subnet,
        reserved: [],
        session: host.epoch,
        rng: this.rng.fork(`${host.name} ${host.epoch}`),
        ...(recordMaxBytes !== undefined && { recordMaxBytes }),
        mayCreate: mayCreate || isSoleCreator,
        isSoleCreator,
        createAfterMs: 1_000,
        wall: () => this.now + host.wallOffsetMs,
      },
      host.disk?.saved,
    );
    // What its containers have it sees, with or without its disk.
    for (const address of [...(host.disk?.used ?? []), ...host.inUse]) host.pool.space.use(address);
    this.prepare(host);
    host.pool.setSettled(this.clock(host), true);
    if (this.isStale && this.dice(2) === 0) this.#hearOld(host);
    this.reportAlive(host);
    this.pump(host);
  }

  protected poolClassOf(_host: RangeHost): typeof RangePool {
    return RangePool;
  }

  /** Called for a new pool before its first input. */
  protected prepare(host: RangeHost): void {
    const role = host === this.hosts[0] ? 'permanent' : (this.options.role ?? 'permanent');
    host.pool!.setMembers(new Members(new Map(this.hosts.map(({ name }) => [name, name])), role));
  }

  /** Whether a host takes a record. */
  protected accepts(_host: RangeHost, _item: Held): boolean {
    return true;
  }

  /** Of each other one something that it said once; what is heard after that may be newer, or later. */
  #hearOld(host: RangeHost): void {
    for (const other of this.hosts) {
      const item = other.old[this.dice(OLD_MAX)];
      if (item === undefined || other === host) continue;
      this.note(`${host.name} hears ${other.name} ${item.table} ${item.epoch}.${item.seq}`);
      this.#learn(host, item);
    }
  }

  /** Containers may outlive the disk of the daemon. */
  crash(host: RangeHost, keepsDisk: boolean, keepsContainers = keepsDisk): void {
    this.note(`crash ${host.name} keepsDisk=${keepsDisk}`);
    host.pool = undefined;
    host.store = new Map();
    if (keepsDisk || this.isOnlyCopy(host)) return;
    host.disk = undefined;
    if (!keepsContainers) host.inUse.clear();
  }

  /** It is gone for good, with all that was on it; another may get its name. */
  wipe(host: RangeHost): void {
    this.crash(host, true);
    this.note(`wipe ${host.name}`);
    host.disk = undefined;
    host.inUse.clear();
  }

  /** What a host without a backup host has given and taken, nobody can know once its disk is lost. */
  protected isOnlyCopy({ disk }: RangeHost): boolean {
    return (
      disk !== undefined && disk.saved.incarnation !== 0 && disk.saved.allocation.backupHosts.length === 0
    );
  }

  partition(side: (host: RangeHost) => number): void {
    this.note('partition');
    this.#side = new Map(this.hosts.map((host) => [host.name, side(host)]));
  }

  reportAlive(host: RangeHost): void {
    const alive = this.hosts.filter((each) => each.pool !== undefined && this.reach(each.name, host.name));
    host.pool?.setAlive(new Set(alive.map(({ name }) => name)));
    this.pump(host);
  }

  /** All that it holds, its own and what others said, goes to one other host. */
  sync(from: RangeHost, to: RangeHost): void {
    if (from.pool !== undefined && from !== to)
      this.#post(from.name, to.name, [...from.store.values()], undefined);
  }

  take(host: RangeHost, address?: bigint): boolean {
    const taking = host.pool?.take(this.clock(host), address);
    this.pump(host);
    if (taking === undefined || !('address' in taking)) return false;
    if (host.pool === undefined) return true;
    const clash = this.hosts.find(
      (other) => other !== host && other.inUse.has(taking.address) && this.mustDiffer(other, host),
    );
    if (clash !== undefined)
      throw new Error(`${taking.address} is in use at ${clash.name}, not at ${host.name}`);
    host.inUse.add(taking.address);
    return true;
  }

  release(host: RangeHost): void {
    const [address] = host.inUse;
    if (address === undefined || host.pool === undefined) return;
    host.inUse.delete(address);
    host.pool.release(address);
    this.pump(host);
  }

  // Time

  /** Lets everything happen that is due within `ms`. */
  run(ms: number): void {
    const endMs = this.now + ms;
    for (;;) {
      let at = this.#timers.nextMs();
      for (const host of this.hosts)
        if (host.pool !== undefined) at = Math.min(at, host.pool.nextDeadline() / host.rate);
      if (at >= endMs) break;
      this.now = Math.max(this.now, at);
      this.#timers.runDue(this.now);
      for (const host of this.hosts) {
        if (host.pool === undefined || host.pool.nextDeadline() > this.clock(host)) continue;
        host.pool.handleDeadline(this.clock(host));
        this.pump(host);
      }
      // Rounding must not keep time from going on.
      this.now += 0.001;
    }
    this.now = endMs;
    this.check();
  }

  #deliver({ from, to, items, message }: Delivery): void {
    const host = this.hosts.find(({ name }) => name === to);
    if (host?.pool === undefined || !this.reach(from, to)) return;
    const now = this.clock(host);
    if (message !== undefined) host.pool.handleMessage(now, from, decodeRangeMessage(message));
    for (const item of items) this.#learn(host, item);
    if (!this.isBatched) this.pump(host);
  }

  #learn(host: RangeHost, item: Held): void {
    const known = host.store.get(item.id);
    const isNewer =
      known === undefined || item.epoch > known.epoch || (item.epoch === known.epoch && item.seq > known.seq);
    if (!isNewer || item.owner === host.name || !this.accepts(host, item)) return;
    host.store.set(item.id, item);
    if (item.table === 'allocation') host.pool!.learnAllocation(item.owner, item.value);
    else host.pool!.learnReplica(item.owner, item.id.split(' ')[1]!, item.value);
  }

  /** As the agent does after every event: disk, then records, then messages. */
  pump(host: RangeHost): void {
    const { pool } = host;
    if (pool === undefined) return;
    this.#trace(host, pool);
    const writes = pool.flush(this.clock(host), (saved) => {
      host.disk = { saved, used: [...pool.space.used] };
    });
    // Told before a crash: what is on the disk has happened.
    for (let event = pool.pollEvent(); event !== undefined; event = pool.pollEvent()) {
      this.note(`${host.name} ${event.type}`);
      if (this.mustDiffer(host, host) || event.type !== 'yielded')
        this.events.set(event.type, (this.events.get(event.type) ?? 0) + 1);
      // What still runs there are the duplicates that the operator is told of.
      if (event.type === 'took-over') this.tookOver(event.host);
      if (event.type === 'duplicate') host.duplicates.push(event.address);
      if (event.type !== 'lost' || this.keepsContainers) continue;
      for (const address of [...pool.space.used, ...host.inUse]) pool.space.release(address);
      host.inUse.clear();
    }
    if (this.crashIn > 0 && writes.length > 0 && this.dice(this.crashIn) === 0) {
      this.crash(host, this.dice(4) > 0, this.dice(2) > 0);
      return;
    }
    const items = writes.map(({ table, key, value }): Held => {
      const id = `${host.name} ${toHex(key)}`;
      const held = { owner: host.name, key: host.key, table, id, epoch: host.epoch, seq: ++host.seq, value };
      host.store.set(id, held);
      if (this.isStale) this.#keepOld(host, pool, held);
      return held;
    });
    if (items.length > 0)
      for (const other of this.hosts) if (other !== host) this.#post(host.name, other.name, items, undefined);
    for (let out = pool.pollMessage(); out !== undefined; out = pool.pollMessage())
      this.#post(host.name, out.to, [], out.bytes);
    if (this.hosts.length <= CHECKED_HOSTS) this.check();
  }

  protected tookOver(name: string): void {
    this.host(name).inUse.clear();
  }

  #keepOld({ old }: RangeHost, { view }: RangePool, held: Held): void {
    const isUnderWay = view.allocation.transfers.length > 0 || !view.isCommitted;
    if (!isUnderWay && this.dice(4) > 0) return;
    if (old.length < OLD_MAX) old.push(held);
    else old[this.dice(OLD_MAX)] = held;
  }

  #post(from: string, to: string, items: readonly Held[], message: Uint8Array | undefined): void {
    for (let copies = 1 + Number(this.loss > 0 && this.dice(8) === 0); copies > 0; copies--) {
      if (this.loss > 0 && this.rng.float() < this.loss) continue;
      const delivery = { from, to, items, message };
      this.#timers.at(this.now + 1 + this.dice(this.delayMs), () => this.#deliver(delivery));
    }
  }

  reach(a: string, b: string): boolean {
    return (this.#side.get(a) ?? 0) === (this.#side.get(b) ?? 0);
  }

  // What must hold

  /** Whether two hosts must never have the same address. */
  protected mustDiffer(a: RangeHost, b: RangeHost): boolean {
    return sharesLineage(a, b);
  }

  check(): void {
    const running = this.hosts.filter(({ pool }) => pool !== undefined);
    for (const [i, a] of running.entries()) {
      const mine = a.pool!.usable();
      if (mine.length === 0) continue;
      for (const b of running.slice(i + 1)) {
        if (!this.mustDiffer(a, b)) continue;
        const both = intersect(mine, b.pool!.usable());
        if (both.length > 0)
          throw new Error(
            `${a.name} and ${b.name} both own ${both[0]!.base} at ${this.now}\n${this.describe()}`,
          );
      }
    }
  }

  /** All that the hosts hold, for a failure. */
  describe(): string {
    return this.hosts
      .map((host) => `${host.name} ${host.pool === undefined ? 'is down' : this.#describe(host.pool)}`)
      .join('\n');
  }

  #trace(host: RangeHost, pool: RangePool): void {
    if (this.log === undefined) return;
    const text = this.#describe(pool);
    if (this.#last.get(host.name) !== text) this.note(`${host.name} ${text}`);
    this.#last.set(host.name, text);
  }

  #describe(pool: RangePool): string {
    const { allocation, replicas, incarnation, committedRev, census, isReady, unconfirmedBy } = pool.view;
    const { rev, backupHosts, own, transfers, accepted, takenOver } = allocation;
    const block = ({ base, bits }: Block): string => `${base & 0xffffn}/${bits}`;
    const parts = {
      rev,
      incarnation,
      committedRev,
      census: census?.id,
      isReady,
      unconfirmedBy,
      backupHosts: backupHosts.map((backupHost) => `${backupHost.name}/${backupHost.incarnation}`),
      own: own.map(block),
      transfers: transfers.map((transfer) => `${transfer.id}: ${block(transfer.block)} to ${transfer.to}`),
      accepted: accepted.map(({ id, donor }) => `${id} of ${donor}`),
      takenOver,
      replicas: [...replicas].map(([name, replica]) => {
        return `${name}/${replica.incarnation} rev ${replica.allocation.rev}`;
      }),
    };
    return Object.entries(parts)
      .map(([name, part]) => `${name} ${String(part)}`)
      .join(', ');
  }

  /** Owned, or on its way; sorted blocks of all hosts. */
  ownedBy(address: bigint): string[] {
    return this.hosts
      .filter(({ pool }) => pool !== undefined && anyHolds(pool.view.allocation.own, address))
      .map(({ name }) => name);
  }
}

function sharesLineage(a: RangeHost, b: RangeHost): boolean {
  const [x, y] = [a.pool?.view.lineage, b.pool?.view.lineage];
  return x !== undefined && y !== undefined && isSameLineage(x, y);
}
