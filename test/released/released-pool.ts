/** Loads the address pool of a release for the simulations, and translates the names that have changed. */
import { pathToFileURL } from 'node:url';
import type { SavedPool } from '../../proto/ipam/state/saved.ts';
import type { RecordWrite } from '../../proto/ipam/pool/publication.ts';
import type { RangePool, RangePoolOptions } from '../../proto/ipam/pool/range-pool.ts';

const NEW_NAMES = new Map([
  ['closed', 'takenOver'],
  ['isEndless', 'isLeaseless'],
  ['expendable', 'prunable'],
]);
const OLD_NAMES = new Map(Array.from(NEW_NAMES, ([before, now]) => [now, before]));

function renamed<T>(value: T, names: ReadonlyMap<string, string>): T {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return value;
  if (value instanceof Map)
    return new Map(Array.from(value, ([key, part]) => [key, renamed(part, names)])) as T;
  const entries = Object.entries(value).map(([key, part]) => [names.get(key) ?? key, renamed(part, names)]);
  return Object.fromEntries(entries) as T;
}

/** `program` is the main.js of release 0.3.0 or 0.4.0. */
export async function releasedPoolClass(program: string): Promise<typeof RangePool> {
  const module = new URL('../proto/ipam/range-pool.js', pathToFileURL(program));
  const released = (await import(module.href)) as { RangePool: typeof RangePool };
  return class extends released.RangePool {
    declare readonly holding: RangePool['view'];

    constructor(now: number, options: RangePoolOptions, saved?: SavedPool) {
      super(now, options, renamed(saved, OLD_NAMES));
    }

    override get view(): RangePool['view'] {
      // These releases keep the state of both protocols in one object.
      const { holding } = this;
      return Object.assign(holding, { lease: holding, closed: holding });
    }

    override flush(now: number, save: (saved: SavedPool) => void): RecordWrite[] {
      return super.flush(now, (saved) => save(renamed(saved, NEW_NAMES)));
    }
  };
}
