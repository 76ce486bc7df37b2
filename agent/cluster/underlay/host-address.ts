import { Backoff } from '../../../proto/state/sending/backoff.ts';
import { ipFamily, ipKind } from '../../platform/config/address.ts';
import { chooseAddress } from '../../platform/config/own-address.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';
import type { LocalAddress, Machine } from '../../platform/config/underlay.ts';
import type { Finding } from '../../platform/base/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import { CoalescedTask, SerialQueue } from '../../platform/base/serial-queue.ts';
import { watchBatched } from '../../platform/base/signal.ts';
import type { Watchable } from '../../platform/base/signal.ts';

/**
 * Keeps the announced address of this host valid while it runs: DHCP, a restart of a cloud machine or a recreated
 * interface may change it.
 *
 * An address is kept as long as the host has it. Only a host without live peers switches to a better one: when its
 * seeds are reached from there, or a joining host reached it there. A configured address is never changed, only
 * reported if it is gone.
 */
export interface HostAddressOptions {
  readonly machine: Machine;
  /** The current configuration; `move` changes it. */
  readonly config: () => RunConfig;
  /** Addresses of other hosts, the most reliable first. */
  readonly others: () => readonly string[];
  /** No other host is known to be alive. */
  readonly isAlone: () => boolean;
  /** Interfaces that are not part of the underlay. */
  readonly isExcluded: (interfaceName: string) => boolean;
  /** Binds all sockets to an address of this host. Throws OverlaydError; may be retried. */
  readonly bind: (ip: string) => Promise<void>;
  /** Announces the address to other hosts. */
  readonly announce: (ip: string) => void;
  /** Also accepts joining hosts at these addresses. */
  readonly listenAlso: (ips: readonly string[]) => Promise<void>;
  /** Signals that the links, addresses or routes of this machine may have changed. */
  readonly kernel: Watchable;
  readonly now: () => number;
  readonly log: Log;
}

/** Polling interval while this host is alone or lacks an address. */
const CHECK_INTERVAL_SECONDS = 5;
/** One change causes several notifications. */
const SETTLE_MS = 300;
/** An address may return quickly: a renewed lease, or an interface that is reconfigured. */
const GONE_MS = 1_000;
/** A cable may be plugged in again. */
const DOWN_MS = 10_000;
/** Seeds may not be running yet, so a configured address is not reported as wrong before this time. */
const MISMATCH_MS = 10_000;
/** Backoff for an address that changes repeatedly, because every change costs all hosts work. */
const BACKOFF_MS = { min: 1_000, max: 20_000 };

type Presence = 'here' | 'down' | 'gone';

type Trouble = Required<Pick<Finding, 'what' | 'cure'>>;

interface Loss {
  readonly sinceMs: number;
  isReported: boolean;
}

