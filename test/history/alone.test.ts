/** Which settings and which state let a host run alone, and how such a host gets into a cluster. */
import tap from 'tap';
import { adoptionApi } from '../../agent/cluster/enrolment/adoption-api.ts';
import { clusterApi } from '../../agent/cluster/enrolment/api.ts';
import { Operator, membersOn } from './operator.ts';
import { join, start } from './steps.ts';

await tap.test('a host that runs alone admits no machine of an open cluster', async (test) => {
  const user = new Operator(test, 'open');
  const a = user.machine('a');
  await start(user.world, a);
  const stranger = await user.add('b', a);
  await user.wait(30);

  test.match(await user.ask(a, clusterApi.show), { access: 'alone', encryptedByDefault: true });
  for (const { daemon } of [a, stranger]) test.equal(daemon!.swim.members().length, 1);
  test.equal(a.daemon!.notReady(), undefined);
});

await tap.test('"init --adopt" on a host that runs alone creates a cluster', async (test) => {
  const user = new Operator(test);
  const a = user.machine('a');
  await start(user.world, a);
  const { hosts } = await user.ask(a, adoptionApi.show);
  const confirmed = hosts.map(({ name, fingerprint = '' }) => ({ name, fingerprint }));
  await user.ask(a, adoptionApi.start, { hosts: confirmed });
  await user.wait(20);

  await join(user.world, user.machine('b'), (await user.ask(a, clusterApi.invite, {})).token);
  await user.wait(5);
  test.equal(membersOn(a), 'a b');
  test.equal(a.daemon!.swim.upCount, 2);
});

await tap.test('a member that has lost its state runs alone', async (test) => {
  const user = new Operator(test);
  const a = await user.add('a');
  const b = await user.add('b', a);
  b.kill();
  b.replaceDisk(false);
  b.environment = {};
  await user.restart(b);

  test.match(await user.ask(b, clusterApi.show), { access: 'alone' });
  test.equal(b.daemon!.swim.members().length, 1);
});
