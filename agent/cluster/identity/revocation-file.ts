/**
 * `revocations.json`: the signed revocations. With it, a host that starts while all others are down still
 * refuses a revoked host.
 */
import { z } from 'zod';
import type { SavedRevocation } from '../../../proto/state/trust/revocations.ts';
import type { Log } from '../../platform/base/log.ts';
import { StateFile, intactEntries, listUnder } from '../../platform/store/state-file.ts';
import type { StateFormat } from '../../platform/store/state-file.ts';

const revocationSchema = z
  .object({ word: z.base64(), takenMs: z.number().min(0), ageMs: z.int().min(0).optional() })
  .transform(({ word, ...times }) => ({ bytes: new Uint8Array(Buffer.from(word, 'base64')), ...times }));

const REVOCATION_FILE: StateFormat<readonly SavedRevocation[]> = {
  name: 'revocations.json',
  subject: 'the list of revoked hosts',
  ...listUnder('words', z.array(revocationSchema).max(65_536)),
  encode: (saved) => ({
    words: saved.map(({ bytes, ...times }) => ({ word: Buffer.from(bytes).toString('base64'), ...times })),
  }),
  writing: 'durable',
  ifDamaged: 'set-aside',
  salvage: (text) => intactEntries(text, revocationSchema),
  consequence: 'its intact entries are kept, and the rest will be fetched from other hosts',
};

const NO_VERSION = -1;

export class RevocationFile {
  readonly #file: StateFile<readonly SavedRevocation[]>;
  readonly #log: Log;
  #writtenVersion: number | undefined;

  constructor(stateDir: string, log: Log) {
    this.#file = new StateFile(stateDir, REVOCATION_FILE, log);
    this.#log = log;
  }

  get path(): string {
    return this.#file.path;
  }

  read(): readonly SavedRevocation[] {
    return this.#file.read();
  }

  /** Stores revocations that are about to be issued. Throws OverlaydError. */
  writeAhead(revocations: readonly SavedRevocation[]): void {
    this.#file.write(revocations);
  }

  /** Writes the file in the background if `version` has changed. Without a revocation, it is not created. */
  write(version: number, saved: () => readonly SavedRevocation[]): void {
    if (version === this.#writtenVersion) return;
    const revocations = saved();
    const isNeeded = revocations.length > 0 || this.#writtenVersion !== undefined;
    this.#writtenVersion = version;
    if (!isNeeded) return;

    this.#file.writeLater(revocations, (err) => {
      if (err === undefined) return;
      this.#writtenVersion = NO_VERSION;
      this.#log.error(
        { err },
        'revocations could not be saved; after a restart they are fetched from other hosts again',
      );
    });
  }
}
