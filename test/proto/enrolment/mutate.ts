/** Random damage to valid input, for fuzz tests. */
import type { Rng } from '../../../proto/env.ts';
import { below } from '../../../proto/rng.ts';

const EDGE_BYTES = [0, 1, 4, 16, 0x7f, 0x80, 0xff];

/** Returns a copy with one to three bytes changed or inserted, ranges removed, or the end cut off. */
export function mutate(rng: Rng, valid: Uint8Array): Uint8Array {
  const bytes = [...valid];
  for (let left = 1 + below(rng, 3); left > 0; left--) {
    const at = below(rng, bytes.length);
    const kind = below(rng, 6);
    if (kind === 0) bytes.length = at;
    else if (kind === 1) bytes.splice(at, 1 + below(rng, 8));
    else if (kind === 2) bytes.splice(at, 0, below(rng, 256));
    else if (kind === 3) bytes[at] = EDGE_BYTES[below(rng, EDGE_BYTES.length)]!;
    else bytes[at] = (bytes[at] ?? 0) ^ (1 << below(rng, 8));
  }
  return Uint8Array.from(bytes);
}
