import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { z } from 'zod';
import type { RestoredEndpoint } from '../../proto/view/endpoints.ts';
import type { Log } from '../base/log.ts';
import { readState, replaceFile } from '../store/state-file.ts';

/**
 * The endpoints of this host, kept over a restart, so that silent containers stay reachable before they send to the
 * new daemon. Only a hint: a damaged or missing file costs one ARP exchange.
 */
const fileSchema = z.object({
  version: z.literal(1),
  endpoints: z
    .array(z.object({ vni: z.int(), mac: z.int(), ips: z.array(z.string()).max(16) }))
    .max(1_000_000),
});

export class EndpointFile {
  readonly #path: string;
  readonly #log: Log;
  #written = '';

  constructor(stateDir: string, log: Log) {
    mkdirSync(stateDir, { recursive: true, mode: 0o700 });
    this.#path = join(stateDir, 'endpoints.json');
    this.#log = log;
  }

  read(): readonly RestoredEndpoint[] {
    const file = readState(this.#path, fileSchema, ({ message }) =>
      this.#log.warn(
        { error: message },
        'the list of endpoints could not be read; endpoints will be learned again',
      ),
    );
    return file?.endpoints ?? [];
  }

  /** Writes if something changed. False: it failed. */
  write(endpoints: Iterable<RestoredEndpoint>): boolean {
    const text = JSON.stringify({ version: 1, endpoints: [...endpoints] });
    if (text === this.#written) return true;
    try {
      replaceFile(this.#path, text);
      this.#written = text;
    } catch (error) {
      this.#log.warn({ error: (error as Error).message }, 'the list of endpoints could not be written');
    }
    return text === this.#written;
  }
}
