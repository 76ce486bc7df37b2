/** Podman's calls never lose encryption or `--internal` unnoticed. */
import { until } from '../../agent/demo/process.ts';
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import { testbedFor } from './cluster.ts';
import { netnsTest } from './guard.ts';
import { callPlugin } from './plugin-script.ts';
import { RECORDED } from './recorded-calls.ts';
import { apiOf, problemsOf, startAlone } from './tokens.ts';

const ARGS = ['--init', '--podman-socket', 'none'];

netnsTest("the protection of Podman's networks", ['curl'], async (t) => {
  const { testbed, daemons } = testbedFor(t);
  const host = testbed.addHost();
  let daemon = await startAlone(daemons, host, ARGS);
  const api = apiOf(daemon);
  const { socket } = daemon;
  const create = (name: string, more: object = {}) =>
    callPlugin(
      { args: ['create'], input: { ...RECORDED.podman5Create.input, name, subnets: null, ...more } },
      { socket },
    );
  const reported = async (): Promise<string[]> =>
    (await problemsOf(daemon)).flatMap(({ check, what }) => (check === 'unencrypted-network' ? what : []));

  await create('early');
  const blue = await create('project_blue', {
    labels: { 'overlayd.name': 'blue', 'overlayd.encrypted': 'true', team: 'web' },
  });
  t.match(blue, {
    status: 0,
    output: { options: { name: 'blue', encrypted: 'true' }, labels: { team: 'web' } },
  });
  t.match(await api.ask(networksApi.show, { parameters: { name: 'blue' } }), { encrypted: true });
  t.match(await create('red', { labels: { 'overlayd.encrypt': 'true' } }), {
    status: 1,
    output: { error: /did you mean/ },
  });
  t.match(await create('early', { labels: { 'overlayd.encrypted': '' } }), {
    status: 1,
    output: { error: /encrypted is false/ },
  });

  await create('early');
  await create('wanted', { options: { encrypted: 'false' } });
  t.strictSame(await reported(), [], 'existing networks and explicit choices are not reported');
  await create('systemd-blue');
  await create('bleu');
  t.match(
    daemon.log(),
    /"warn".*new unencrypted network \\"systemd-blue\\".*did you mean \\"blue\\".*NetworkName=/,
  );
  await daemon.stop('SIGKILL');
  daemon = await startAlone(daemons, host, ARGS);
  t.match(
    (await reported()).sort(),
    [/"bleu".*did you mean "blue"/, /"systemd-blue"/],
    'the doctor reports both after a restart',
  );
  await api.ask(networksApi.create, { body: { name: 'bleu', encrypted: false } });
  await api.ask(networksApi.remove, { parameters: { name: 'systemd-blue' }, query: {} });
  t.strictSame(await reported(), [], 'one is confirmed, and the other is removed');
  await create('late');
  t.match(await reported(), [/"late"/]);
  await api.ask(networksApi.update, { parameters: { name: 'late' }, body: { encrypted: true } });
  t.strictSame(await reported(), [], 'a third is encrypted');

  const inner = await create('inner', { internal: true });
  for (const [name, { output: network }, lost] of [
    ['blue', blue, 'encrypted'],
    ['inner', inner, 'internal'],
  ] as const) {
    await api.ask(networksApi.remove, { parameters: { name }, query: {} });
    t.match(await daemon.client('networks', 'create', name), {
      stdout: /^network \w+: VNI \d+, subnet \S+, MTU \d+\n$/,
      stderr: new RegExp(
        `^warning: network "${name}" is not ${lost}, .*\\nThe network is not encrypted\\.\\n`,
      ),
    });
    const args = ['setup', `/run/netns/${testbed.addNamespace(name)}`];
    t.match(await callPlugin({ args, input: { ...RECORDED.podman5Setup.input, network } }, { socket }), {
      status: 1,
      output: { error: new RegExp(`is ${lost}, but the cluster's network "${name}" is not`) },
    });
  }

  await api.ask(networksApi.remove, { parameters: { name: 'blue' }, query: {} });
  await create('blue');
  const losses = async (): Promise<string[]> =>
    (await problemsOf(daemon)).flatMap(({ check, what }) => (check === 'lost-protection' ? what : []));
  t.match(await losses(), [/"blue" is not encrypted/, /"inner" is not internal/]);
  await until('the log reports the loss', 30_000, () =>
    /"warn".*blue\\" is not encrypted/.test(daemon.log()),
  );
  t.match(await daemon.json('networks', 'create', 'blue'), { warnings: [/is not encrypted/] });
  t.match(await daemon.client('networks', 'update', 'blue', '--confirm'), { status: 0, stderr: /^$/ });
  t.notMatch((await losses()).join(), 'blue', 'a confirmation ends the finding');
});
