import { Backoff } from '../../../proto/backoff.ts';
import { ipFamily } from '../../platform/config/address.ts';
import { isBehindRouter, selectAddresses } from '../../platform/config/advertise.ts';
import {
  chooseAddress,
  interfaceWith,
  replacementFor,
  underlayAddresses,
} from '../../platform/config/own-address.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';
import type { LocalAddress, Machine } from '../../platform/config/underlay.ts';
import { CAUSE } from '../../platform/base/findings/causes.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import { CoalescedTask, SerialQueue } from '../../platform/base/serial-queue.ts';
import { unwatchAll, watchBatched } from '../../platform/base/signal.ts';
import type { Watchable } from '../../platform/base/signal.ts';
import { setAndRestart, setting } from '../../platform/base/setting.ts';
import type { UnderlayMemory } from './underlay-memory.ts';

/**
 * Keeps the announced address of this host valid while it runs: DHCP, a restart of a cloud machine or a
 * recreated interface may change it.
 *
 * A host that has never met a member takes the address that leads to its seeds, or at which a joining host
 * reached it. After that, it keeps its address as long as it has both the address and live peers. It moves on
 * its own only within the interface, or to an address from which a member has answered: a route is no proof,
 * because the default route also matches the addresses of a VPN that is down. A configured address is never
 * changed, only reported if it is gone. If an interface or a subnet is configured, the address moves only
 * within it. A host behind a port-translating router, such as a laptop, follows the route to the reachable
 * members instead, because only encrypted traffic takes that route.
 *
 * All addresses here are local ones. Behind 1:1 NAT, `announce` tells other hosts the public address too.
 */
export interface HostAddressOptions {
  readonly machine: Machine;
  /** The current configuration; `move` changes it. */
  readonly config: () => RunConfig;
  /** Addresses of other hosts, the most reliable first. */
  readonly others: () => readonly string[];
  /** Addresses of the hosts that this one was told to join. */
  readonly seeds: () => readonly string[];
  /** Whether a member answers a query that is sent from this address. */
  readonly isAnswered: (from: string) => Promise<boolean>;
  readonly memory: Pick<UnderlayMemory, 'hasMetMembers' | 'isPinned' | 'noteMembers' | 'save'>;
  /** The interface of the announced address in an earlier run. */
  readonly interfaceBefore: string | undefined;
  /** Signals that `isAlone` may have changed. */
  readonly members: readonly Watchable<unknown>[];
  /** No other host is known to be alive. */
  readonly isAlone: () => boolean;
  /** Interfaces that are not part of the underlay. */
  readonly isExcluded: (interfaceName: string) => boolean;
  /**
   * Binds all sockets to an address of this host, except those of a configured data path address. Throws
   * OverlaydError; may be retried.
   */
  readonly bind: (ip: string) => Promise<void>;
  /** Binds the data path to its configured address. Throws OverlaydError; may be retried. */
  readonly bindDataPath: (ip: string) => Promise<void>;
  /** Called by `close`. */
  readonly onClose?: () => void;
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
/**
 * The usual names of the bridges of container runtimes and hypervisors. Other hosts have the same addresses
 * on theirs.
 */
const GUEST_BRIDGE =
  /^(docker(\d+|_gwbridge)|br-[0-9a-f]{12}|(podman|cni|cni-podman|nerdctl|virbr|lx[cd]br)\d+|nomad)$/;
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
  /** The sockets of these addresses must be bound again when the host has them. */
  readonly #unbound: Set<string>;
  /** A joining host chose the announced address. */
  #wasReached = false;
  #mismatchSinceMs: number | undefined;
  /** Interface of the announced address when last seen. */
  #interfaceName: string | undefined;
  /** The addresses at which joining hosts are accepted besides the announced one. */
  #extra: readonly LocalAddress[] = [];
  #closed = false;

