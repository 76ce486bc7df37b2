/** `npm run bench:publish`: writes the figures of bench/results/targets.json into the documents. */
import { readFileSync, writeFileSync } from 'node:fs';
import { PROGRAM_ROOT } from '../agent/platform/base/program-root.ts';
import { readRuns, withFigures, withHeadlines } from './targets/published.ts';

const runs = readRuns(new URL('bench/results/targets.json', PROGRAM_ROOT));
for (const [path, update] of [
  ['docs/reference/benchmarks.md', withFigures],
  ['README.md', withHeadlines],
] as const) {
  const page = new URL(path, PROGRAM_ROOT);
  writeFileSync(page, update(readFileSync(page, 'utf8'), runs));
}
