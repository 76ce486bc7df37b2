/**
 * Chooses the MTU of each network's TAPs, and so of its containers. It is the configured value, or less if no
 * path to a host of the network has carried that size for 20 s. It rises again, up to the configured value,
 * when a path has carried more for 5 minutes.
 *
 * Both changes are delayed, because lowering the MTU of a macvlan parent lowers that of its children at once,
 * and raising it does not raise theirs. Meanwhile the packet core prevents packet loss, for example by
 * clamping the TCP MSS. The result is saved in the state directory, so that a new TAP has the right MTU
 * before its first container and the first probe.
 *
 * All TAPs of a network, including those in containers, have the MTU of the widest path. The core fits
 * packets to narrower paths.
 */
import { z } from 'zod';
import { dropOldest } from '../../../proto/maps.ts';
import { ipFamily } from '../../platform/config/address.ts';
import type { NetworkConfig, RunConfig } from '../../platform/config/run-config.ts';
import { ENCRYPTION_BYTES, vxlanOverhead } from '../../platform/config/underlay.ts';
import type { Log } from '../../platform/base/log.ts';
import { Signal } from '../../platform/base/signal.ts';
import { StateFile } from '../../platform/store/state-file.ts';
import type { StateFormat } from '../../platform/store/state-file.ts';

const LOWER_AFTER_MS = 20_000;
const RAISE_AFTER_MS = 300_000;
/** Below this MTU the kernel removes IPv6 with all addresses from an interface (RFC 8200 §5). */
const LEAST_MTU = 1_280;
/** The most networks whose lowered MTU is remembered after this host has left them. */
const REMEMBERED_MAX = 256;
/** Configured networks are saved by TAP name, others by id, which is longer than any interface name. */
const ID = /^[0-9a-f]{32}$/;

const mtusSchema = z
  .record(z.string(), z.int().min(68).max(65_535))
  .refine((taps) => Object.keys(taps).length <= 65_536);

const MTU_FILE: StateFormat<{ taps: Record<string, number> }> = {
  name: 'tap-mtus.json',
  subject: 'the MTUs of the TAPs',
  schema: z.object({ taps: mtusSchema }),
  empty: { taps: {} },
  writing: 'best-effort',
  ifDamaged: 'ignore',
  consequence: 'they will be discovered again',
};

export interface TapMtusOptions {
  /** The configured networks, in the order of their indexes in the data path. */
  readonly networks: readonly Pick<NetworkConfig, 'name' | 'tap' | 'mtu' | 'encrypted'>[];
  /** The encapsulation overhead in bytes. */
  readonly overhead: (encrypted: boolean) => number;
  readonly stateDir: string;
  readonly log: Log;
}

export function openTapMtus({ networks, dataPathAddr, stateDir }: RunConfig, log: Log): TapMtus {
  const outside = vxlanOverhead(ipFamily(dataPathAddr));
  const overhead = (encrypted: boolean): number => outside + (encrypted ? ENCRYPTION_BYTES : 0);
  return new TapMtus({ networks, overhead, stateDir, log });
}

/** A joined network that is not from the configuration. */
export interface JoinedFacts {
  readonly id: string;
  readonly name: string;
  readonly mtu: number;
  readonly encrypted: boolean;
}

/** The TAPs of one network. */
interface Taps {
  /** Key in the file. */
  key: string;
  network: string;
  readonly configured: number;
  readonly encrypted: boolean;
  current: number;
  /** The MTU that applies once it has been wanted for long enough, and the start of that time. */
  wanted: number;
  sinceMs: number;
}

export class TapMtus {
  /**
   * A listener sets the new MTU on the network's TAPs. If it throws, the old MTU stays, and the change is
   * tried again later.
   */
  readonly changing = new Signal<{ readonly network: number; readonly mtu: number }>();
  readonly #options: TapMtusOptions;
  readonly #file: StateFile<{ taps: Record<string, number> }>;
  /** By the network's index in the data path. */
  readonly #taps = new Map<number, Taps>();
  /** The lowered MTUs of networks that this host has left, by id. */
  readonly #remembered: Map<string, number>;

  constructor(options: TapMtusOptions) {
    this.#options = options;
    this.#file = new StateFile(options.stateDir, MTU_FILE, options.log);
    const known = this.#file.read().taps;
    for (const [index, { tap, ...facts }] of options.networks.entries())
      this.#warnIfLower(this.#put(index, tap, facts, known[tap]));
    this.#remembered = new Map(Object.entries(known).filter(([key]) => ID.test(key)));
  }

