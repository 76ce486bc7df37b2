/**
 * Connects one address pool (proto/ipam) to its state file, its records and the requests that wait for it.
 */
import { WireError, fromHex } from '../../../proto/bytes.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import { lacksRecord } from '../../../proto/ipam/ask.ts';
import type { Ask, Refuse } from '../../../proto/ipam/ask.ts';
import type { Block } from '../../../proto/ipam/block.ts';
import { anyHolds, blockText, holds, parseAddress, parseBlock } from '../../../proto/ipam/block.ts';
import type { PoolEvent } from '../../../proto/ipam/events.ts';
import { RangePool } from '../../../proto/ipam/pool/range-pool.ts';
import { allocationKey } from '../../../proto/ipam/records.ts';
import { isEmpty } from '../../../proto/ipam/allocation.ts';
import type { Lineage } from '../../../proto/ipam/allocation.ts';
import { addressText } from '../../../proto/prefix.ts';
import type { Family } from '../../../proto/prefix.ts';
import { systemRng } from '../../platform/base/entropy.ts';
import { wallMs } from '../../platform/base/clock.ts';
import type { OverlaydError } from '../../platform/base/errors.ts';
import { listed } from '../../platform/base/findings/limits.ts';
import { PoolOutbox } from './pool-outbox.ts';
import type { OutboxDeps } from './pool-outbox.ts';
import { RangeFile } from './range-file.ts';
import type { RangeFileContent } from './range-file.ts';

export interface PoolNetwork {
  readonly id: string;
  readonly name: string;
  readonly vni: number;
  readonly subnet: string;
  /** The part of the subnet that is divided into ranges, if that is not all of it (pod-cidrs.ts). */
  readonly shared?: string | undefined;
  readonly gateway: string | undefined;
  /** This host created the network or has it in its configuration, so it may create the pool. */
  readonly mayCreate: boolean;
  /** This host created the network, and no configuration contains it. */
  readonly isSoleCreator: boolean;
}

export interface OwnPodCidr {
  /** The blocks that this host may allocate from now. */
  readonly blocks: readonly Block[];
  /** Why `blocks` is empty. */
  readonly obstacle?: OverlaydError;
}

export interface PodCidrs {
  /** Undefined if this host allocates from its ranges in that pool. */
  own(pool: NetworkPool): OwnPodCidr | undefined;
  /** The podCIDRs in that pool by the name of their Node, including this one. */
  all(pool: NetworkPool): ReadonlyMap<string, readonly Block[]>;
}

export interface PoolDeps extends OutboxDeps {
  readonly self: string;
  readonly stateDir: string;
  /** A save in the background has ended. Call `endSave` of the pool, unless the daemon is stopping. */
  readonly onSaved: (pool: NetworkPool, error: Error | undefined) => void;
  /** Whether a host has created the network, or is an administrator that has it in its configuration. */
  readonly isDefinedBy?: (network: PoolNetwork, host: string) => boolean;
  /** Whether the creator was removed or has lost the network, and this host is the first administrator. */
  readonly replacesCreator?: (network: PoolNetwork) => boolean;
  /** Whether another network has merged into this one. */
  readonly hasTwin?: (network: PoolNetwork) => boolean;
  readonly podCidrs?: () => PodCidrs | undefined;
  /** A container of this host has an address that its owner has given to another container. */
  readonly onDuplicate?: (network: string, ip: string) => void;
}

/** Time to receive existing records after joining. */
const CREATE_AFTER_MS = 2_000;
const RETRY_MS = 2_000;
const NAMED_MAX = 16;

export class NetworkPool {
  readonly network: PoolNetwork;
  readonly family: Family;
  readonly subnet: Block;
  readonly shared: Block | undefined;
  readonly pool: RangePool;
  /** The keys of the members by name, as the file had them. */
  readonly savedPins: ReadonlyMap<string, string>;
  readonly #deps: PoolDeps;
  readonly #file: RangeFile;
  readonly #outbox: PoolOutbox;
  readonly #waiters = new Set<() => void>();
  #isRemoved = false;
  /** The content that is being saved in the background. */
  #saving: RangeFileContent | undefined;
  #isFailing = false;
  #badRecords = 0;

