/** `overlayd demo --services` as people see it. The other demo is what the first screen runs; its steps are tests of their own here. */
import { fileURLToPath } from 'node:url';
import { run } from '../../agent/demo/process.ts';
import { netnsTest } from './guard.ts';

const MAIN = fileURLToPath(new URL('../../agent/main.js', import.meta.url));
const LIMIT_MS = 500_000;

netnsTest(
  'a port on every host, while containers and hosts fail',
  ['ping', 'iptables', 'sysctl'],
  async (t) => {
    const { status, stdout, stderr } = await run([process.execPath, MAIN, 'demo', '--services'], LIMIT_MS);
    t.equal(status, 0, stdout + stderr);
    const answers = stdout.split('\n').filter((line) => line.startsWith('   http://10.77.0.'));
    t.equal(answers.length, 8);
    t.match(answers[2], /× h1c1 \(saw 10\.77\.0\.4\), \d+ × h2c1 .*× h3c1 /);
    t.match(answers.at(-1), /on h2: 30 × h2c1 \(saw 10\.77\.0\.4\)$/);
  },
);