  /**
   * Adds a network that this host has joined. No container uses it yet, so the `proven` path MTUs apply at
   * once.
   */
  add(index: number, facts: JoinedFacts, proven: readonly (number | undefined)[]): void {
    const { id } = facts;
    const taps = this.#put(index, id, facts, this.#remembered.get(id));
    const isRemembered = this.#remembered.delete(id);
    taps.current = Math.min(taps.current, this.#wanted(taps, proven));
    taps.wanted = taps.current;
    this.#warnIfLower(taps);
    if (!isRemembered && taps.current < taps.configured) this.#write();
  }

  /**
   * Call when a network has become encrypted, with its new MTU. If the TAPs keep a larger one, the packet
   * core fits their packets to the path.
   */
  encrypt(index: number, mtu: number): void {
    const before = this.#taps.get(index);
    if (before === undefined) return;
    const taps = this.#put(index, before.key, { name: before.network, mtu, encrypted: true }, before.current);
    if (taps.current !== before.current) this.#apply(index, taps, taps.current);
  }

  /**
   * Call when a configured network has got another encryption or MTU. A larger MTU applies at once, unless
   * the paths have lowered the present one.
   */
  reconfigure(index: number, facts: Omit<JoinedFacts, 'id'>): void {
    const before = this.#taps.get(index);
    if (before === undefined) return;
    const known = before.current < before.configured ? before.current : undefined;
    const taps = this.#put(index, before.key, facts, known);
    if (taps.current !== before.current) this.#apply(index, taps, taps.current);
  }

  /** Call when a network has got a new id or name. */
  rename(index: number, id: string, name: string): void {
    const taps = this.#taps.get(index);
    if (taps === undefined) return;
    const isMoved = taps.key !== id && taps.current < taps.configured;
    taps.key = id;
    taps.network = name;
    if (isMoved) this.#write();
  }

  /** Removes a network that this host has left, and remembers its MTU for the next time. */
  remove(index: number): void {
    const taps = this.#taps.get(index);
    if (taps === undefined) return;
    this.#taps.delete(index);
    if (taps.current === taps.configured) return;
    this.#remembered.set(taps.key, taps.current);
    dropOldest(this.#remembered, REMEMBERED_MAX);
  }

  /** The MTU for a network's TAPs. */
  mtu(network: number): number {
    return this.#taps.get(network)?.current ?? 0;
  }

  /** True while a change of an MTU waits for its delay to pass. */
  get isPending(): boolean {
    for (const { wanted, current } of this.#taps.values()) if (wanted !== current) return true;
    return false;
  }

  /**
   * Call with the proven path MTUs to the hosts of each network: after a change, and regularly while
   * `isPending`.
   */
  update(
    now: number,
    paths: Iterable<{ readonly network: number; readonly proven: readonly (number | undefined)[] }>,
  ): void {
    for (const { network, proven } of paths) {
      const taps = this.#taps.get(network);
      if (taps !== undefined) this.#consider(now, network, taps, this.#wanted(taps, proven));
    }
  }

  #put(
    index: number,
    key: string,
    { name: network, mtu, encrypted }: Omit<JoinedFacts, 'id'>,
    known = mtu,
  ): Taps {
    const current = Math.min(mtu, Math.max(known, Math.min(mtu, LEAST_MTU)));
    const taps = { key, network, configured: mtu, encrypted, current, wanted: current, sinceMs: 0 };
    this.#taps.set(index, taps);
    return taps;
  }

  #warnIfLower(taps: Taps): void {
    const { configured, current } = taps;
    if (current < configured)
      this.#options.log.warn({ ...namesOf(taps), mtu: current }, this.#reason(taps, configured));
  }

  /** The MTU that fits the widest path. While any path is unknown, it is the current MTU. */
  #wanted(taps: Taps, proven: readonly (number | undefined)[]): number {
    const known = proven.filter((bytes) => bytes !== undefined);
    if (known.length === 0 || known.length < proven.length) return taps.current;
    const fits = Math.max(...known) - this.#options.overhead(taps.encrypted);
    return Math.min(taps.configured, Math.max(fits, Math.min(LEAST_MTU, taps.configured)));
  }

  #consider(now: number, network: number, taps: Taps, wanted: number): void {
    if (wanted !== taps.wanted) {
      // The delay restarts while a path is being searched or becomes narrower, and ends if it recovers.
      taps.wanted = wanted;
      taps.sinceMs = now;
    }
    if (wanted === taps.current) return;
    if (now - taps.sinceMs < (wanted < taps.current ? LOWER_AFTER_MS : RAISE_AFTER_MS)) return;
    const before = taps.current;
    taps.sinceMs = now;
    if (!this.#apply(network, taps, wanted)) return;
    taps.current = wanted;
    const words =
      wanted < before
        ? this.#reason(taps, before)
        : 'the MTU of a TAP was raised, because the path MTU has increased; containers on a macvlan keep theirs until they are restarted';
    this.#options.log.warn({ ...namesOf(taps), mtu: wanted, before }, words);
    this.#write();
  }

  #apply(network: number, taps: Taps, mtu: number): boolean {
    try {
      this.changing.emit({ network, mtu });
      return true;
    } catch (error) {
      const fields = { ...namesOf(taps), error: (error as Error).message };
      this.#options.log.warn(fields, `cannot set the MTU of a TAP to ${mtu}`);
      return false;
    }
  }

  #reason({ encrypted }: Taps, before: number): string {
    const needed = before + this.#options.overhead(encrypted);
    return `the MTU of a TAP is lower than ${before}, because no path to another host carries packets of ${needed} bytes`;
  }

  /** Saves only MTUs below the configured value. */
  #write(): void {
    const lower = [...this.#taps.values()].filter(({ current, configured }) => current < configured);
    const taps = Object.fromEntries([
      ...this.#remembered,
      ...lower.map(({ key, current }) => [key, current] as const),
    ]);
    this.#file.write({ taps });
  }
}

/** The log fields of a network. Only a configured network has a single TAP that can be named. */
function namesOf({ key, network }: Taps): { readonly network: string; readonly tap?: string } {
  return ID.test(key) ? { network } : { network, tap: key };
}
