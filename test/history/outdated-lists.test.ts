/** A command that waits acts on the state at the end of its wait, and says what it could not find out. */
import t from 'tap';
import type { Test } from 'tap';
import { clusterApi } from '../../agent/cluster/enrolment/api.ts';
import type { RoleRequest } from '../../agent/cluster/enrolment/schemas.ts';
import { identityApi } from '../../agent/cluster/identity/api.ts';
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import type { Host } from './host.ts';
import { Operator, membersOn } from './operator.ts';
import { optionsIn } from './promises.ts';
import { listOf } from './roles.ts';
import { join, start } from './steps.ts';

const replacing = (...allowedNetworks: string[]): RoleRequest => ({
  name: 'p',
  role: 'worker',
  allowedNetworks,
});
const adding = (network: string): RoleRequest => ({ ...replacing(network), add: true });

const grantOn = ({ daemon }: Host) => daemon!.cluster.node.members().get('p')!.grant;
const listOn = (host: Host): string | undefined => listOf(grantOn(host)?.networks);

/** Starts the administrators a and b, and the worker p with these networks. */
async function startCluster(test: Test, ...allowedNetworks: string[]) {
  const user = new Operator(test);
  const a = await user.add('a');
  const b = await user.add('b', a);

  const p = user.machine('p');
  const { token } = await user.ask(a, clusterApi.invite, { worker: true, allowedNetworks });
  await join(user.world, p, token);
  await user.wait(12);

  return { user, a, b, p };
}

await t.test('a repeated list outranks the list of a revoked administrator that returns', async (test) => {
  const { user, a, b, p } = await startCluster(test, 'web');
  user.cut(b);
  await user.ask(b, clusterApi.setRole, replacing('db', 'web'));

  await user.ask(a, identityApi.revoke, { node: 'b' });
  await user.ask(a, clusterApi.setRole, replacing('web'));
  await user.ask(a, identityApi.revoke, { node: 'b', undo: true });

  user.cut();
  await user.wait(70);
  test.strictSame([a, b, p].map(listOn), ['web', 'web', 'web']);
});

await t.test(
  'a repeated option outranks the change of a demoted host that lacks the network',
  async (test) => {
    const { user, a, b } = await startCluster(test, 'web');
    const redOn = ({ daemon }: Host) => daemon!.networks.open.definitions.find('red')!;
    const setGuard = (host: Host, guard: 'default' | 'strict') =>
      user.ask(host, networksApi.update, { guard }, 'red');
    await user.ask(a, networksApi.create, { name: 'red' });
    await setGuard(a, 'strict');
    await user.wait(12);

    user.cut(b);
    await setGuard(b, 'default');
    await user.ask(a, clusterApi.setRole, {
      name: 'b',
      role: 'worker',
      allowedNetworks: ['web'],
      force: true,
    });
    await setGuard(a, 'strict');
    user.cut();
    await user.wait(70);
    test.strictSame(
      [a, b].map((host) => optionsIn(redOn(host)).guard),
      ['strict', 'strict'],
    );

    const before = redOn(a);
    await setGuard(a, 'strict');
    test.strictSame(redOn(a), before, 'once all hosts agree, a repeat writes nothing');
  },
);

await t.test('a demotion is no reason to sign a repeated list', async (test) => {
  const { user, a } = await startCluster(test, 'web');
  await user.ask(a, clusterApi.setRole, { name: 'b', role: 'worker' });
  const before = grantOn(a);

  await user.ask(a, clusterApi.setRole, replacing('web'));
  await user.ask(a, clusterApi.setRole, adding('web'));
  test.strictSame(grantOn(a), before);
});

await t.test('--add-networks names the administrators that have not confirmed the list', async (test) => {
  const { user, a, b } = await startCluster(test, 'db', 'web');
  b.kill();
  await user.ask(a, clusterApi.setRole, replacing('web'));
  user.cut(b);
  await user.restart(b);

  const { warnings } = await user.ask(b, clusterApi.setRole, adding('x'));
  test.match(warnings.join(), /not confirmed the earlier list of "p".*: a\. /);
});

for (const [added, expected] of Object.entries({ x: 'web,x', web: 'web' }))
  await t.test(`--add-networks ${added} first fetches a list that this host has missed`, async (test) => {
    const { user, a, b } = await startCluster(test, 'db', 'web');
    user.cut(b);
    await user.ask(a, clusterApi.setRole, replacing('web'));
    user.cut();

    const { warnings } = await user.ask(b, clusterApi.setRole, adding(added));
    test.strictSame([a, b].map(listOn), [expected, expected]);
    test.notMatch(warnings.join(), /not confirmed|meanwhile/);
  });

const PAIRS: readonly (readonly [title: string, requests: RoleRequest[], list: string | undefined])[] = [
  ['two additions both apply', [adding('x'), adding('y')], 'db,web,x,y'],
  ['an addition does not undo a narrower list', [replacing('web'), adding('x')], 'web,x'],
  ['a slow repeat does not undo a later list', [replacing('db', 'web'), replacing('web')], 'web'],
  ['a repeat replaces an earlier list', [adding('x'), replacing('db', 'web')], 'db,web'],
  ['an addition does not demote a promoted host', [adding('web'), { name: 'p', role: 'admin' }], undefined],
];

for (const [title, requests, list] of PAIRS)
  await t.test(`at the same time on one host, ${title}`, async (test) => {
    const { user, a, b } = await startCluster(test, 'db', 'web');

    await user.on(a, (daemon) => Promise.all(requests.map((each) => daemon.api(clusterApi.setRole, each))));
    test.strictSame([a, b].map(listOn), [list, list]);
  });

await t.test('repeated lists after a removal do not fill the table of admissions', async (test) => {
  const { user, a } = await startCluster(test, 'web');
  await user.ask(a, identityApi.revoke, { node: 'b' });
  a.daemon!.cluster.node.limits = () => [{ limit: 'admissions', used: 2_048, max: 16_384 }];
  const before = grantOn(a);

  await user.ask(a, clusterApi.setRole, replacing('web'));
  test.strictSame(grantOn(a), before);
});

await t.test('a token for a replacement has the list that the worker has at its creation', async (test) => {
  const { user, a } = await startCluster(test, 'db', 'web');

  const invitation = await user.on(a, (daemon) => {
    const pending = daemon.api(clusterApi.invite, { worker: true, replace: 'p' });
    daemon.cluster.node.demote(a.process!.monotonicMs(), 'p', ['web']);
    return pending;
  });
  test.strictSame(invitation.allowedNetworks, ['web']);
});

await t.test('init creates no cluster once a join has begun during its wait', async (test) => {
  const user = new Operator(test);
  const a = await user.add('a');
  const { token } = await user.ask(a, clusterApi.invite, {});
  const b = user.machine('b');
  await start(user.world, b);

  const [init] = await user.on(b, (daemon) => {
    // A simulated host cannot change its address, so only the wait remains.
    daemon.cluster.address.required.configure = async () => async () => {};
    return Promise.allSettled([
      daemon.api(clusterApi.init, { advertiseAddr: b.ip }),
      daemon.api(clusterApi.join, { token }),
    ]);
  });
  test.match(init, { reason: { code: 'OVL_BUSY' } });
  test.equal(membersOn(b), 'a b');
});