export class HostAddress {
  readonly #options: HostAddressOptions;
  readonly #backoff = new Backoff(BACKOFF_MS.min, BACKOFF_MS.max);
  readonly #unwatch: () => void;
  readonly #stopWatching: () => void;
  /** Serializes checks and changes. */
  readonly #queue = new SerialQueue();
  readonly #comparison = new CoalescedTask(() => this.#attempt(() => this.#compare()), {
    queue: this.#queue,
  });
  /** Required addresses that this host currently lacks. */
  readonly #losses = new Map<string, Loss>();
  #mismatchSinceMs: number | undefined;
  /** Interface of the announced address when last seen. */
  #interfaceName: string | undefined;
  #closed = false;

  constructor(options: HostAddressOptions) {
    this.#options = options;
    this.#unwatch = options.kernel.watch(() => this.#comparison.schedule(SETTLE_MS));
    // If an address is lost without a notification, this host loses its peers, and polling then detects the loss.
    const isInDoubt = (): boolean => options.isAlone() || this.#losses.size > 0;
    this.#stopWatching = watchBatched([], () => void this.look(), {
      seconds: CHECK_INTERVAL_SECONDS,
      isPending: isInDoubt,
    });
    this.#comparison.schedule(0);
  }

  /** A joining host reached us at this address. Announce it if we know no better one. */
  reached(ip: string): void {
    const { config, isAlone, now } = this.#options;
    if (this.#closed || !config().isAddrChosen.advertise || !isAlone() || !this.#backoff.take(now())) return;
    // Announce immediately, so that the reply contains it; the sockets follow shortly.
    this.#announce(ip, ', at which a joining host reached it');
    void this.#queue.run(() => this.#attempt(() => this.#options.bind(ip)));
  }

  /** Compares the announced address with those of this machine. */
  look(): Promise<void> {
    return this.#comparison.run();
  }

  async #compare(): Promise<void> {
    const { advertiseAddr, dataPathAddr, isAddrChosen } = this.#options.config();
    if (isAddrChosen.advertise) await this.#follow(advertiseAddr);
    else {
      await this.#check(advertiseAddr);
      await this.#checkReachability(advertiseAddr);
    }
    if (!isAddrChosen.dataPath && dataPathAddr !== advertiseAddr) await this.#check(dataPathAddr);
  }

  /** Problems that need the operator. */
  async findings(): Promise<Finding[]> {
    const reported = [...this.#losses].filter(([, { isReported }]) => isReported);
    const troubles = reported.map(([ip]) => this.#trouble(ip));
    const mismatch = reported.length > 0 ? undefined : await this.#mismatch();
    if (mismatch !== undefined) troubles.push(mismatch);
    return troubles.map((trouble) => ({ check: 'address', severity: 'error', ...trouble }));
  }

  async close(): Promise<void> {
    this.#closed = true;
    this.#unwatch();
    this.#stopWatching();
    await this.#comparison.close();
  }

  async #attempt(work: () => Promise<void>): Promise<void> {
    if (this.#closed) return;
    try {
      await work();
    } catch (err) {
      this.#options.log.warn({ err }, 'cannot change the address of this host yet; retrying');
    }
  }

  /** A configured address is only checked and reported. */
  async #check(ip: string): Promise<void> {
    if ((await this.#presence(ip)) !== 'gone') this.#noteBack(ip);
    else if (this.#lostForMs(ip) >= GONE_MS) this.#report(ip);
    else this.#comparison.schedule(GONE_MS);
  }

  async #follow(ip: string): Promise<void> {
    const presence = await this.#presence(ip);
    const isAlone = this.#options.isAlone();
    await this.#options.listenAlso(isAlone ? this.#underlayAddresses(ipFamily(ip)) : []);
    if (presence === 'here') {
      this.#noteBack(ip);
      this.#interfaceName = this.#options.machine.addresses().find((one) => one.ip === ip)?.interfaceName;
    }
    if (presence === 'here' && !isAlone) return;
    const choice = await this.#choose(ipFamily(ip));
    const better = choice?.ip === ip ? undefined : choice;
    if (presence === 'here') {
      if (better?.isProven === true) await this.#move(better.ip);
      return;
    }
    const leftMs = (presence === 'gone' ? GONE_MS : DOWN_MS) - this.#lostForMs(ip);
    const next = better?.ip ?? this.#inItsPlace(ip);
    if (leftMs > 0) this.#comparison.schedule(leftMs);
    else if (next === undefined) this.#report(ip);
    else await this.#move(next);
  }

  /** Cheap in the normal case: two sockets that send nothing. */
  async #presence(ip: string): Promise<Presence> {
    const { machine, others } = this.#options;
    if (!(await machine.owns(ip))) return 'gone';
    const [other] = others();
    const source = await (other === undefined
      ? machine.defaultAddress(ipFamily(ip))
      : machine.sourceTo(other));
    const isUp = source === ip || machine.addresses().some((address) => address.ip === ip);
    return isUp ? 'here' : 'down';
  }

  #choose(family: 4 | 6): ReturnType<typeof chooseAddress> {
    const { machine, others, isExcluded } = this.#options;
    return chooseAddress(machine, { others: others(), family, isExcluded });
  }

  /** Finds a replacement for `ip` on the same interface. This needs no route: all hosts of a LAN may have moved to another subnet. */
  #inItsPlace(ip: string): string | undefined {
    const usable = this.#underlayAddresses(ipFamily(ip));
    const { machine } = this.#options;
    const there = machine.addresses().filter(({ interfaceName }) => interfaceName === this.#interfaceName);
    return there.find((address) => address.ip !== ip && usable.includes(address.ip))?.ip;
  }

  async #move(ip: string): Promise<void> {
    if (!this.#backoff.take(this.#options.now())) return this.#comparison.schedule(GONE_MS);
    await this.#options.bind(ip);
    this.#announce(ip);
  }

  #announce(ip: string, why = ''): void {
    const { config, announce, log } = this.#options;
    const before = config().advertiseAddr;
    announce(ip);
    this.#losses.delete(before);
    log.info({ addr: ip }, `the address of this host changed from ${before} to ${ip}${why}`);
  }

  /** Without live peers we cannot know which of our addresses others can reach. */
  #underlayAddresses(family: 4 | 6): string[] {
    const { machine, isExcluded } = this.#options;
    const isUsable = ({ ip, interfaceName }: LocalAddress): boolean =>
      ipFamily(ip) === family && !HOST_ONLY.has(ipKind(ip)) && !isExcluded(interfaceName);
    return machine.addresses().flatMap((address) => (isUsable(address) ? [address.ip] : []));
  }

  #lostForMs(ip: string): number {
    const now = this.#options.now();
    const known = this.#losses.get(ip);
    if (known === undefined) this.#losses.set(ip, { sinceMs: now, isReported: false });
    return now - (known?.sinceMs ?? now);
  }

  #report(ip: string): void {
    const loss = this.#losses.get(ip);
    if (loss === undefined || loss.isReported) return;
    loss.isReported = true;
    const { what, cure } = this.#trouble(ip);
    this.#options.log.error({ addr: ip }, `${what}. ${cure}`);
  }

  #noteBack(ip: string): void {
    if (this.#losses.get(ip)?.isReported === true)
      this.#options.log.info({ addr: ip }, `the address ${ip} of this host is back`);
    this.#losses.delete(ip);
  }

  /** Hosts refuse a join from an address that they cannot reach, and cannot report it. */
  async #checkReachability(ip: string): Promise<void> {
    const now = this.#options.now();
    const mismatch = await this.#mismatch();
    this.#mismatchSinceMs = mismatch && (this.#mismatchSinceMs ?? now);
    if (mismatch === undefined || now - (this.#mismatchSinceMs ?? now) < MISMATCH_MS) return;
    this.#mismatchSinceMs = Infinity; // The mismatch is reported only once.
    this.#options.log.warn({ addr: ip }, `${mismatch.what}. ${mismatch.cure}`);
  }

  /** Detects a configured address on an interface other than the one that leads to the seeds. */
  async #mismatch(): Promise<Trouble | undefined> {
    const { config, machine, isAlone } = this.#options;
    const { advertiseAddr, isAddrChosen } = config();
    if (isAddrChosen.advertise || !isAlone()) return undefined;
    const choice = await this.#choose(ipFamily(advertiseAddr));
    const interfaces = new Map(machine.addresses().map(({ ip, interfaceName }) => [ip, interfaceName]));
    const leadsThere = choice && interfaces.get(choice.ip) === interfaces.get(advertiseAddr);
    if (choice?.isProven !== true || leadsThere === true) return undefined;
    return {
      what: `this host announces ${advertiseAddr}, but reaches the seeds from ${choice.ip}`,
      cure: `Set --advertise-addr to ${choice.ip}, or omit it to detect the address automatically.`,
    };
  }

  #trouble(ip: string): Trouble {
    const { config, machine } = this.#options;
    const { advertiseAddr, isAddrChosen } = config();
    const own = machine.addresses().filter((address) => !HOST_ONLY.has(ipKind(address.ip)));
    const has = own.map((address) => `${address.ip} (${address.interfaceName})`).join(', ') || 'no other';
    const isAdvertised = ip === advertiseAddr;
    const flag = isAdvertised ? '--advertise-addr' : '--data-path-addr';
    return {
      what: `this host lost its address ${ip}, so other hosts cannot reach it; it has ${has}`,
      cure:
        isAdvertised && isAddrChosen.advertise
          ? 'overlayd switches to another address as soon as one has a route to other hosts.'
          : `Assign ${ip} to an interface again, or start overlayd without ${flag} to follow address changes automatically.`,
    };
  }
}

/** Kinds of addresses (`ipKind`) that are only valid on this host or with an interface. */
const HOST_ONLY: ReadonlySet<string> = new Set(['loopback', 'linkLocal']);
