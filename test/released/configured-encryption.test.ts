/** A cluster of the previous release keeps its default network unencrypted, until an update encrypts it. */
import { join } from 'node:path';
import t from 'tap';
import { clusterApi } from '../../agent/cluster/enrolment/api.ts';
import { ENCRYPTED, UNENCRYPTED, encryptOverlay, launch, settingOf } from '../history/configured-networks.ts';
import { Operator } from '../history/operator.ts';
import { loadProgram } from '../history/program.ts';
import { buildProblem, buildRelease } from './build.ts';
import { PREVIOUS } from './samples.ts';

const skip = buildProblem(PREVIOUS) ?? false;
const loadRelease = () => loadProgram(join(buildRelease(PREVIOUS), '../../..'));

for (const access of ['closed', 'keyring'] as const) {
  await t.test(`a ${access} cluster is upgraded host by host`, { skip }, async (test) => {
    const [released, current] = [await loadRelease(), await loadProgram()];
    const operator = new Operator(test, access);
    const a = await launch(operator, 'a', operator.environmentOf(), released);
    const b = await launch(operator, 'b', access === 'closed' ? {} : operator.environmentOf(a), released);
    if (access === 'closed') {
      const { token } = await operator.ask(a, clusterApi.invite, {});
      await operator.ask(b, clusterApi.join, { token });
    }

    const c = await operator.add('c', a);
    test.same(settingOf(c), UNENCRYPTED, 'a new host fits hosts of the release');
    b.kill();
    await operator.wait(60);
    await test.rejects(encryptOverlay(operator, c), { message: /overlayd on a, b is older than 0.9.0/ });

    operator.cut(a);
    a.program = b.program = current;
    await operator.restart(a);
    test.same(settingOf(a), UNENCRYPTED, 'an upgraded host needs no peer to keep its setting');
    operator.cut();
    await operator.restart(b);
    await operator.wait(70);
    const all = [a, b, c, await operator.add('d', a)];
    for (const host of all) test.same(settingOf(host), UNENCRYPTED);

    test.match(await encryptOverlay(operator, c), { changed: true, unconfirmed: { length: 0 } });
    for (const host of [...all, await operator.add('e', a)]) test.same(settingOf(host), ENCRYPTED);
  });
}

await t.test('an upgraded host without a cluster founds an encrypted one', { skip }, async (test) => {
  const operator = new Operator(test);
  const a = await launch(operator, 'a', {}, await loadRelease());
  a.program = await loadProgram();
  await operator.restart(a);
  await operator.ask(a, clusterApi.init, {});
  test.same(settingOf(a), ENCRYPTED);
});
