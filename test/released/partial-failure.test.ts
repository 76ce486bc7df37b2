/** A replica that fails on a host of the previous release is diagnosed by today's hosts. */
import type { DaemonOptions } from '../../agent/clients/demo/daemon-command.ts';
import type { Daemon } from '../../agent/clients/demo/hosts.ts';
import { until } from '../../agent/clients/demo/process.ts';
import { testbedProblem } from '../../agent/clients/demo/testbed.ts';
import type { Explanation } from '../../agent/inspect/explain/schemas.ts';
import { LASTING_MS } from '../../agent/overlay/services/unhealthy-replicas.ts';
import { attachmentsApi } from '../../agent/runtimes/attachments/api.ts';
import { WAIT_MS, invite } from '../netns/support/cluster/tokens.ts';
import { missing, rootTest } from '../netns/support/guard.ts';
import { listen, startPolicyBed } from '../netns/support/overlay/policy-bed.ts';
import { attach } from '../netns/support/overlay/same-host.ts';
import { AttachClient } from '../netns/support/runtimes/attached.ts';
import { buildProblem, buildRelease } from './build.ts';
import { PREVIOUS } from './samples.ts';

const EXPLAIN_MS = 20_000;

const problem = testbedProblem()?.message ?? missing(['iptables', 'unshare']) ?? buildProblem(PREVIOUS);

/** Waits until `explain` has these results for the backends of `web`. */
async function untilResults(daemon: Daemon, from: string, expected: string): Promise<true> {
  let output = '';
  return until(`${daemon.host.name} finds ${expected} for ${from}`, EXPLAIN_MS, async () => {
    const { stdout, stderr } = await daemon.client('explain', from, 'web', '--port', '80', '-o', 'json');
    output = stdout + stderr;
    const { backends = [] } = (JSON.parse(stdout || '{}') as Explanation).service ?? {};
    return (
      backends.map(({ container, host, result }) => `${container} ${host} ${result}`).join(', ') === expected
    );
  }).catch((error: unknown) => Promise.reject(new Error(`${String(error)}: ${output}`)));
}

rootTest('a partial failure beside a host of the previous release', problem, async (t) => {
  const program = buildRelease(PREVIOUS);
  const { testbed, start } = await startPolicyBed(t, 0);
  const closed = (...args: string[]): DaemonOptions => ({ join: [], open: false, args });
  const a = await start(testbed.addHost(), closed('--init', '--unencrypted'));
  const previous = await start(testbed.addHost(), { ...closed('--join', (await invite(a)).token), program });
  const bystander = await start(testbed.addHost(), closed('--join', (await invite(a)).token));
  await Promise.all([a, previous, bystander].map((daemon) => daemon.ready(2)));
  await a.json('networks', 'create', 'blue', '--opt', 'policy=audit');

  const sick = await attach(previous, 'shop-web-2', '--service', 'web');
  const parameters = { id: sick.attachment.id };
  await new AttachClient(previous.socket).ask(attachmentsApi.describe, {
    parameters,
    body: { health: 'unhealthy' },
  });
  const good = await attach(a, 'shop-web-1', '--service', 'web', '--allow', 'client:80');
  const wrong = await attach(previous, 'shop-web-1', '--service', 'web');
  await Promise.all([attach(a, 'client'), attach(previous, 'old-client')]);
  await Promise.all([listen(good.namespace, 80), listen(wrong.namespace, 81)]);

  const expected = 'shop-web-1 h1 arrives, shop-web-1 h2 not-accepted, shop-web-2 h2 unused';
  for (const daemon of [a, bystander])
    for (const from of ['client', 'old-client'])
      t.ok(
        await untilResults(daemon, from, expected),
        `${daemon.host.name} finds the wrong port for ${from}`,
      );

  const { stdout: table } = await bystander.client('services', '--no-header');
  t.strictSame(table.match(/(?<=^blue +)\S+/gm), ['client', 'old-client', 'web']);

  const isReported = async (): Promise<boolean> =>
    (await bystander.client('doctor', '--all')).stdout.includes('"shop-web-2" on h2 stays unhealthy');
  t.ok(await until('the doctor names the replica', LASTING_MS + WAIT_MS, isReported));

  await t.test('a policy that admits the client to only one backend meets no expectation', async (sub) => {
    await a.json('networks', 'update', 'blue', '--opt', 'policy=deny');
    const denied = expected.replace('not-accepted', 'does-not-arrive');
    await untilResults(a, 'client', denied);
    for (const verdict of ['allow', 'deny'])
      sub.match(await a.client('explain', 'client', 'web', '--port', '80', '--expect', verdict), {
        status: 1,
        stdout: /shop-web-1 on h2: The packet does not arrive\.[^]*fails at 1 of the 2 backends/,
        stderr: /reaches only some of the backends/,
      });
  });
});
