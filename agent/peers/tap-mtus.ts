import { z } from 'zod';
import { dropOldest } from '../../proto/maps.ts';
import { ipFamily } from '../config/address.ts';
import type { NetworkConfig, RunConfig } from '../config/run-config.ts';
import { SEAL_BYTES, vxlanOverhead } from '../config/underlay.ts';
import type { Log } from '../base/log.ts';
import { StateFile } from '../store/state-file.ts';
import type { StateFormat } from '../store/state-file.ts';

/**
 * Sets the MTU of each network's TAPs, and so of its containers: the configured value, or less if no path to any host
 * of the network has supported that for a while. It is raised again, up to the configured value, when a path has
 * supported more for a long time.
 *
 * The result is saved in the state folder, so that a new TAP has the right MTU before its first container and the first
 * probe. Lowering the MTU of a macvlan parent lowers its children's at once; raising it does not affect them. So both
 * changes are delayed, and packet loss is prevented by the packet core instead (core-wasm/stages/clamp.ts and others).
 *
 * All TAPs of a network have the same MTU, including those in containers: that of the widest path, because the core
 * fits packets to narrower ones. It is at least 1,280; below, the kernel would remove IPv6 from the interface.
 */
const LOWER_AFTER_MS = 20_000;
const RAISE_AFTER_MS = 300_000;
/** Below this MTU the kernel removes IPv6 with all addresses from an interface (RFC 8200 §5). */
const LEAST_MTU = 1_280;
/** Limit of remembered networks that are not joined now and had a lower MTU. */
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
  /** Configured networks; their index is their position. */
  readonly networks: readonly Pick<NetworkConfig, 'name' | 'tap' | 'mtu' | 'encrypted'>[];
  /** Encapsulation overhead of such a network, bytes. */
  readonly overhead: (encrypted: boolean) => number;
  readonly stateDir: string;
  readonly log: Log;
}

/** MTUs of the TAPs, initially from earlier runs. */
export function openTapMtus({ networks, dataPathAddr, stateDir }: RunConfig, log: Log): TapMtus {
  const outside = vxlanOverhead(ipFamily(dataPathAddr));
  const overhead = (encrypted: boolean): number => outside + (encrypted ? SEAL_BYTES : 0);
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
  /** The pending MTU, and since when. */
  wanted: number;
  sinceMs: number;
}

export class TapMtus {
  readonly #options: TapMtusOptions;
  readonly #file: StateFile<{ taps: Record<string, number> }>;
  /** By the network's index in the data path. */
  readonly #taps = new Map<number, Taps>();
  /** MTUs of networks that are not joined now, by id. */
  readonly #remembered: Map<string, number>;
  #set: ((network: number, mtu: number) => void) | undefined;

  constructor(options: TapMtusOptions) {
    this.#options = options;
    this.#file = new StateFile(options.stateDir, MTU_FILE, options.log);
    const known = this.#file.read().taps;
    for (const [index, { tap, ...facts }] of options.networks.entries())
      this.#put(index, tap, facts, known[tap]);
    this.#remembered = new Map(Object.entries(known).filter(([key]) => ID.test(key)));
  }

  /** A network was joined under this index. Nothing uses it yet, so the `proven` path MTU applies at once. */
  add(index: number, facts: JoinedFacts, proven: readonly (number | undefined)[]): void {
    const { id } = facts;
    const taps = this.#put(index, id, facts, this.#remembered.get(id));
    const isRemembered = this.#remembered.delete(id);
    taps.current = Math.min(taps.current, this.#wanted(taps, proven));
    taps.wanted = taps.current;
    this.#sayIfLower(taps);
    if (!isRemembered && taps.current < taps.configured) this.#write();
  }

  /** The network has a new id or name. */
  rename(index: number, id: string, name: string): void {
    const taps = this.#taps.get(index);
    if (taps === undefined) return;
    const isMoved = taps.key !== id && taps.current < taps.configured;
    taps.key = id;
    taps.network = name;
    if (isMoved) this.#write();
  }

  /** The network was left. Its current MTU is used when it is joined again. */
  remove(index: number): void {
    const taps = this.#taps.get(index);
    if (taps === undefined) return;
    this.#taps.delete(index);
    if (taps.current === taps.configured) return;
    this.#remembered.set(taps.key, taps.current);
    dropOldest(this.#remembered, REMEMBERED_MAX);
  }

  /** Whether the network's MTU is managed here. */
  has(network: number): boolean {
    return this.#taps.has(network);
  }

  /** The MTU for a network's TAPs. */
  mtu(network: number): number {
    return this.#taps.get(network)?.current ?? 0;
  }

  /** Sets the function that changes the MTU of all TAPs of a network, or throws. Call when the TAPs are open. */
  onChange(set: (network: number, mtu: number) => void): void {
    this.#set = set;
    for (const taps of this.#taps.values()) this.#sayIfLower(taps);
  }

  /** An MTU waits for its delay to pass. */
  get isPending(): boolean {
    for (const { wanted, current } of this.#taps.values()) if (wanted !== current) return true;
    return false;
  }

  /** Call with the proven path MTU of each network: after a change, and regularly while `isPending`. */
  look(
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

  #sayIfLower(taps: Taps): void {
    const { configured, current } = taps;
    if (current < configured)
      this.#options.log.warn({ ...namesOf(taps), mtu: current }, this.#reason(taps, configured));
  }

  /** Uses the widest path, because the packet core adapts to narrower ones. Unknown: no change. */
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
    try {
      this.#set?.(network, wanted);
    } catch (error) {
      this.#options.log.warn(
        { ...namesOf(taps), error: (error as Error).message },
        `the MTU of a TAP should be ${wanted}, but could not be set`,
      );
      return;
    }
    taps.current = wanted;
    const words =
      wanted < before
        ? this.#reason(taps, before)
        : 'the MTU of a TAP was raised: paths take more than before; containers that run on a macvlan keep theirs until they are restarted';
    this.#options.log.warn({ ...namesOf(taps), mtu: wanted, before }, words);
    this.#write();
  }

  #reason({ encrypted }: Taps, before: number): string {
    const needed = before + this.#options.overhead(encrypted);
    return `the MTU of a TAP is lower than ${before}, because no path to another host takes packets of ${needed} bytes`;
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

/** For the log, because such a network can have several TAPs. */
function namesOf({ key, network }: Taps): { readonly network: string; readonly tap?: string } {
  return ID.test(key) ? { network } : { network, tap: key };
}
