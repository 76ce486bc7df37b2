/** A host of 0.4.0 cannot read `dns:` rules. It is an obstacle to stored ones while it is on the network. */
import { until } from '../../agent/demo/process.ts';
import { testbedProblem } from '../../agent/demo/testbed.ts';
import { rulesApi } from '../../agent/inspect/flows/api.ts';
import { ZONE, dnsmasqProblem, makeOutside, startDnsmasq } from '../netns/dns-bed.ts';
import { attach } from '../netns/fast-path-hosts.ts';
import { dig } from '../netns/gateway-dns.ts';
import { missing, rootTest } from '../netns/guard.ts';
import { createPoliced, listen, startPolicyBed, targets, wrongVerdicts } from '../netns/policy-bed.ts';
import { WAIT_MS, apiOf, problemsOf } from '../netns/tokens.ts';
import { buildProblem, buildRelease } from '../released/build.ts';

const GATEWAY = '10.81.0.1';
const [API] = ZONE['api.example.com'];
const RULES = ['server:80', 'dns:api.example.com:80'];
const FINDING = /"h2" runs a version that cannot read the stored dns: rules of network "blue"/;

const problem =
  testbedProblem()?.message ??
  missing(['dig', 'iptables', 'unshare']) ??
  dnsmasqProblem() ??
  buildProblem('a1cfed7');

rootTest('dns: rules beside a host of 0.4.0', problem, async (t) => {
  const program = buildRelease('a1cfed7');
  const { testbed, daemons, start } = await startPolicyBed(t, 1);
  const current = daemons[0]!;
  const old = await start(testbed.addHost(), { program });
  await Promise.all([current.ready(1), old.ready(1)]);
  const outside = testbed.addHost();
  makeOutside(outside, [current.host, old.host]);
  await Promise.all([current, old].map(({ host }) => startDnsmasq(host, '127.0.0.1')));
  await createPoliced(current, 'blue', 81, 'labels');
  const server = await attach(current, 'server', 'blue');
  await Promise.all([listen(server.place, 80, 81), listen(outside, 80)]);

  const apply = (allowOut: string[]) => {
    const entries = [
      { name: 'job', allow: ['server:80'], allowOut },
      { name: 'member', allowOut, groups: ['closed'] },
      { name: 'closed', allow: [] },
      { name: 'plain', allowOut: ['server:80'] },
    ];
    return apiOf(current).ask(rulesApi.apply, { parameters: { name: 'blue' }, body: { entries } });
  };
  const isReported = async (): Promise<boolean> =>
    (await problemsOf(current)).some(({ what }) => FINDING.test(what));
  const toServer = (passes: boolean) => [
    ...targets(server.ips, 80, passes),
    ...targets(server.ips, 81, false),
  ];

  t.same((await apply(RULES)).unconfirmed, [], 'a host that is not on the network is no obstacle');
  t.notOk(await isReported());
  const job = await attach(old, 'job', 'blue');
  const member = await attach(old, 'member', 'blue');
  const plain = await attach(old, 'plain', 'blue');
  await Promise.all([job, member, plain].map(({ place }) => listen(place, 80)));

  await t.test('the doctor reports a host that comes later', async (sub) => {
    await until('the doctor names the old host', WAIT_MS, isReported);
    sub.same(await wrongVerdicts(plain.place, toServer(true)), [], 'other entries apply there');
    sub.equal(await dig(job.place, GATEWAY, 'api.example.com'), API);
    sub.same(await wrongVerdicts(job.place, [...toServer(false), ...targets([API], 80, false)]), []);
    sub.same(
      await wrongVerdicts(server.place, [...targets(job.ips, 80, false), ...targets(member.ips, 80, true)]),
      [],
      'an entry with a dns: rule allows nothing there, and loses its groups',
    );
  });

  await t.test('"policy apply" refuses only dns: rules', async (sub) => {
    const obstacle = /overlayd on h2 cannot read the stored dns: rules of network "blue"/;
    await sub.rejects(apply([...RULES, 'dns:*.example.org']), {
      code: 'OVL_POLICY_OBSTACLE',
      message: obstacle,
    });
    sub.match(await current.client('networks', 'update', 'blue', '--policy', 'deny'), {
      status: 1,
      stderr: obstacle,
    });
    sub.same((await apply(['server:80'])).unconfirmed, []);
    sub.same(await wrongVerdicts(job.place, toServer(true)), []);
    sub.same(
      await wrongVerdicts(server.place, [...targets(job.ips, 80, true), ...targets(member.ips, 80, false)]),
      [],
    );
    sub.notOk(await isReported());
  });

  await t.test(
    "a container's own dns: rules work on the new host, and the old host refuses them",
    async (sub) => {
      const allowOut = 'plain:80,dns:api.example.com:80';
      const { place } = await attach(current, 'own', 'blue', { allowOut });
      sub.equal(await dig(place, GATEWAY, 'api.example.com'), API);
      sub.equal(await dig(place, GATEWAY, 'other.example.com'), 'NXDOMAIN');
      sub.same(
        await wrongVerdicts(place, [...targets([API, ...plain.ips], 80, true), ...toServer(false)]),
        [],
      );
      await sub.rejects(attach(old, 'refused', 'blue', { allowOut }), /dns:api\.example\.com:80/);
      for (const daemon of [current, old])
        await until(`${daemon.host.name} lists the flow to the outside`, WAIT_MS, async () =>
          /own .*(198\.51\.100\.1|api\.example\.com).* allowed/.test((await daemon.client('flows')).stdout),
        );
    },
  );
  t.notMatch(old.log(), /"level":"(error|fatal)"/);
});
