/** Host `old` runs the source of 0.7.0 among 33 simulated hosts, whose interest records are rounded. */
import { join } from 'node:path';
import t from 'tap';
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import { LargeCluster } from '../history/large-cluster.ts';
import { loadProgram } from '../history/program.ts';
import { buildProblem, buildRelease } from './build.ts';

const skip = buildProblem('176d79d') ?? false;

await t.test('0.7.0 shows a lower bound, and refuses to remove a used network', { skip }, async (test) => {
  const cluster = new LargeCluster(test);
  const { user } = cluster;
  const outsider = await cluster.found();
  const b = await cluster.add('b');
  const old = await cluster.add('old', await loadProgram(join(buildRelease('176d79d'), '../../..')));
  await cluster.growTo(33);
  for (const host of [b, b, b]) await user.run(host);
  await user.wait(5);

  test.strictSame(await cluster.usesOn(old), [
    { host: 'b', endpoints: 1, names: [], attached: false, away: false },
  ]);
  await test.rejects(user.ask(old, networksApi.remove, undefined, 'red'), { code: 'OVL_NETWORK_IN_USE' });

  for (const host of [old, old]) await user.run(host);
  await user.wait(5);
  for (const host of [outsider, b]) {
    test.match(await cluster.usesOn(host), [
      { host: 'b', endpoints: 3, names: { length: 3 }, atLeast: undefined },
      { host: 'old', endpoints: 2, names: { length: 2 }, atLeast: undefined },
    ]);
  }
});