  /** Throws OverlaydError. */
  constructor(now: number, network: PoolNetwork, deps: PoolDeps) {
    const { block, family } = parseBlock(network.subnet)!;
    this.network = network;
    this.family = family;
    this.subnet = block;
    this.shared = parseBlock(network.shared ?? '')?.block;
    this.#deps = deps;
    this.#file = new RangeFile(deps.stateDir, { id: network.id, family, subnet: block }, deps.log);
    const saved = this.#file.read();
    this.savedPins = saved?.state.pins ?? new Map();
    this.pool = new RangePool(
      now,
      {
        self: deps.self,
        pool: allocationKey(fromHex(network.id), family),
        family,
        subnet: block,
        shared: this.shared ?? block,
        reserved: [this.gateway],
        session: Number(deps.state.epoch),
        rng: systemRng(),
        get mayCreate() {
          return network.mayCreate && (deps.isDefinedBy?.(network, deps.self) ?? true);
        },
        isSoleCreator: network.isSoleCreator,
        replacesCreator: () => deps.replacesCreator?.(network) === true,
        mayHostCreate: (host) => deps.isDefinedBy?.(network, host) ?? true,
        hasTwin: () => deps.hasTwin?.(network) === true,
        createAfterMs: CREATE_AFTER_MS,
        wall: wallMs,
      },
      saved?.state,
    );
    this.#outbox = new PoolOutbox(this.pool, network.name, deps);
    const { space } = this.pool;
    for (const address of [...(saved?.used ?? []), ...(saved?.reclaimed ?? [])])
      space.use(address, saved?.holders.get(address));
    for (const address of saved?.reclaimed ?? []) space.disown(address);
    for (const [address, holder] of saved?.past ?? []) space.holders.keep(address, holder);
    for (const address of saved?.staticBlocks ?? []) space.noteStatic(address);
  }

  /** The addresses that containers of this host use outside its ranges. */
  get reclaimed(): ReadonlySet<bigint> {
    return this.pool.space.reclaimed;
  }

  /** The network's gateway, or by default the first address, which is reserved. */
  get gateway(): bigint {
    const given = this.network.gateway && parseAddress(this.network.gateway, this.family);
    return typeof given === 'bigint' ? given : this.subnet.base + 1n;
  }

  /** Undefined if this host allocates from its ranges. */
  get podCidr(): OwnPodCidr | undefined {
    return this.#deps.podCidrs?.()?.own(this);
  }

  /** By the name of their Node. */
  get podCidrs(): ReadonlyMap<string, readonly Block[]> {
    return this.#deps.podCidrs?.()?.all(this) ?? new Map();
  }

  /** The addresses in use on this host that are outside the shared part. */
  usedInPodCidrs(): bigint[] {
    const { shared } = this;
    return shared === undefined ? [] : [...this.pool.space.used].filter((address) => !holds(shared, address));
  }

  text(address: bigint): string {
    return addressText(address, this.family);
  }

  blockText(block: Block): string {
    return blockText(block, this.family);
  }

  learn(table: number, owner: string, keyHex: string, value: Uint8Array | undefined): void {
    try {
      if (table === TABLE.range) this.pool.learnAllocation(owner, value, true);
      else this.pool.learnReplica(owner, keyHex, value);
    } catch (error) {
      if (!(error instanceof WireError)) throw error;
      this.#badRecords++;
    }
  }

  get badRecords(): number {
    return this.#badRecords;
  }

