/**
 * Implements `Addresses` with the pools of all networks (pool-set.ts). One timer drives them: it sends,
 * requests and saves what is due.
 *
 * The pools avoid addresses that endpoints announce. Endpoints change often and listing them is slow, so a
 * change does not wake the pools: they list the endpoints before they act, at most once a second.
 */
import { WireError } from '../../../proto/bytes.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import type { StateChange } from '../../../proto/state/interface.ts';
import { decodeRangeMessage, encodeRefuse } from '../../../proto/ipam/ask.ts';
import { isEmpty } from '../../../proto/ipam/allocation.ts';
import { total, without } from '../../../proto/ipam/block.ts';
import type { SurveyedPool } from '../../../proto/networks/admission.ts';
import { everySeconds } from '../../platform/base/beat.ts';
import { burstMs } from '../../platform/base/burst.ts';
import { monotonicMs, wallMs } from '../../platform/base/clock.ts';
import { DeadlineTimer } from '../../platform/base/deadline-timer.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { Hook } from '../../platform/base/hook.ts';
import type { Log } from '../../platform/base/log.ts';
import { Signal, polled, unwatchAll, watchBatched } from '../../platform/base/signal.ts';
import type { Unwatch, Watchable } from '../../platform/base/signal.ts';
import { checkAdministrator } from '../../cluster/identity/worker-refusal.ts';
import type { EndpointSeen } from './collisions.ts';
import { findCollisions, seenAddresses } from './collisions.ts';
import { capacityFindings, capacityOf } from './capacity.ts';
import type { Capacity } from './capacity.ts';
import { addressFindings, leaseFindings, reclaimedFindings } from './findings.ts';
import { HandOut } from './hand-out.ts';
import type {
  AddressCollision,
  AddressHolder,
  AddressRequest,
  Addresses,
  DockerRangeOptions,
  HostRange,
  Reclaimed,
} from './interface.ts';
import type { NetworkPool, PodCidrs } from './network-pool.ts';
import { podCidrRows, podCidrTotals } from './pod-cidrs.ts';
import type { PoolSetOptions } from './pool-set.ts';
import { PoolSet } from './pool-set.ts';
import { reclaim, unreclaimed } from './reclaiming.ts';
import type { Unreclaimed } from './reclaiming.ts';

export interface AddressPoolsOptions extends Omit<PoolSetOptions, 'onSaved'> {
  readonly endpoints: (vni: number) => Iterable<EndpointSeen>;
  /** Rises with every change of `endpoints`. */
  readonly endpointsVersion: () => number;
  /** Signals that `alive` or `isSettled` may have changed. */
  readonly members: Watchable<unknown>;
  /** Throws OverlaydError if no host will ever create the pool of this network. */
  readonly checkDefined?: (id: string) => void;
}

type PoolId = Pick<NetworkPool, 'family'> & { readonly network: { readonly id: string } };

const SOON_MS = 20;
/** The rules of a pool read all hosts. Even a host with a pending transfer pauses between two runs. */
const BUSY_BURST_SHARE = 0.2;
/** The search for collisions reads all endpoints and ranges, and only the log waits for it. */
const COLLISIONS_PER_HOST_MS = 100;
const RETRY_SECONDS = 10;
const ENDPOINTS_CACHE_MS = 1_000;
const PUMP_MAX_MS = 60_000;
/** If the wall clock gains more than this on the monotonic clock, the machine was suspended. */
const SLEPT_MS = 5_000;

export class AddressPools implements Addresses {
  /** The owner of an address that a local container uses has given it to another container. */
  readonly duplicate = new Signal<{ network: string; ip: string }>();
  /** Signals that the pools have done their due work, which follows each change. */
  readonly pumped = new Signal();
  /** Set only on a Kubernetes Node. */
  readonly podCidrs = new Hook<PodCidrs>();
  readonly #options: AddressPoolsOptions;
  readonly #pools: PoolSet;
  readonly #handOut: HandOut;
  readonly #collisionLog: CollisionLog;
  /** For the operations in other files. They wait between their steps, so each step refreshes the pools. */
  readonly #clock = { now: (): number => this.#refreshPools(), soon: (): void => this.#soon() };
  readonly #unwatch: Unwatch;
  readonly #timer = new DeadlineTimer(() => this.#pump());
  #isClosed = false;
  /** Prevents re-entry: requests that are resumed during a pump must not start another pump. */
  #isPumping = false;
  #pumpedMs = -Infinity;
  #wallClockLeadMs = wallMs() - monotonicMs();
  #epoch: bigint | undefined;
  #alive: ReadonlySet<string> = new Set();
  /** How many pools had been opened at the last update of `#alive`. */
  #openedBefore = 0;
  #endpointsRead = { version: '', atMs: -Infinity };
  /** Endpoints, ranges or members have changed since the last search for collisions. */
  #mayCollide = false;
  #collisionsReadMs = -Infinity;

