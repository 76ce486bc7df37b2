/**
 * Many ephemeral hosts join a closed cluster at once, and each asks for an address. Enrolment, gossip and the
 * pool run together, without loss. Computing and disk writes take no virtual time.
 */
import { toHex } from '../../proto/bytes.ts';
import { NO_ALLOCATION, newPartnersOf, partnersOf } from '../../proto/ipam/allocation.ts';
import { decodeRangeMessage, isRangeMessage, lacksRecord } from '../../proto/ipam/ask.ts';
import { parseBlock } from '../../proto/ipam/block.ts';
import { Members } from '../../proto/ipam/members.ts';
import { RangePool } from '../../proto/ipam/pool/range-pool.ts';
import { TABLE } from '../../proto/state/interface.ts';
import type { StateChange } from '../../proto/state/interface.ts';
import type { SwimEvent } from '../../proto/swim/interface.ts';
import type { Swim } from '../../proto/swim/swim.ts';
import { cheapIdentity } from './cheap-identity.ts';
import { ClosedCluster } from './closed-cluster.ts';
import type { ClosedHost } from './closed-host.ts';
import { POOL } from './range-cluster.ts';

/** The agent drives its pools this long after a change. */
const PUMP_MS = 20;
const FOUNDER = 'server';

/** Connects a pool to a host, as agent/overlay/ipam does. */
class PoolHost {
  readonly host: ClosedHost;
  readonly pool: RangePool;
  address: bigint | undefined;
  readonly #changes = new Map<string, StateChange>();
  readonly #learned = new WeakSet<Uint8Array>();
  #members: unknown;
  #published = NO_ALLOCATION;
  #upCount = 0;

  constructor(cluster: ClosedCluster, name: string) {
    const { sim } = cluster;
    this.host = cluster.add(name, { identity: cheapIdentity(name) });
    this.pool = new RangePool(0, {
      self: name,
      pool: POOL,
      family: 4,
      subnet: parseBlock('10.42.0.0/16')!.block,
      reserved: [],
      session: 1,
      rng: sim.rng.fork(`pool ${name}`),
      mayCreate: name === FOUNDER,
      isSoleCreator: true,
      createAfterMs: 0,
      wall: () => sim.now,
    });
    this.pool.setSettled(0, true);
    this.host.onChange = (change) => {
      if (change.table === TABLE.range || change.table === TABLE.rangeReplica)
        this.#changes.set(change.keyHex, change);
    };
    this.host.takesEvent = (now, event) => this.#handle(now, event);
    const pump = (): void => {
      if (this.host.enrolment.phase === 'member') this.host.node.do((swim, now) => this.#pump(now, swim));
      sim.after(PUMP_MS, pump);
    };
    sim.after(PUMP_MS, pump);
  }

  #handle(now: number, event: SwimEvent): boolean {
    if (event.type !== 'user' || !isRangeMessage(event.bytes)) return false;
    if (event.node === undefined) return true;
    this.#learn();
    const message = decodeRangeMessage(event.bytes);
    this.pool.handleMessage(now, event.node, message);
    if (lacksRecord(message)) this.host.state.sendRecordTo(now, event.node, TABLE.range, POOL);
    this.host.state.announceTo(now, event.node);
    return true;
  }

  #learn(): void {
    const { pool, host } = this;
    const members = host.enrolment.members();
    if (members !== this.#members) {
      this.#members = members;
      const keys = new Map(Array.from(members, ([name, { keyHex }]) => [name, keyHex]));
      pool.setMembers(new Members(keys, host.name === FOUNDER ? 'permanent' : 'ephemeral'));
      this.#changes.set(toHex(POOL), { scope: 0, table: TABLE.range, keyHex: toHex(POOL) });
    }
    for (const { table, keyHex } of this.#changes.values()) {
      for (const { owner, value } of host.state.claims(0, table, keyHex)) {
        if (this.#learned.has(value) || !members.has(owner)) continue;
        this.#learned.add(value);
        if (table === TABLE.range) pool.learnAllocation(owner, value, true);
        else pool.learnReplica(owner, keyHex, value);
      }
    }
    this.#changes.clear();
  }

  #pump(now: number, swim: Swim): void {
    const { pool } = this;
    const { state, node } = this.host;
    this.#learn();
    if (swim.upCount !== this.#upCount) pool.setAlive(new Set(node.alive()));
    this.#upCount = swim.upCount;
    if (pool.nextDeadline() > now) return;
    pool.handleDeadline(now);
    const taking = this.address === undefined && pool.take(now);
    if (taking && 'address' in taking) this.address = taking.address;
    const writes = pool.flush(now, () => {});
    for (const { table, key, value } of writes) {
      const number = table === 'allocation' ? TABLE.range : TABLE.rangeReplica;
      if (value === undefined) state.delete(now, 0, number, key);
      else state.put(now, 0, number, key, value);
    }
    if (writes.some(({ table }) => table === 'allocation'))
      for (const name of partnersOf(pool.view.allocation)) state.announceTo(now, name);
    for (const name of newPartnersOf(pool.view.allocation, this.#published))
      state.sendRecordTo(now, name, TABLE.range, POOL);
    this.#published = pool.view.allocation;
    for (let out = pool.pollMessage(); out !== undefined; out = pool.pollMessage()) {
      const to = swim.member(out.to);
      if (to !== undefined) swim.sendUser(now, to.addr, out.bytes);
    }
  }
}

export interface Burst {
  /** The number of different addresses that the new hosts have got. */
  readonly addresses: number;
  readonly admittedMs: number;
  readonly slowestMs: number;
  /** The traffic of all hosts until the slowest had its address. */
  readonly datagrams: number;
  readonly datagramBytes: number;
  readonly streamBytes: number;
}

export function joinAtOnce(seed: number, count: number, withinMs: number): Burst {
  const cluster = new ClosedCluster(seed);
  const { sim } = cluster;
  const { host: founder } = new PoolHost(cluster, FOUNDER);
  founder.found();
  sim.run(5_000);
  const { token } = founder.invite({ isReusable: true, isEphemeral: true });
  const vms = Array.from({ length: count }, (_, i) => new PoolHost(cluster, `vm-${i}`));
  const startMs = sim.now;
  for (const { host } of vms) host.join(token);
  cluster.until(() => vms.every(({ host }) => host.enrolment.phase === 'member'), withinMs);
  const admittedMs = Math.round(sim.now - startMs);
  cluster.until(() => vms.every(({ address }) => address !== undefined), withinMs - admittedMs);
  const { packets, streams } = sim.network;
  return {
    addresses: new Set(vms.flatMap(({ address }) => address ?? [])).size,
    admittedMs,
    slowestMs: Math.round(sim.now - startMs),
    datagrams: packets.sent,
    datagramBytes: packets.bytes,
    streamBytes: streams.bytes,
  };
}
