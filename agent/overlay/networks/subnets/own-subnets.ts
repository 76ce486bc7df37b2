/**
 * `own-subnets.json`: the subnets that this host's operator has given to networks, by creating a network here
 * or by naming its subnet. The gateway applies its precautions against other hosts' definitions only to the
 * other subnets.
 *
 * The creator in a network's record cannot serve for this, because any member can write that record.
 */
import { z } from 'zod';
import type { Log } from '../../../platform/base/log.ts';
import { Signal } from '../../../platform/base/signal.ts';
import { StateFile } from '../../../platform/store/state-file.ts';
import type { StateFormat } from '../../../platform/store/state-file.ts';

/**
 * Docker names a subnet before its network exists, so subnets without a network are forgotten only beyond
 * this number.
 */
const UNUSED_MAX = 64;

const FORMAT: StateFormat<readonly string[] | undefined> = {
  name: 'own-subnets.json',
  subject: "the subnets of this host's operator",
  schema: z.object({ subnets: z.array(z.string()) }).transform(({ subnets }) => subnets),
  encode: (subnets) => ({ subnets }),
  empty: undefined,
  writing: 'durable',
  ifDamaged: 'ignore',
  consequence: '"overlayd doctor" names the subnets that must be confirmed again',
};

export class OwnSubnets {
  readonly changed = new Signal();
  readonly #file: StateFile<readonly string[] | undefined>;
  #subnets: ReadonlySet<string>;

  /**
   * `createdHere` lists the subnets of the stored networks that name this host as their creator. That list
   * replaces a missing file.
   */
  constructor(stateDir: string, createdHere: readonly string[], log: Log) {
    this.#file = new StateFile(stateDir, FORMAT, log);
    const stored = this.#file.read();
    this.#subnets = new Set(stored ?? createdHere);
    try {
      if (stored === undefined) this.#file.write(createdHere);
    } catch (err) {
      log.warn({ err }, `cannot write ${FORMAT.subject}`);
    }
  }

  has(subnet: string): boolean {
    return this.#subnets.has(subnet);
  }

  /** `inUse` returns the subnets of all networks. Throws OverlaydError, and then nothing has changed. */
  add(subnets: readonly string[], inUse: () => readonly string[]): void {
    if (subnets.every((subnet) => this.has(subnet))) return;
    const used = new Set(inUse());
    const before = [...this.#subnets];
    const unused = before.filter((subnet) => !used.has(subnet)).slice(-UNUSED_MAX);
    const all = new Set([...before.filter((subnet) => used.has(subnet)), ...unused, ...subnets]);
    this.#file.write([...all]);
    this.#subnets = all;
    this.changed.emit();
  }
}