  constructor(options: AddressPoolsOptions) {
    this.#options = options;
    const { self, endpoints, networks, log } = options;

    this.#pools = new PoolSet({
      ...options,
      podCidrs: () => this.podCidrs.value,
      onSaved: (pool, error) => this.#endSave(pool, error),
      onDuplicate: (network, ip) => this.duplicate.emit({ network, ip }),
    });
    this.#handOut = new HandOut({ self, endpoints, pools: this.#pools, clock: this.#clock });
    this.#collisionLog = new CollisionLog(log);

    const memberKeys = polled(() => options.membership.keys(monotonicMs()));
    this.#unwatch = unwatchAll(
      networks.changed.watch(() => this.#sync()),
      // A new pool must learn which hosts are alive, too.
      watchBatched(
        [options.members, polled(() => this.#pools.opened), memberKeys],
        () => this.#updateMembers(),
        { audit: { subject: 'the members of the address pools', log } },
      ),
      everySeconds(RETRY_SECONDS, () => {
        const now = this.#refreshPools();
        this.#pools.retry(now);
      }),
    );
    this.#sync();
  }

  close(): void {
    this.#isClosed = true;
    this.#unwatch();
    this.#timer.stop();
  }

  // Input

  handleChanges(changes: readonly StateChange[]): void {
    if (this.#pools.updateMembers(monotonicMs())) this.#afterBurst();
    if (!changes.some(({ table }) => table === TABLE.range || table === TABLE.rangeReplica)) return;

    this.#pools.handleChanges(changes);
    this.#afterBurst();
  }

  handleMessage(from: string, bytes: Uint8Array): void {
    try {
      const message = decodeRangeMessage(bytes);
      const pool = this.#pools.byKey(message.pool);
      if (pool !== undefined) {
        const now = this.#refreshPools();
        pool.handleMessage(now, from, message);
      } else if (message.kind === 'ask') {
        const { session } = message;
        const refusal = encodeRefuse({ kind: 'refuse', pool: message.pool, session, reason: 'unknown-pool' });
        this.#options.send(from, refusal);
      }
    } catch (error) {
      if (!(error instanceof WireError)) throw error;
    }
    this.#soon();
  }

  #sync(): void {
    const now = this.#refreshPools();
    this.#pools.sync(now);
    this.#soon();
  }

  // Refreshing and driving the pools

  /**
   * Gives the pools the changes that do not wake them. Every operation starts here, and continues with the
   * returned time, at which the pools are up to date.
   */
  #refreshPools(): number {
    const now = monotonicMs();

    this.#wakeAfterSuspend(now);
    this.#followEpoch(now);
    if (this.#pools.updateMembers(now)) this.#afterBurst();
    this.#readEndpoints(now);
    this.#logCollisions(now);

    return now;
  }

  /** The monotonic clock stops while the machine is suspended, so the known records may be outdated. */
  #wakeAfterSuspend(now: number): void {
    const leadMs = wallMs() - now;
    const wasSuspended = leadMs > this.#wallClockLeadMs + SLEPT_MS;
    this.#wallClockLeadMs = leadMs;
    if (!wasSuspended) return;

    for (const { pool } of this.#pools) pool.wake(now);
  }

  #followEpoch(now: number): void {
    const { epoch } = this.#options.state;
    if (epoch === this.#epoch) return;

    this.#epoch = epoch;
    for (const { pool } of this.#pools) pool.raiseSession(now, Number(epoch));
    this.#soon();
  }

  #readEndpoints(now: number): void {
    const { endpoints, endpointsVersion } = this.#options;
    const version = `${endpointsVersion()} ${this.#pools.opened}`;
    const last = this.#endpointsRead;
    if (version === last.version || now - last.atMs < ENDPOINTS_CACHE_MS) return;

    this.#endpointsRead = { version, atMs: now };
    this.#mayCollide = true;
    for (const networkPool of this.#pools) {
      const { pool, network } = networkPool;
      const seen = seenAddresses(networkPool, [...endpoints(network.vni)]);
      pool.space.setSeen(seen);
    }
  }

  #logCollisions(now: number): void {
    const { self, endpoints } = this.#options;
    const pauseMs = Math.max(ENDPOINTS_CACHE_MS, this.#alive.size * COLLISIONS_PER_HOST_MS);
    if (!this.#mayCollide || now < this.#collisionsReadMs + pauseMs) return;

    this.#mayCollide = false;
    this.#collisionsReadMs = now;
    for (const pool of this.#pools) {
      const collisions = findCollisions(pool, [...endpoints(pool.network.vni)], self);
      this.#collisionLog.report(pool.network, collisions);
    }
  }

  /** Returns true if the live hosts have changed. */
  #updateMembers(): boolean {
    const alive = [...this.#options.alive()];
    const hasChanged = alive.length !== this.#alive.size || !alive.every((host) => this.#alive.has(host));
    if (hasChanged) this.#alive = new Set(alive.sort());

    // A pool may have opened while a host was briefly dead.
    const hasNewPools = this.#openedBefore !== this.#pools.opened;
    this.#openedBefore = this.#pools.opened;
    const now = this.#refreshPools();
    const isSettled = this.#options.isSettled();
    for (const { pool } of this.#pools) {
      if (hasChanged || hasNewPools) pool.setAlive(this.#alive);
      pool.setSettled(now, isSettled);
    }

    this.#afterBurst();
    return hasChanged;
  }

  /** Runs the rules after a change of other hosts or their ranges. */
  #afterBurst(): void {
    const now = monotonicMs();
    const delayMs = burstMs(this.#alive.size);
    const isBystander = this.pools().every(({ pool }) => pool.isBystander());
    const busyDelayMs = this.#pumpedMs + delayMs * BUSY_BURST_SHARE - now;

    this.#mayCollide = true;
    this.#soon(isBystander ? delayMs : busyDelayMs);
  }

  #soon(delayMs = 0): void {
    if (!this.#isClosed && !this.#isPumping) this.#timer.armWithin(Math.max(SOON_MS, delayMs));
  }

  #pump(): void {
    if (this.#isClosed || this.#isPumping) return;
    this.#timer.stop();
    this.#isPumping = true;
    const now = this.#refreshPools();
    this.#pumpedMs = now;

    let next = now + PUMP_MAX_MS;
    for (const networkPool of this.#pools) {
      const { pool } = networkPool;
      if (pool.nextDeadline() <= now) pool.handleDeadline(now);
      networkPool.pump(now);
      next = Math.min(next, networkPool.nextDeadline(now));
    }

    this.#isPumping = false;
    this.#timer.armWithin(Math.max(SOON_MS, next - now));
    this.pumped.emit();
  }

  #endSave(pool: NetworkPool, error: Error | undefined): void {
    if (this.#isClosed) return;
    const now = monotonicMs();
    pool.endSave(now, error);
    // The pool may have changed again meanwhile.
    this.#soon(error === undefined ? 0 : pool.nextDeadline(now) - now);
  }

  // Addresses

  restore(held: Iterable<{ readonly network: string; readonly ip: string }>): void {
    this.#handOut.restore(held);
  }

  async request(networkId: string, options: AddressRequest): Promise<string> {
    this.#checkPool(networkId);
    return this.#handOut.request(networkId, options);
  }

  release(networkId: string, address: string): Promise<void> {
    this.#handOut.release(networkId, address);
    return Promise.resolve();
  }

  /** Sets which containers have addresses. */
  name(networkId: string, holders: Iterable<AddressHolder>): void {
    this.#handOut.name(networkId, holders);
  }

  /** Names of the containers that last had the free addresses. */
  formerHolders(networkId: string, family: 4 | 6): ReadonlySet<string> {
    return this.#handOut.formerHolders(networkId, family);
  }

  /** Sets all containers, including stopped ones, that request a fixed address. */
  keep(networkId: string, family: 4 | 6, fixed: Iterable<AddressHolder>): void {
    this.#handOut.keep(networkId, family, fixed);
  }

  async dockerRange(networkId: string, { size, family }: DockerRangeOptions = {}): Promise<string> {
    this.#checkPool(networkId);
    return this.#handOut.dockerRange(networkId, size, family);
  }

  #checkPool(networkId: string): void {
    // A grant that has just arrived must have its pool.
    if (this.#pools.of(networkId).length === 0) this.#sync();

    const hasAllocation = this.#pools.of(networkId).some(({ pool }) => pool.view.hasAllocation);
    if (!hasAllocation) this.#options.checkDefined?.(networkId);
  }

  async reclaim(host: string): Promise<readonly Reclaimed[]> {
    if (host !== this.#options.self)
      checkAdministrator(this.#options, 'take over the addresses of another host');
    return reclaim(this.#pools, host, this.#clock);
  }

  /** Call every few seconds with the hosts that an operator has removed on this host. */
  freeRemoved(hosts: readonly string[]): void {
    if (hosts.length === 0) return;
    const now = this.#refreshPools();
    for (const { pool } of this.#pools) for (const host of hosts) pool.freeRemoved(now, host);
    this.#pump();
  }

  /** `hasNewKey`: the host has been reinstalled, so the ranges that it announces now are not meant. */
  unreclaimed(host: string, hasNewKey: boolean): Unreclaimed[] {
    return this.pools().flatMap((pool) => unreclaimed(pool, host, hasNewKey) ?? []);
  }

  poolOf(networkId: string, family: 4 | 6): NetworkPool | undefined {
    return this.#pools.find(networkId, family);
  }

  pools(): NetworkPool[] {
    return [...this.#pools];
  }

  /**
   * Gives up this host's ranges in a pool that must not meet the pool of the cluster that this host joins.
   */
  reset({ network, family }: PoolId): void {
    const now = this.#refreshPools();
    this.#pools.reset(now, network.id, family);
    this.#soon();
  }

  /** Gives up this host's ranges in a pool whose other hosts have freed them. Its containers are reported. */
  giveUp({ network, family }: PoolId): void {
    const now = this.#refreshPools();
    const networkPool = this.#pools.find(network.id, family);
    networkPool?.pool.giveUp();
    networkPool?.save(now);
  }

  /** Stores that the cluster has this pool, so that this host does not create it again. */
  expect({ network, family, lineage }: SurveyedPool): void {
    const networkPool = this.#pools.find(network, family === 6 ? 6 : 4);
    if (networkPool?.network.mayCreate !== true) return;

    networkPool.pool.expect(lineage);
    const now = this.#refreshPools();
    networkPool.save(now);
  }

  // Status

  ranges(networkId: string): HostRange[] {
    const { self, endpoints } = this.#options;
    const now = this.#refreshPools();
    const rows = this.#pools
      .toShow(now, networkId)
      .flatMap((pool) => [...podCidrRows(pool, self, endpoints(pool.network.vni)), ...rangesOf(pool, self)]);

    return rows.sort((a, b) => {
      if (a.host === b.host) return a.family - b.family;
      return a.host < b.host ? -1 : 1;
    });
  }

  collisions(networkId: string): AddressCollision[] {
    const { endpoints, self } = this.#options;
    const found = this.#pools
      .of(networkId)
      .flatMap((pool) => findCollisions(pool, [...endpoints(pool.network.vni)], self));
    return found.sort((a, b) => (a.address < b.address ? -1 : 1));
  }

  findings(): Finding[] {
    const pools = [...this.#pools];
    const { self, endpoints } = this.#options;
    const reclaimed = pools.flatMap((pool) =>
      reclaimedFindings(pool, () =>
        [...endpoints(pool.network.vni)].flatMap(({ owner, ips }) => (owner === self ? ips : [])),
      ),
    );
    return [
      ...limited(this.#findings(pools)),
      ...limited(reclaimed),
      ...limited(pools.flatMap(capacityFindings)),
    ];
  }

  /**
   * The reasons why this host cannot allocate addresses in one network. Throws OverlaydError for an unknown
   * network.
   */
  findingsOf(networkId: string): Finding[] {
    return this.#findings(this.#pools.of(networkId));
  }

  #findings(pools: readonly NetworkPool[]): Finding[] {
    this.#refreshPools();
    const alive = new Set(this.#options.alive());
    const ranged = pools.filter(({ podCidr }) => podCidr === undefined);
    return [...leaseFindings(ranged), ...ranged.flatMap((pool) => addressFindings(pool, alive))];
  }

  /** For metrics. */
  capacities(): (Capacity & { readonly name: string; readonly family: number })[] {
    return this.pools().map((pool) => ({
      name: pool.network.name,
      family: pool.family,
      ...capacityOf(pool),
    }));
  }

  /** Totals for metrics, by network name, of both families. */
  totals(): { readonly name: string; readonly owned: number; readonly free: number }[] {
    this.#refreshPools();
    const totals = new Map<string, { owned: number; free: number }>();

    for (const networkPool of this.#pools) {
      const { pool, network } = networkPool;
      const { own, docker } = pool.view.allocation;
      const podCidr = podCidrTotals(networkPool);

      const sum = totals.get(network.name) ?? { owned: 0, free: 0 };
      sum.owned += Number(podCidr?.owned ?? total(without(own, docker)));
      sum.free += Number(podCidr?.free ?? pool.free());
      totals.set(network.name, sum);
    }

    return [...totals].map(([name, sum]) => ({ name, ...sum }));
  }
}

// Logs each address collision once while it lasts. At most REPORTED_MAX collisions are logged at a time.

const REPORTED_MAX = 256;

export class CollisionLog {
  readonly #log: Log;
  readonly #reported = new Set<string>();

  constructor(log: Log) {
    this.#log = log;
  }

  report(
    network: { readonly id: string; readonly name: string },
    collisions: readonly AddressCollision[],
  ): void {
    const current = new Map<string, AddressCollision>();
    for (const collision of collisions) {
      const { address, hosts, kind } = collision;
      // Reclaimed addresses were already logged when the range was lost.
      if (kind !== 'reclaimed') current.set(`${network.id} ${address} ${kind} ${hosts.join()}`, collision);
    }

    for (const key of this.#reported)
      if (key.startsWith(network.id) && !current.has(key)) this.#reported.delete(key);

    for (const [key, collision] of current) {
      if (this.#reported.has(key) || this.#reported.size >= REPORTED_MAX) continue;
      this.#reported.add(key);
      this.#write(network.name, collision);
    }
  }

  #write(network: string, { address, hosts, owner, kind }: AddressCollision): void {
    const facts = { network, ip: address, peers: hosts, owner };
    const log = this.#log;

    if (kind === 'foreign')
      log.info(
        facts,
        `${address} is in use outside of its host's range; the owner of the range does not allocate it`,
      );
    else if (kind === 'docker-range')
      log.warn(
        facts,
        `${address} is in the range that another host's Docker allocates from and may be assigned twice; change it`,
      );
    else log.warn(facts, `duplicate address ${address}: change one of the two`);
  }
}

// Lists the ranges of all hosts in a pool.

function* rangesOf(networkPool: NetworkPool, self: string): Generator<HostRange> {
  const { pool, family } = networkPool;
  const { view } = pool;
  const text = (block: { base: bigint; bits: number }): string => networkPool.blockText(block);
  const records = [...view.peers].flatMap(([name, { allocation }]) =>
    allocation ? [[name, allocation] as const] : [],
  );

  for (const [host, record] of [[self, view.record()] as const, ...records]) {
    const { incarnation } = record;
    if (incarnation === 0 || isEmpty(record)) continue;
    const isTakenOver = view.newOwners.has(incarnation) || view.allocation.takenOver.includes(incarnation);
    if (isTakenOver) continue;

    const { own, docker, backupHosts, transfers } = record.allocation;
    const bits = host === self ? undefined : record.freeBits;
    yield {
      host,
      family,
      cidrs: own.map(text),
      docker: docker.map(text),
      guardians: backupHosts.map(({ name }) => name),
      moving: transfers.map(({ block, to }) => ({ cidr: text(block), to })),
      free: bits === undefined ? String(pool.free()) : lowerBoundText(bits),
    };
  }
}

/** Another host announces its free addresses only as a power of two. A negative exponent means none. */
function lowerBoundText(bits: number): string {
  return bits < 0 ? '0' : `>=${1n << BigInt(bits)}`;
}
