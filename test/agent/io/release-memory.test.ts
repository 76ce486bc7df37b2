/** Program files are mapped whole while a process starts; little of them is needed afterwards. */
import { readFileSync } from 'node:fs';
import { brotliCompressSync, brotliDecompressSync } from 'node:zlib';
import tap from 'tap';
import { releaseMemory } from '../../../agent/io/release-memory.ts';
import { soakOk } from '../../soak.ts';

const filePagesKib = (): number =>
  Number(/^RssFile:\s+(\d+) kB$/m.exec(readFileSync('/proc/self/status', 'utf8'))?.[1]);

void tap.test('what only the start needed is given back, and what is used again comes back', async (t) => {
  const before = filePagesKib();
  t.equal(releaseMemory(), undefined);
  const after = filePagesKib();
  soakOk(t, after < before / 2, `${before} KiB of program files before, ${after} after`);
  t.equal(brotliDecompressSync(brotliCompressSync('as before')).toString(), 'as before');
});
