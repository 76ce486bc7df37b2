/** Real daemons merge the updates of a partition, and a host of 0.4.0 enforces the result. */
import { until } from '../../agent/demo/process.ts';
import { testbedProblem } from '../../agent/demo/testbed.ts';
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import { optionOf } from '../../agent/overlay/networks/options.ts';
import { WAIT_MS, apiOf, partition } from '../netns/closed-hosts.ts';
import { attach } from '../netns/fast-path-hosts.ts';
import { missing, rootTest } from '../netns/guard.ts';
import { createPoliced, listen, startPolicyBed, targets, wrongVerdicts } from '../netns/policy-bed.ts';
import { buildProblem, buildRelease } from './build.ts';

const problem = testbedProblem()?.message ?? missing(['iptables']) ?? buildProblem('a1cfed7');
const parameters = { name: 'red' };

rootTest('two updates on a host that is cut off do not turn deny off', problem, async (t) => {
  const program = buildRelease('a1cfed7');
  const { testbed, daemons, start } = await startPolicyBed(t, 2);
  const [a, b, old] = [daemons[0]!, daemons[1]!, await start(testbed.addHost(), { program })];
  const allHave = (options: string) =>
    until(`all hosts have the options ${options}`, WAIT_MS, async () => {
      const networks = await Promise.all(
        [a, b, old].map((daemon) =>
          apiOf(daemon)
            .ask(networksApi.show, { parameters })
            .catch(() => ({})),
        ),
      );
      const keys = ['policy', 'mesh', 'guard'] as const;
      return networks.every((network) => keys.map((key) => optionOf(network, key)).join() === options);
    });
  await Promise.all([a, b, old].map((daemon) => daemon.ready(2)));
  await createPoliced(a, 'red', 81, 'off', ['mesh']);
  await allHave('off,true,');
  const [db, web] = [await attach(old, 'db', 'red', { allow: 'web:81' }), await attach(a, 'web', 'red')];
  await listen(db.place, 80, 81);
  t.same(await wrongVerdicts(web.place, targets(db.ips, 80, true)), []);

  partition('add', [b.host], [a.host, old.host]);
  await apiOf(b).ask(networksApi.update, { parameters, body: { mesh: false } });
  await apiOf(b).ask(networksApi.update, { parameters, body: { guard: 'strict' } });
  await apiOf(a).ask(networksApi.update, { parameters, body: { policy: 'deny' } });
  partition('del', [b.host], [a.host, old.host]);
  await allHave('deny,false,strict');
  t.same(await wrongVerdicts(web.place, targets(db.ips, 81, true)), []);
  t.same(await wrongVerdicts(web.place, targets(db.ips, 80, false)), []);

  await apiOf(old).ask(networksApi.update, { parameters, body: { policy: 'off' } });
  await allHave('off,false,strict');
  t.same(
    await wrongVerdicts(web.place, targets(db.ips, 80, true)),
    [],
    'the release can still change the mode',
  );
});