  handleMessage(now: number, from: string, message: Ask | Refuse): void {
    if (!this.#deps.state.rights.mayUseNetwork(from, this.network.name)) return;
    this.pool.handleMessage(now, from, message);
    // The sender may have missed our offer, or have refused us because it lacks our record.
    this.#deps.announceTo?.(from);
    if (lacksRecord(message)) this.#deps.sendRecordTo?.(from, this.pool.options.pool);
  }

  /** Sets an address's container; saved with the next change. */
  name(address: bigint, name: string): void {
    if (this.pool.space.holders.name(address, name)) this.pool.markUnsaved();
  }

  /** Reserves exactly these addresses for containers that request them, running or not. */
  keep(fixed: ReadonlyMap<bigint, string>): void {
    if (this.pool.space.keep(fixed)) this.pool.markUnsaved();
  }

  /**
   * See `RangePool.createNew`. A new network's pool is on disk before its command succeeds, because the next
   * run could create the pool only when all members have answered.
   */
  createNew(now: number, former?: Lineage): void {
    this.pool.createNew(now, former);
    if (former !== undefined || !this.pool.view.hasAllocation) return;

    try {
      this.#flush(now, (content) => this.#file.write(content));
    } catch {
      // The next `pump` repeats the write, and logs its error.
    }
  }

  /** Saves the state and waits for the disk, then publishes and sends. Throws OverlaydError. */
  save(now: number): void {
    if (this.isSaving) this.pool.markUnsaved();
    this.#flush(now, (content) => this.#file.write(content));
    this.#saving = undefined;
    this.#isFailing = false;
    this.#outbox.send(now);
  }

  /**
   * Call before an operator's change, which cannot be undone. Throws OverlaydError if the file cannot be
   * written.
   */
  checkWritable(now: number): void {
    this.pool.markUnsaved();
    this.save(now);
  }

  get isSaving(): boolean {
    return this.#saving !== undefined;
  }

  /** The time of the next `pump`. */
  nextDeadline(now: number): number {
    if (this.isSaving) return Infinity;
    return this.#isFailing ? now + RETRY_MS : this.pool.nextDeadline();
  }

  /**
   * Saves, publishes, sends and logs what is due. Other hosts and timers cause these changes, so the file is
   * written in the background. To the other hosts, a slow disk then looks like a slow network.
   */
  pump(now: number): void {
    if (!this.isSaving) this.#saveLater(now);
    for (const wake of this.#waiters) wake();
  }

  endSave(now: number, err: Error | undefined): void {
    const wasFailing = this.#isFailing;
    this.#saving = undefined;
    this.#isFailing = err !== undefined;
    if (err === undefined) return this.#outbox.send(now);

    this.pool.markUnsaved();
    this.#outbox.dropMessages();
    if (!wasFailing)
      this.#deps.log.error({ err, network: this.network.name }, 'address ranges could not be saved');
  }

  #saveLater(now: number): void {
    this.#flush(now, (unsaved) => (this.#saving = unsaved));
    const content = this.#saving;
    if (content === undefined) return this.#outbox.send(now);

    this.#file.writeLater(content, (error) => {
      if (this.#saving === content) this.#deps.onSaved(this, error);
    });
  }

  /** Passes the state to `save` if it has changed, fills the outbox, and logs the events. */
  #flush(now: number, save: (content: RangeFileContent) => void): void {
    const { pool, reclaimed } = this;
    const hasLoss = (): boolean => pool.view.events.some(({ type }) => type === 'lost');
    // Before the flush, so that the file contains these changes.
    const hadLoss = hasLoss();
    if (hadLoss) this.#noteLoss();

    const { used, holders, staticBlocks } = pool.space;
    const records = pool.flush(now, (state) =>
      save({ state, used, reclaimed, holders: holders.now, past: holders.past, staticBlocks }),
    );
    if (hasLoss() && !hadLoss) this.#noteLoss();

