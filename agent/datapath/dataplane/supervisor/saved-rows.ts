/** Implements `SavedRows` (flow-cache.ts) on the connection file. */
import { monotonicMs } from '../../../platform/base/clock.ts';
import { addressOf } from '../../../platform/io/libc.ts';
import { mapKernelRows } from '../flow-cache-memory.ts';
import type { SavedRows } from '../flow-cache.ts';
import { mapConnections } from '../shared/connection-file.ts';
import type { ConnectionFile } from '../shared/connection-file.ts';
import { constant, loadCore } from '../shared/core.ts';
import type { CoreConstants } from '../shared/core-exports.ts';

export class RowsInFile implements SavedRows {
  readonly #file: ConnectionFile;
  readonly #mapIdAt: number;
  readonly #lastBalancedAt: number;

  constructor(file: ConnectionFile, constants: CoreConstants) {
    this.#file = file;
    this.#mapIdAt = constant(constants, 'CONNECTION_KERNEL_ROWS') - constant(constants, 'CONNECTION_BASE');
    this.#lastBalancedAt = constant(constants, 'CONNECTION_LAST_BALANCED');
  }

  get mapId(): number {
    return this.#file.readWord(this.#mapIdAt);
  }

  set mapId(id: number) {
    this.#file.writeWord(this.#mapIdAt, id);
  }

  get needsSeal(): boolean {
    return this.mapId !== 0 && this.#file.readWord(this.#lastBalancedAt) !== 0;
  }

  /** The packet thread may be running, dead or not started, so a core of its own does the work. */
  seal(map: number): number {
    const core = loadCore();
    const base = addressOf(core.bytes);
    mapConnections(core, base, this.#file.fd);
    mapKernelRows(core, base, map);
    core.exports.tick(Math.floor(monotonicMs()));

    this.#file.reserve(core);
    return core.exports.sealKernelRows();
  }
}
