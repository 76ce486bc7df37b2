/** The files that are made from the code are current. */
import { existsSync, readFileSync } from 'node:fs';
import tap from 'tap';
import { PROGRAM_ROOT } from '../../../agent/platform/base/program-root.ts';
import { renderPages } from '../../../agent/reference/pages.ts';

void tap.test('generated pages are current', async (t) => {
  for (const [path, text] of await renderPages()) {
    const file = new URL(path, PROGRAM_ROOT);
    const isCurrent = existsSync(file) && readFileSync(file, 'utf8') === text;
    t.ok(isCurrent, isCurrent ? path : `${path} is stale: run "npm run docs" and commit the result`);
  }
});
