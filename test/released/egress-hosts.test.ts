/** Host c runs the source of 0.5.0, which does not know `egress-via`, on the simulator of test/history. */
import { join } from 'node:path';
import t from 'tap';
import type { Test } from 'tap';
import { OBSTACLES, listOn, threeHosts, via } from '../history/egress-operator.ts';
import { loadProgram } from '../history/program.ts';
import type { Program } from '../history/program.ts';
import { buildProblem, buildRelease } from './build.ts';

const skip = buildProblem('71c9094') ?? false;
const LIST = 'internet@b';
let released: Program | undefined;

async function mixedHosts(test: Test) {
  const cluster = await threeHosts(test);
  const { operator, a, b, c } = cluster;
  c.program = released ??= await loadProgram(join(buildRelease('71c9094'), '../../..'));
  await operator.restart(c);
  const allHave = (list: string, message = `all hosts have ${list}`) =>
    test.strictSame([a, b, c].map(listOn), [list, list, list], message);
  return { ...cluster, allHave };
}

await t.test('the list returns after the release has recreated the network', { skip }, async (test) => {
  const { operator, a, c, create, update, recreate, typeFix, allHave } = await mixedHosts(test);
  await create(a, via(LIST));
  await recreate(c);
  allHave(LIST);
  test.match(await operator.doctor(a), /warn: network "red" got egress-via=internet@b .* only after/);
  await typeFix(a);
  test.notMatch(await operator.doctor(a), /only after/);
  await recreate(a, via('internet@a'));
  await recreate(c);
  allHave('internet@a', 'the last list counts');
  await update(a, { egressVia: 'none' });
  await recreate(c);
  allHave('none', 'a list that was turned off stays off');
});

await t.test('no command of the release during a partition loses the list', { skip }, async (test) => {
  const { operator, a, c, create, update, remove, recreate, heal, allHave } = await mixedHosts(test);
  await create(a);
  operator.cut(c);
  await update(a, { egressVia: LIST });
  await update(c, { guard: 'strict' });
  await update(c, { mesh: true });
  await heal();
  allHave(LIST, 'its concurrent updates have a higher revision');
  for (const creator of [c, a]) {
    operator.cut(c);
    await update(c, { policy: creator === c ? 'audit' : 'deny' });
    await recreate(c);
    await remove(c);
    await heal();
    await create(creator);
    allHave(LIST, `${creator.nodeName} creates the network after an update and two removals`);
  }
  test.match(await operator.doctor(a), /has kept egress-via=internet@b/);
});

await t.test('the list survives although its labels had no room for times', { skip }, async (test) => {
  const { a, c, create, update, recreate, allHave } = await mixedHosts(test);
  await create(a, { labels: Object.fromEntries(Array.from({ length: 15 }, (_, i) => [`k${i}`, 'v'])) });
  await update(a, { egressVia: LIST });
  await recreate(c);
  allHave(LIST);
});

await t.test('a successor on which the list cannot work is reported', { skip }, async (test) => {
  const { operator, a, b, c, create, recreate, typeFix, allHave } = await mixedHosts(test);
  const lost = /warn: network "red" lacks the option egress-via, but a removed .* had egress-via=internet@b/;
  await create(a, via(LIST));
  for (const [cause, spec] of Object.entries(OBSTACLES)) {
    await recreate(c, spec);
    allHave('none', cause);
    test.match(await operator.doctor(b), lost);
    await recreate(b);
    allHave(LIST, 'a recreation without that setting is the fix');
  }
  await recreate(c, { internal: true });
  await typeFix(a);
  test.notMatch(await operator.doctor(b), lost);
});
