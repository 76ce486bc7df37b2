/** Stores the hosts of the cluster with their states (agent/peers/down-hosts.ts). A damaged or missing file is never an error. */
import { join } from 'node:path';
import { z } from 'zod';
import type { Log } from '../base/log.ts';
import { readOrPutAside, replaceFile } from './state-file.ts';

const FILE = 'roster.json';
/** The latest time that a Date can hold. */
const TIME_MAX_MS = 8.64e15;

const entrySchema = z.object({
  name: z.string().min(1),
  ip: z.string(),
  /** The number of the last run of its daemon that this host has seen, in decimal. */
  epoch: z.string().regex(/^\d{1,20}$/),
  state: z.enum(['up', 'down', 'left']),
  /** When the state began: wall clock, ms since 1970. */
  sinceMs: z.number().min(0).max(TIME_MAX_MS),
});

const fileSchema = z.object({ version: z.literal(1), hosts: z.array(entrySchema) });

export type RosterEntry = Readonly<z.infer<typeof entrySchema>>;

export class RosterFile {
  readonly #path: string;
  readonly #log: Log;
  #isFailing = false;

  constructor(stateDir: string, log: Log) {
    this.#path = join(stateDir, FILE);
    this.#log = log;
  }

  read(): RosterEntry[] {
    const file = readOrPutAside(this.#path, fileSchema, ({ message }) =>
      this.#log.warn(
        { error: message },
        'the list of hosts could not be read; hosts that went down before this start are not listed',
      ),
    );
    return file?.hosts ?? [];
  }

  /** Returns false if the file could not be written. Only the first of consecutive failures is logged. */
  write(hosts: readonly RosterEntry[]): boolean {
    try {
      replaceFile(this.#path, JSON.stringify({ version: 1, hosts }));
      this.#isFailing = false;
    } catch (error) {
      if (!this.#isFailing)
        this.#log.warn({ error: (error as Error).message }, 'the list of hosts could not be written');
      this.#isFailing = true;
    }
    return !this.#isFailing;
  }
}
