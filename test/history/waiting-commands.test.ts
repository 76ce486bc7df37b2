/** A network changes while `networks create` or `update` waits. */
import t from 'tap';
import type { Test } from 'tap';
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import { Operator } from './operator.ts';

/** Host "b" uses the network "red" and has just fallen silent, so a command on "a" waits for it. */
async function start(test: Test, policy: string) {
  const user = new Operator(test);
  const a = await user.add('a');
  const b = await user.add('b', a);

  await user.ask(a, networksApi.create, { name: 'red', labels: { 'overlayd.policy': policy } });
  await user.wait(3);
  await user.run(b);
  await user.wait(3);
  user.cut(b);

  const mode = async () => (await user.ask(a, networksApi.show, undefined, 'red')).policy;
  return { user, a, mode };
}

/** Lets a command run up to its first wait for another host or the disk. */
async function untilItWaits(): Promise<void> {
  for (let turn = 0; turn < 3; turn++) await Promise.resolve();
}

void t.test('a creation does not bring back a network that was removed during its wait', async (test) => {
  const { user, a } = await start(test, 'off');

  const creation = user.on(a, async (daemon) => {
    const pending = daemon.api(networksApi.create, { name: 'ci', allowOut: ['host:80'] });
    await untilItWaits();
    daemon.networks.open.definitions.removal.remove('ci', true);
    return pending;
  });

  await test.rejects(creation, {
    code: 'OVL_NETWORK_NOT_FOUND',
    message: /removed while this command waited/,
  });
  test.notOk((await user.ask(a, networksApi.list)).some(({ name }) => name === 'ci'));
});

void t.test('the hint after such a removal leads to the list that the command has stored', async (test) => {
  const { user, a } = await start(test, 'off');

  const hint = await user.on(a, async (daemon) => {
    const pending = daemon.api(networksApi.create, { name: 'ci', allowOut: ['host:80'] });
    await untilItWaits();
    daemon.networks.open.definitions.removal.remove('ci', true);
    return pending.then(
      () => '',
      (error) => error.hint,
    );
  });
  const name = /"overlayd networks inspect (\S+)"/.exec(hint)?.[1];

  await user.ask(a, networksApi.create, { name: 'ci' });
  const { policy, allowOut } = await user.ask(a, networksApi.show, undefined, name);
  test.strictSame({ policy, allowOut }, { policy: 'labels', allowOut: ['*', 'host:80'] });
});

void t.test('a repeated mode is checked for obstacles if the network has lost it meanwhile', async (test) => {
  const { user, a, mode } = await start(test, 'deny');

  const update = user.on(a, async (daemon) => {
    const pending = daemon.api(networksApi.update, { policy: 'deny' }, 'red');
    await untilItWaits();
    daemon.networks.open.definitions.updates.apply('red', { policy: 'off' });
    await daemon.api(networksApi.attach, {}, 'red');
    return pending;
  });

  await test.rejects(update, { message: /has a shared TAP on a/ });
  test.equal(await mode(), 'off');
});

void t.test('an update stores no mode if its list can no longer be stored', async (test) => {
  const { user, a, mode } = await start(test, 'off');

  const update = user.on(a, async (daemon) => {
    const pending = daemon.api(networksApi.update, { allowOut: ['host:80'] }, 'red');
    await untilItWaits();
    // The network now tells of rules that this host has not received.
    daemon.networks.open.definitions.markRules(() => ({ atMs: daemon.state.clock.read(), hasRules: true }));
    return pending;
  });

  await test.rejects(update, { message: /rules/ });
  test.equal(await mode(), 'off');
});
