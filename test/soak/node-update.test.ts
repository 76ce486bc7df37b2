/**
 * The program starts after Node.js was replaced by another release. V8 may accept the code cache of another
 * release, and then crashes.
 */
import { execFileSync, spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import tap from 'tap';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';

const PACKAGING = fileURLToPath(new URL('packaging/', PROGRAM_ROOT));

void tap.test('the daemon and the commands start after an update and a downgrade of Node.js', async (t) => {
  const directory = t.testdir();
  const program = join(directory, 'program');
  const node = join(directory, 'node');
  const install = (release: string): unknown =>
    execFileSync(join(PACKAGING, 'node.sh'), [release, directory]);
  install('26.0');
  execFileSync(node, [join(PACKAGING, 'copy-program.js'), program]);
  for (const release of ['26', '26.0']) {
    install(release);
    for (const [role, ...args] of [
      ['daemon', 'run', '--help'],
      ['client', '--help'],
    ]) {
      const cache = (): Buffer => readFileSync(join(program, `build/bundle/${role}-node26.cache`));
      const start = (): unknown => {
        const { status, signal } = spawnSync(node, [join(program, 'build/agent/main.js'), ...args], {
          env: {},
        });
        return signal ?? status;
      };
      const before = cache();
      t.equal(start(), 0, `the ${role} starts on ${release}`);
      const renewed = cache();
      t.notOk(renewed.equals(before), 'the first start renews the cache');
      t.equal(start(), 0);
      t.ok(cache().equals(renewed), 'the second start keeps the cache');
    }
  }
});
