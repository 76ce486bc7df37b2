/** However a test file goes wrong, the run counts a failure. */
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import tap from 'tap';
import { countTap } from './tap-count.ts';

const RUN_FILE = fileURLToPath(new URL('../../test/run-file.sh', import.meta.url));
const TAP = `import t from '${import.meta.resolve('tap')}';`;

for (const [name, source, failed] of [
  ['passes', `${TAP} t.pass('fine')`, 0],
  ['fails', `${TAP} console.error('the log'); t.equal(1, 2)`, 1],
  ['cannot be loaded', 'import "./absent.js"', 1],
  ['tests nothing', '', 1],
  ['is killed in the middle of a line', `process.stdout.write('ok 1'); process.kill(process.pid, 9)`, 1],
] as const) {
  void tap.test(`a file that ${name}`, async (t) => {
    const folder = t.testdir({ 'a.mjs': source });
    const stream = join(folder, 'tier.tap');
    const done = spawnSync(RUN_FILE, [stream, '60', join(folder, 'a.mjs')], { encoding: 'utf8' });
    t.equal(done.status, failed);
    t.equal(countTap(readFileSync(stream, 'utf8')).failed, failed);
    t.equal(done.stdout.includes('the log'), name === 'fails');
  });
}
