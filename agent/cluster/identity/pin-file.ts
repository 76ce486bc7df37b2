/**
 * `identities.json`: the pinned key of each host, and the lowest epoch of its records that is accepted.
 * Without the file, the first host to use a name after a restart would be taken for its owner, and replayed
 * records would be taken for new.
 */
import { z } from 'zod';
import type { Pin } from '../../../proto/state/trust/identities.ts';
import type { Log } from '../../platform/base/log.ts';
import { StateFile, intactEntries, listUnder } from '../../platform/store/state-file.ts';
import type { StateFormat } from '../../platform/store/state-file.ts';

const pinSchema = z
  .object({
    name: z.string().min(1),
    key: z.string().regex(/^[0-9a-f]{64}$/),
    epoch: z.string().regex(/^[0-9]{1,19}$/),
  })
  .transform(({ name, key, epoch }): Pin => ({ name, keyHex: key, minEpoch: BigInt(epoch) }));

const PIN_FILE: StateFormat<readonly Pin[]> = {
  name: 'identities.json',
  subject: 'the list of known identities',
  ...listUnder('hosts', z.array(pinSchema).max(65_536)),
  encode: (pins) => ({
    hosts: pins.map(({ name, keyHex, minEpoch }) => ({ name, key: keyHex, epoch: `${minEpoch}` })),
  }),
  writing: 'durable',
  ifDamaged: 'set-aside',
  salvage: (text) => intactEntries(text, pinSchema),
  consequence: 'its intact entries are kept, and the next key seen of any other host is pinned',
};

const NO_VERSION = -1;

export class PinFile {
  readonly #file: StateFile<readonly Pin[]>;
  readonly #log: Log;
  #writtenVersion = NO_VERSION;
  #isFailing = false;

  constructor(stateDir: string, log: Log) {
    this.#file = new StateFile(stateDir, PIN_FILE, log);
    this.#log = log;
  }

  get path(): string {
    return this.#file.path;
  }

  read(): readonly Pin[] {
    return this.#file.read();
  }

  /** Writes the file in the background if `version` has changed, or if the last write has failed. */
  write(version: number, pins: Iterable<Pin>): void {
    if (version === this.#writtenVersion) return;
    this.#writtenVersion = version;

    this.#file.writeLater([...pins], (err) => {
      const wasFailing = this.#isFailing;
      this.#isFailing = err !== undefined;
      if (err === undefined) return;

      this.#writtenVersion = NO_VERSION;
      if (!wasFailing) this.#log.warn({ err }, `${PIN_FILE.subject} could not be written`);
    });
  }
}
