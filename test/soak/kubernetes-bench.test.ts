/**
 * Runs one short round of the benchmark's rows for pods, applications and a busy host. No ratio is judged.
 * The command itself is not run, because it takes the CPU from other tests, and keeps the machine's CPUs from halting.
 */
import tap from 'tap';
import { COMPARISONS } from '../../bench/targets/comparisons.ts';
import { runRounds } from '../../bench/targets/rounds.ts';
import { kubernetesProblem } from '../kubernetes/cluster.ts';
import { testbedFor } from '../netns/cluster.ts';
import { missing, rootTest } from '../netns/guard.ts';

tap.setTimeout(600_000);

rootTest(
  'the benchmark measures pods, applications and a busy host',
  kubernetesProblem() ?? missing(['iperf3', 'nginx', 'redis-server', 'wrk']),
  async (t) => {
    const rows = COMPARISONS.filter(({ id }) => /^(pods|apps-encrypted|busy)\//.test(id));
    const { values, failures } = await runRounds(rows, {
      runs: 1,
      seconds: 1,
      limitMs: Infinity,
      testbed: testbedFor(t).testbed,
      cpu: { usageSeconds: () => 0 },
      progress: (line) => t.comment(line),
    });
    t.strictSame(failures, []);
    t.equal(values.size, 13);
    for (const [{ id }, { subject, reference }] of values) {
      t.ok(subject[0]?.value && reference[0]?.value, `both sides of ${id} carry traffic`);
    }
  },
);
