/** The files that are made from the code are current. */
import { existsSync, readFileSync } from 'node:fs';
import tap from 'tap';
import { PROGRAM_ROOT } from '../../../agent/platform/base/program-root.ts';
import { METRICS } from '../../../agent/reference/metrics.ts';
import { renderPages } from '../../../agent/reference/pages.ts';

void tap.test('generated pages are current', async (t) => {
  for (const [path, text] of renderPages()) {
    const file = new URL(path, PROGRAM_ROOT);
    const isCurrent = existsSync(file) && readFileSync(file, 'utf8') === text;
    t.ok(isCurrent, isCurrent ? path : `${path} is stale: run "npm run docs" and commit the result`);
  }
});

void tap.test('the name of a metric tells its type, as the page says', async (t) => {
  t.strictSame(
    METRICS.filter(({ name, type }) => type !== (name.endsWith('_total') ? 'counter' : 'gauge')),
    [],
  );
});
