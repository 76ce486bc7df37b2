/** Keeps published ports of services over a restart: if all hosts were down, there is no other copy. */
import { join } from 'node:path';
import { z } from 'zod';
import { SERVICE_PORTS_MAX } from '../../proto/networks/service-ports.ts';
import type { ServicePortRecord } from '../../proto/networks/service-ports.ts';
import type { Log } from '../base/log.ts';
import { keepDurably, readKept } from '../store/state-file.ts';

const port = z.int().min(1).max(65_535);
const fileSchema = z.object({
  version: z.literal(1),
  ports: z
    .array(
      z.object({
        network: z.string().regex(/^[0-9a-f]{32}$/),
        protocol: z.int().min(0).max(255),
        hostPort: port,
        port,
        name: z.string(),
        isClosed: z.boolean(),
        atMs: z.number(),
        by: z.string(),
      }),
    )
    .max(SERVICE_PORTS_MAX),
});

export class ServicePortFile {
  readonly #path: string;
  readonly #log: Pick<Log, 'error'>;

  constructor(stateDir: string, log: Pick<Log, 'error'>) {
    this.#path = join(stateDir, 'service-ports.json');
    this.#log = log;
  }

  /** Throws OverlaydError if it cannot be read. */
  read(): readonly ServicePortRecord[] {
    const file = readKept(this.#path, 'published ports', fileSchema, ({ message }, aside) =>
      this.#log.error(
        { error: message },
        `the published ports of services could not be read; the damaged file is now ${aside}, and they are restored from other hosts`,
      ),
    );
    return file?.ports ?? [];
  }

  /** Throws OverlaydError. Then the change must not be announced. */
  write(ports: readonly ServicePortRecord[]): void {
    keepDurably(this.#path, 'published ports', JSON.stringify({ version: 1, ports }));
  }
}