    this.#outbox.collect(records);
    for (let event = pool.pollEvent(); event !== undefined; event = pool.pollEvent()) this.#report(event);
  }

  /** Remembers addresses in use here whose range was taken over, until they are released or ours again. */
  #noteLoss(): void {
    const { space } = this.pool;
    const kept = new Set(this.podCidr === undefined ? [] : this.usedInPodCidrs());
    for (const address of space.used) if (!kept.has(address) && !this.isOurs(address)) space.disown(address);
    this.pool.markUnsaved();
  }

  #report(event: PoolEvent): void {
    const { name } = this.network;
    const { log } = this.#deps;
    if (event.type === 'took-over') {
      const isRoutine = !this.pool.view.members.has(event.host);
      log[isRoutine ? 'info' : 'warn'](
        { network: name, peer: event.host },
        `taking over the addresses of a host that is gone: ${this.#listed(event.blocks)}`,
      );
    } else if (event.type === 'lost') this.#logLoss(event.reason, event.by);
    else if (event.type === 'duplicate') this.#deps.onDuplicate?.(this.network.id, this.text(event.address));
    else if (event.type === 'regained')
      log.info({ network: name }, 'this host owns the addresses of its containers again');
    else if (event.type === 'docker-lost')
      log.warn(
        { network: name },
        `this host no longer owns Docker's --ip-range ${this.#listed(event.blocks)}. Recreate the Docker network with the command that "overlayd docker-command ${name}" prints`,
      );
    else if (event.type === 'freed')
      log.info({ network: name }, `took the addresses that no member owned: ${this.#listed(event.blocks)}`);
    else
      log.warn(
        { network: name },
        `gave up addresses that another member owns too: ${this.#listed(event.blocks)}`,
      );
  }

  #listed(blocks: readonly Block[]): string {
    const cidrs = blocks.map((block) => this.blockText(block));
    return listed(cidrs, NAMED_MAX);
  }

  #logLoss(reason: 'taken-over' | 'other-lineage', by: string): void {
    const { name } = this.network;
    const still = [...this.reclaimed].map((address) => this.text(address));
    const why =
      reason === 'taken-over'
        ? 'the addresses of this host were taken over while it was unreachable'
        : 'this host and another created the same address pool separately; the other one is older and is kept';
    const names = still.length === 0 ? '' : `; still in use here: ${listed(still, NAMED_MAX)}`;
    this.#deps.log.warn(
      { network: name, peer: by, ...(still.length > 0 && { ips: still.slice(0, NAMED_MAX) }) },
      `${why}${names}${still.length === 0 ? '' : '. This host requests them from their new owner'}`,
    );
  }

  /**
   * Repeats `attempt` after each change until it returns a value, the time is over, or the pool is removed.
   */
  async until<T>(attempt: () => T | undefined, ms: number): Promise<T | undefined> {
    if (this.#isRemoved) return undefined;
    const first = attempt();
    if (first !== undefined) return first;
    return new Promise<T | undefined>((resolve, reject) => {
      const end = (value: T | undefined, error?: Error): void => {
        clearTimeout(timer);
        this.#waiters.delete(wake);
        if (error === undefined) resolve(value);
        else reject(error);
      };
      const wake = (): void => {
        try {
          if (this.#isRemoved) return end(undefined);
          const found = attempt();
          if (found !== undefined) end(found);
        } catch (error) {
          end(undefined, error as Error);
        }
      };
      const timer = setTimeout(() => end(undefined), ms);
      this.#waiters.add(wake);
    });
  }

  /** The network was removed, or has a new id or subnet. */
  get isRemoved(): boolean {
    return this.#isRemoved;
  }

  /** Whether a live member was asked, and has not refused for good. */
  get hasBusyDonor(): boolean {
    const { pool } = this;
    const isBusy = ([host, reason]: readonly [string, string]): boolean =>
      pool.isAlive(host) && ['silent', 'record-full', 'other-lineage'].includes(reason);
    return [...pool.refusals].some(isBusy);
  }

  isOurs(address: bigint): boolean {
    return anyHolds(this.pool.view.allocation.own, address);
  }

  /** Key for maps. */
  static keyOf(id: string, family: Family): string {
    return `${id}/${family}`;
  }

  /** Withdraws all records. `ended` names what has ended for good: this host's ranges, or their network. */
  remove(now: number, ended?: 'ranges' | 'network'): void {
    const { state } = this.#deps;
    this.#isRemoved = true;
    this.#outbox.withdraw(now);
    const { options, view } = this.pool;
    state.delete(now, 0, TABLE.range, options.pool);
    for (const name of this.pool.answered)
      state.delete(now, 0, TABLE.rangeReplica, fromHex(view.replicaKeyHex(name)));
    const hasBlocks = view.hasAllocation && !isEmpty(view.record());
    if (ended === 'network') this.#file.removeLater();
    else if (ended === 'ranges' || (!hasBlocks && this.reclaimed.size === 0)) this.#removeFile();
    for (const wake of this.#waiters) wake();
  }

  #removeFile(): void {
    try {
      this.#file.remove();
    } catch (err) {
      this.#deps.log.warn({ err }, 'the file with the address ranges of a network could not be removed');
    }
  }
}
