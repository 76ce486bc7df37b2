/** The roles that tokens give by default, and which removed hosts join again by themselves. */
import t from 'tap';
import type { Test } from 'tap';
import { clusterApi } from '../../agent/cluster/enrolment/api.ts';
import { joinInstructions } from '../../agent/cluster/enrolment/cli/invite.ts';
import type { InviteRequest } from '../../agent/cluster/enrolment/schemas.ts';
import { identityApi } from '../../agent/cluster/identity/api.ts';
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import { removalApi } from '../../agent/overlay/removal/api.ts';
import { RECENT_MS } from '../../proto/state/trust/revocation-ages.ts';
import type { Host } from './host.ts';
import { Operator, membersOn } from './operator.ts';
import { join } from './steps.ts';

const STAYS_OUT = /an operator has removed this host.*overlayd leave --forget/;
const keyOf = ({ daemon }: Host): string => daemon!.identities.keyHex;

/** The instance has the token in its configuration. */
async function groupOf(test: Test) {
  const user = new Operator(test);
  const a = await user.add('a');
  await user.ask(a, networksApi.create, { name: 'red' });
  const { token } = await user.ask(a, clusterApi.invite, { reusable: true, ephemeral: true });
  const w = user.machine('w');
  await join(user.world, w, token);
  await user.wait(5);
  return { user, a, w, token, key: keyOf(w) };
}

await t.test('a reusable token admits workers with all networks, unless it says admin', async (test) => {
  const { user, a, w } = await groupOf(test);
  test.ok(await user.run(w), 'the instance runs a container');
  await test.rejects(user.ask(w, networksApi.create, { name: 'blue' }), { code: 'OVL_NOT_ADMIN' });

  const reusable = { reusable: true, ttlSeconds: 60 };
  const invite = (request: InviteRequest) => user.ask(a, clusterApi.invite, request);
  const networksOf = async (request: InviteRequest) => (await invite(request)).allowedNetworks;
  test.same(await networksOf(reusable), ['*']);
  test.same(await networksOf({ ...reusable, allowedNetworks: ['red'] }), ['red']);
  test.same(await networksOf({ admin: false }), ['*']);
  for (const request of [{}, { admin: true }, { ...reusable, admin: true }])
    test.equal(await networksOf(request), undefined, JSON.stringify(request));
  for (const wrong of [
    { worker: false },
    { admin: true, worker: true },
    { admin: true, allowedNetworks: [] },
  ])
    await test.rejects(invite({ ...reusable, ...wrong }), { code: 'OVL_USAGE', message: /--admin/ });

  test.match(joinInstructions(await invite(reusable), {}), /a worker with all networks.*--networks.*--admin/);
  test.match(joinInstructions(await invite({ ...reusable, admin: true }), {}), 'admits administrators');
});

for (const command of ['peers rm', 'revoke'])
  for (const state of ['up', 'down', 'cut off', 'removed already'])
    await t.test(`a host that is ${state} stays out after ${command}`, async (test) => {
      const { user, a, w, token, key } = await groupOf(test);
      if (state === 'cut off') user.cut(w);
      else if (state !== 'up') w.kill();
      await user.wait(state === 'removed already' ? 120 : 30);
      const { fingerprint } = (await user.ask(a, identityApi.list)).find(({ name }) => name === 'w')!;
      if (command === 'revoke') await user.ask(a, identityApi.revoke, { node: 'w', fingerprint });
      else await user.ask(a, removalApi.remove, { name: 'w' });

      user.cut();
      if (w.process !== undefined) await user.wait(120);
      for (let restarts = 0; restarts < 2; restarts++) {
        await user.restart(w);
        await user.wait(60);
      }
      test.same([membersOn(a), keyOf(w)], ['a', key]);
      test.match(await user.doctor(w), STAYS_OUT);
      test.match(user.log, STAYS_OUT);

      await user.on(w, ({ cluster }) => cluster.control.forget());
      await user.wait(5);
      await user.ask(w, clusterApi.join, { token });
      await user.wait(10);
      test.equal(membersOn(a), 'a w');
      test.notMatch(await user.doctor(w), STAYS_OUT);
    });

await t.test('after the undoing of a revocation, a removal by the keeper is not final', async (test) => {
  const { user, a, w, key } = await groupOf(test);
  await user.ask(a, identityApi.revoke, { node: 'w' });
  await user.wait(30);
  await user.restart(w);
  await user.ask(a, identityApi.revoke, { node: 'w', undo: true });
  await user.wait(90);
  test.same([membersOn(a), keyOf(w)], ['a w', key]);
  test.notMatch(await user.doctor(w), STAYS_OUT);

  w.kill();
  await user.wait(120);
  test.equal(membersOn(a), 'a');
  await user.restart(w);
  await user.wait(60);
  test.equal(membersOn(a), 'a w');
  test.not(keyOf(w), key);
});

await t.test('a removed host stays out after a checkpoint has dropped its revocation', async (test) => {
  const { user, a, w, key } = await groupOf(test);
  w.kill();
  await user.wait(30);
  await user.ask(a, removalApi.remove, { name: 'w' });
  await user.restart(w);
  await user.wait(30);
  w.kill();

  await user.on(a, ({ state: { revocations } }) => {
    const keys = Array.from({ length: 512 }, (_, i) => i.toString(16).padStart(8, '0').padEnd(64, '0'));
    revocations.trust(revocations.sign(keys.map((keyHex) => ({ action: 'forget', name: keyHex, keyHex }))));
    for (const each of revocations.list()) revocations.ages.note(each, RECENT_MS);
  });
  await user.wait(120);
  test.equal(a.daemon!.state.revocations.about(key), undefined, 'the revocation is dropped');

  await user.restart(w);
  await user.wait(120);
  test.same([membersOn(a), keyOf(w)], ['a', key]);
});
