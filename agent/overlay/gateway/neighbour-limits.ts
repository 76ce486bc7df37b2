/**
 * Raises the limits of the kernel's neighbour tables, and reports a table that is nearly full or overflows.
 *
 * A container needs one entry for each container that it talks to, and all namespaces of a machine share
 * 1,024 by default. One burst of connections fills them, so the limits are raised in advance. They are never
 * lowered again, because containers and other programs may depend on them by then.
 */
import { totalmem } from 'node:os';
import { everySeconds } from '../../platform/base/beat.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { WARN_SHARE, limitFinding } from '../../platform/base/findings/limits.ts';
import type { LimitCounter } from '../../platform/base/findings/limits.ts';
import type { Log } from '../../platform/base/log.ts';
import { setting } from '../../platform/base/setting.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import { readNeighbourTables, setNeighbourLimits } from '../../platform/io/netlink/neighbour-tables.ts';
import type { NeighbourTable } from '../../platform/io/netlink/neighbour-tables.ts';

/** This is enough for a Node's 110 pods with 2,000 peers each. */
const ENTRIES_MAX = 262_144;
/** An entry takes 0.5 to 1 KiB, so a full table takes at most about 6 % of the memory. */
const MEMORY_BYTES_PER_ENTRY = 16_384;
const CHECK_SECONDS = 30;

const MACHINE = { read: readNeighbourTables, set: setNeighbourLimits, memoryBytes: totalmem };

export class NeighbourLimitsFeature implements Feature {
  readonly limitCounters: readonly LimitCounter[];
  readonly close = everySeconds(CHECK_SECONDS, () => this.#check());
  readonly #machine: typeof MACHINE;
  readonly #mayRaise: boolean;
  readonly #wanted: number;
  readonly #log: Log;
  readonly #tables = new Map<4 | 6, CheckedTable>();
  readonly #atStart: ReadonlyMap<4 | 6, NeighbourTable>;

  constructor(mayRaise: boolean, log: Log, machine: typeof MACHINE = MACHINE) {
    this.#machine = machine;
    this.#mayRaise = mayRaise;
    this.#log = log;
    const fitting = Math.ceil(machine.memoryBytes() / MEMORY_BYTES_PER_ENTRY / 1_024) * 1_024;
    this.#wanted = Math.min(ENTRIES_MAX, fitting);
    this.#check();
    this.#atStart = new Map(this.#tables);
    this.limitCounters = Array.from(this.#atStart, ([family, atStart]) => ({
      count: () => this.#tables.get(family)!.overflows - atStart.overflows,
      finding: () =>
        this.#finding(
          this.#tables.get(family)!,
          'has overflowed, so packets to further neighbours were dropped',
        ),
    }));
  }

  /** Reads the tables again, so that the doctor gets current results from `limits` and `limitCounters`. */
  findings(): Finding[] {
    this.#check();
    return [];
  }

  /** Without a forced collection, the entries are permanent ones. */
  limits(): Finding[] {
    return [...this.#tables.values()]
      .filter(({ entries, hard }) => entries >= hard * WARN_SHARE)
      .filter((table) => table.forcedCollections > (this.#atStart.get(table.family)?.forcedCollections ?? 0))
      .map((table) => this.#finding(table, 'is nearly full'));
  }

  #check(): void {
    for (const table of this.#machine.read()) this.#tables.set(table.family, this.#raise(table));
  }

  #raise(table: NeighbourTable): CheckedTable {
    const [soft, hard] = [Math.max(table.soft, this.#wanted / 2), Math.max(table.hard, this.#wanted)];
    if (soft === table.soft && hard === table.hard) return table;
    const obstacle = this.#mayRaise
      ? this.#machine.set(table.family, { soft, hard })
      : `${setting('raise-neighbour-limits')} is off`;
    if (obstacle !== undefined) return { ...table, obstacle };
    this.#log.info(
      {},
      `raised the limits of the kernel's IPv${table.family} neighbour table from ${table.soft} and ${table.hard} to ${soft} and ${hard} (gc_thresh2 and gc_thresh3)`,
    );
    return { ...table, soft, hard };
  }

  #finding({ family, soft, hard, obstacle }: CheckedTable, state: string): Finding {
    const advised = Math.max(this.#wanted, 2 * hard);
    const name = `net.ipv${family}.neigh.default.gc_thresh`;
    const why = obstacle === undefined ? '' : `overlayd cannot raise the limit, because ${obstacle}. `;
    return limitFinding(
      `the kernel's IPv${family} neighbour table ${state}; this machine and all its containers share ${hard} entries`,
      `${why}Run "sysctl -w ${name}2=${Math.max(soft, Math.ceil(advised / 2))} ${name}3=${advised}" on the machine itself, and put both settings into /etc/sysctl.d.`,
    );
  }
}

/** `obstacle` is the reason why the limits are lower than overlayd wants them. */
type CheckedTable = NeighbourTable & { readonly obstacle?: string };