  constructor(options: HostAddressOptions) {
    this.#options = options;
    const { machine, config, kernel, members, isAlone } = options;
    this.#unbound = new Set(config().missingAddrs);
    this.#interfaceName = interfaceWith(machine, config().advertiseAddr) ?? options.interfaceBefore;
    let wasAlone = isAlone();
    const followMembers = (): void => {
      if (wasAlone === isAlone()) return;
      wasAlone = !wasAlone;
      void this.look();
    };
    this.#unwatch = unwatchAll(
      kernel.watch(() => this.#comparison.schedule(SETTLE_MS)),
      ...members.map((source) => source.watch(followMembers)),
    );
    // If an address is lost without a notification, this host loses its peers, and polling then detects the
    // loss.
    const isInDoubt = (): boolean => isAlone() || this.#losses.size + this.#unbound.size > 0;
    this.#stopWatching = watchBatched([], () => void this.look(), {
      seconds: CHECK_INTERVAL_SECONDS,
      isPending: isInDoubt,
    });
    this.#comparison.schedule(0);
  }

  /** The interface that has, or last had, the announced address. */
  get interfaceName(): string | undefined {
    return this.#interfaceName;
  }

  /** A joining host reached us at this address. Announce it if we know no better one. */
  reached(ip: string): void {
    const { config, now } = this.#options;
    if (this.#closed || !config().isAddrChosen.advertise || !this.#isNew() || !this.#backoff.take(now()))
      return;
    this.#wasReached = true;
    // Announce immediately, so that the reply contains it; the sockets follow shortly.
    this.#announce(ip, ', at which a joining host reached it');
    void this.#queue.run(() => this.#attempt(() => this.#bind(ip)));
  }

  /**
   * Call before a command joins these hosts, so that the first message already has the address that leads to
   * them.
   */
  approach(hosts: readonly string[]): Promise<void> {
    const { config, machine, memory, isExcluded } = this.#options;
    const work = async (): Promise<void> => {
      const { advertiseAddr, isAddrChosen } = config();
      if (!isAddrChosen.advertise || !this.#isNew() || memory.isPinned) return;
      const choice = await chooseAddress(machine, {
        others: hosts,
        family: ipFamily(advertiseAddr),
        isExcluded,
      });
      if (choice?.isProven !== true || choice.ip === advertiseAddr) return;
      await this.#bind(choice.ip);
      this.#announce(choice.ip, ', which leads to the host that it joins');
    };
    return this.#queue.run(() => this.#attempt(work));
  }

  /**
   * The addresses for a token besides the announced one. While this host has met no member, it does not know
   * which ones work.
   */
  async otherIps(): Promise<string[]> {
    await this.look();
    const { advertiseAddr, publicAddr, isAddrChosen } = this.#options.config();
    const extra = isAddrChosen.advertise ? this.#extra : [];
    return [
      ...(publicAddr === undefined ? [] : [advertiseAddr]),
      ...extra.flatMap(({ ip, interfaceName }) =>
        ip === advertiseAddr || GUEST_BRIDGE.test(interfaceName) ? [] : ip,
      ),
    ];
  }

  /** Binds an address that the operator has chosen, and then calls `announce`. Throws OverlaydError. */
  take(ip: string, announce: () => void): Promise<void> {
    return this.#queue.run(async () => {
      const before = this.#options.config().advertiseAddr;
      if (ip !== before) await this.#bind(ip);
      await this.#options.listenAlso([]);
      announce();
      if (ip !== before) this.#losses.delete(before);
      this.#comparison.schedule(0);
    });
  }

  /** Compares the announced address with those of this machine. */
  look(): Promise<void> {
    return this.#comparison.run();
  }

  async #compare(): Promise<void> {
    const { config, machine, memory, isAlone, bindDataPath } = this.#options;
    const { advertiseAddr, dataPathAddr, isAddrChosen } = config();
    this.#interfaceName = interfaceWith(machine, advertiseAddr) ?? this.#interfaceName;
    if (!isAddrChosen.dataPath && (await this.#check(dataPathAddr)) && this.#unbound.has(dataPathAddr)) {
      await bindDataPath(dataPathAddr);
      if (dataPathAddr !== advertiseAddr) this.#unbound.delete(dataPathAddr);
    }
    if (isAddrChosen.advertise) await this.#follow(advertiseAddr);
    else if (!(await this.#followSelector(advertiseAddr))) {
      if (await this.#check(advertiseAddr)) await this.#bindAgain(advertiseAddr);
      if (!isAlone()) memory.noteMembers();
      await this.#checkReachability(advertiseAddr);
    }
    memory.save();
  }

  /** Problems that need the operator. */
  async findings(): Promise<Finding[]> {
    const reported = [...this.#losses].filter(([, { isReported }]) => isReported);
    const troubles: Pick<Finding, 'what' | 'cure' | 'id'>[] = reported.map(([ip]) => ({
      ...this.#trouble(ip),
      id: CAUSE.noAddress,
    }));
    const mismatch = reported.length > 0 ? undefined : await this.#mismatch();
    if (mismatch !== undefined) troubles.push(mismatch);
    return troubles.map((trouble) => ({ check: 'address', severity: 'error', ...trouble }));
  }

  async close(): Promise<void> {
    this.#closed = true;
    this.#unwatch();
    this.#options.onClose?.();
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

  /** A configured address is only checked and reported. Returns whether this host has it. */
  async #check(ip: string): Promise<boolean> {
    const presence = await this.#presence(ip);
    if (presence === 'here') this.#noteBack(ip);
    else if (this.#isLost(ip, presence)) this.#report(ip);
    return presence === 'here';
  }

  /**
   * Returns whether a lost address has a replacement on the configured interface or in the configured subnet.
   */
  async #followSelector(ip: string): Promise<boolean> {
    const { machine, config } = this.#options;
    const { advertiseFrom } = config();
    if (advertiseFrom === undefined || (await machine.owns(ip))) return false;
    const next = selectAddresses(machine, advertiseFrom).find((each) => ipFamily(each) === ipFamily(ip));
    if (next !== undefined && this.#isLost(ip, 'gone')) await this.#move(next);
    return next !== undefined;
  }

  async #follow(ip: string): Promise<void> {
    const { machine, memory, isAlone, isExcluded, listenAlso } = this.#options;
    // Other hosts keep their containers away from the announced address only, so a member listens nowhere
    // else.
    this.#extra = (this.#isNew() ? underlayAddresses(machine) : []).filter(
      (local) => ipFamily(local.ip) === ipFamily(ip) && !isExcluded(local.interfaceName),
    );
    await listenAlso(this.#extra.map((local) => local.ip));
    const route = isBehindRouter(this.#options.config()) ? await this.#choose(4) : undefined;
    if (route?.isProven === true && route.ip !== ip) return this.#move(route.ip);
    const presence = await this.#presence(ip);
    if (presence === 'here') {
      this.#noteBack(ip);
      await this.#bindAgain(ip);
      if (isAlone()) await this.#improve(ip);
      else if (!memory.hasMetMembers) await this.#settle(ip);
    } else if (this.#isLost(ip, presence)) await this.#replace(ip);
  }

  /** This host has no address yet at which other members have reached it. */
  #isNew(): boolean {
    return this.#options.isAlone() && !this.#options.memory.hasMetMembers;
  }

  /** A host without live peers looks for an address that leads to them. */
  async #improve(ip: string): Promise<void> {
    const choice = await this.#choose(ipFamily(ip));
    if (choice?.isProven === true && choice.ip !== ip && (await this.#mayMoveTo(choice.ip)))
      await this.#move(choice.ip);
  }

  /** A seed can answer through a new route before `#improve` has seen that route. */
  async #settle(ip: string): Promise<void> {
    const { machine, memory, seeds, isExcluded } = this.#options;
    const others = this.#wasReached ? [] : seeds();
    const choice = await chooseAddress(machine, { others, family: ipFamily(ip), isExcluded });
    const isElsewhere =
      choice?.isProven === true && interfaceWith(machine, choice.ip) !== this.#interfaceName;
    if (isElsewhere && (await this.#choose(ipFamily(ip)))?.ip === choice.ip) {
      await this.#bind(choice.ip);
      this.#announce(choice.ip, ', which leads to the host that it has joined');
    }
    this.#wasReached = false;
    memory.noteMembers();
  }

  async #replace(ip: string): Promise<void> {
    const { machine, memory } = this.#options;
    const chosen = (await this.#choose(ipFamily(ip)))?.ip;
    const better = chosen === ip ? undefined : chosen;
    const interfaceName = this.#interfaceName;
    const inPlace = interfaceName && replacementFor(machine, { ip, interfaceName }, better);
    if (inPlace && (memory.isPinned || better === undefined)) await this.#move(inPlace);
    else if (better !== undefined && (await this.#mayMoveTo(better))) await this.#move(better);
    else if (!(await machine.owns(ip)) || interfaceWith(machine, ip) === undefined) this.#report(ip);
  }

  async #mayMoveTo(ip: string): Promise<boolean> {
    const { machine, memory, isAnswered } = this.#options;
    if (!memory.isPinned || interfaceWith(machine, ip) === this.#interfaceName) return true;
    // If the former route is back, the answer may have taken that one.
    return (await isAnswered(ip)) && (await this.#choose(ipFamily(ip)))?.ip === ip;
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

  async #move(ip: string): Promise<void> {
    if (!this.#backoff.take(this.#options.now())) return this.#comparison.schedule(GONE_MS);
    await this.#bind(ip);
    this.#announce(ip);
  }

  async #bind(ip: string): Promise<void> {
    const { config, machine, bind } = this.#options;
    // After a failure, some sockets may have left the announced address.
    const { advertiseAddr } = config();
    this.#unbound.add(advertiseAddr);
    await bind(ip);
    for (const each of [advertiseAddr, ip]) this.#unbound.delete(each);
    this.#interfaceName = interfaceWith(machine, ip) ?? this.#interfaceName;
  }

  async #bindAgain(ip: string): Promise<void> {
    if (this.#unbound.has(ip)) await this.#bind(ip);
  }

  #announce(ip: string, why = ''): void {
    const { config, announce, log } = this.#options;
    const before = config().advertiseAddr;
    announce(ip);
    this.#losses.delete(before);
    log.info({ addr: ip }, `the address of this host changed from ${before} to ${ip}${why}`);
  }

  /** Whether the address has been unusable for too long. If not yet, another check follows. */
  #isLost(ip: string, presence: Exclude<Presence, 'here'>): boolean {
    const now = this.#options.now();
    const loss = this.#losses.getOrInsertComputed(ip, () => ({ sinceMs: now, isReported: false }));
    const leftMs = (presence === 'gone' ? GONE_MS : DOWN_MS) - (now - loss.sinceMs);
    if (leftMs > 0) this.#comparison.schedule(Math.min(leftMs, GONE_MS));
    return leftMs <= 0;
  }

  #report(ip: string): void {
    const loss = this.#losses.get(ip);
    if (loss === undefined || loss.isReported) return;
    loss.isReported = true;
    // A socket that is opened during the loss cannot be bound.
    this.#unbound.add(ip);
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
    const { config, machine } = this.#options;
    const { advertiseAddr, isAddrChosen, publicAddr } = config();
    // Once members have reached the address, another route means that theirs is missing, and the advice would
    // be harmful.
    if (isAddrChosen.advertise || publicAddr !== undefined || !this.#isNew()) return undefined;
    const choice = await this.#choose(ipFamily(advertiseAddr));
    const interfaces = new Map(machine.addresses().map(({ ip, interfaceName }) => [ip, interfaceName]));
    const leadsThere = choice && interfaces.get(choice.ip) === interfaces.get(advertiseAddr);
    if (choice?.isProven !== true || leadsThere === true) return undefined;
    return {
      what: `this host announces ${advertiseAddr}, but reaches the seeds from ${choice.ip}`,
      cure: setAndRestart('advertise-addr', choice.ip),
    };
  }

  #trouble(ip: string): Trouble {
    const { config, machine } = this.#options;
    const { advertiseAddr, isAddrChosen } = config();
    const own = underlayAddresses(machine);
    const has = own.map((address) => `${address.ip} (${address.interfaceName})`).join(', ') || 'no other';
    const isAdvertised = ip === advertiseAddr;
    const follow = isAdvertised
      ? `set ${setting('advertise-addr')} to the name of an interface`
      : `remove ${setting('data-path-addr')}`;
    const where = isAdvertised && this.#interfaceName !== undefined ? ` on ${this.#interfaceName}` : '';
    return {
      what: `this host lost its address ${ip}${where}, so other hosts cannot reach it; it has ${has}`,
      cure:
        isAdvertised && isAddrChosen.advertise
          ? `Bring the interface up again, for example by starting the VPN. overlayd uses another interface only after a member has answered there; to move this host yourself, set ${setting('advertise-addr')} and restart overlayd.`
          : `Assign ${ip} to an interface again, or ${follow} and restart overlayd, to follow address changes automatically.`,
    };
  }
}
