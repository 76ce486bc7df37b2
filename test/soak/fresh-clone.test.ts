/** The README's two commands install, build and run a fresh copy of the source with this job's Node.js. */
import tap from 'tap';
import { run } from '../../agent/demo/process.ts';
import { netnsTest } from '../netns/guard.ts';
import { copySource } from './source-copy.ts';

tap.setTimeout(0);

netnsTest('npm runs the demo and the tests in a fresh clone', ['git', 'iptables'], async (t) => {
  const clone = t.testdir();
  copySource(clone);
  const npm = async (...args: string[]): Promise<string> => {
    const { status, stdout, stderr } = await run(['env', '-C', clone, 'npm', ...args], 900_000);
    t.equal(status, 0, `npm ${args.join(' ')}`, { stdout, stderr });
    return stdout;
  };
  t.match(await npm('run', 'demo'), /kill -9 \d+\n.*\n.*the same connection continues/);
  t.match(await npm('exec', 'overlayd', 'version'), `(node ${process.version})`);
  // The soak suite runs each file of the quick suite with this Node.js, so one file is enough for the runner.
  t.match(await npm('test', '--', 'runner/tap-count'), / passed, 0 failed, 0 skipped/);
});
