/** The starts that overlayd refuses, with Docker on two hosts, and Podman and `attach` on the second. */
import { rmSync } from 'node:fs';
import { until } from '../../agent/clients/demo/process.ts';
import { testbedProblem } from '../../agent/clients/demo/testbed.ts';
import { commandsIn } from '../../agent/platform/base/printed-commands.ts';
import { isOlder } from '../../agent/runtimes/engine-api/api.ts';
import { addNamespace } from '../netns/support/runtimes/attached.ts';
import { testbedFor } from '../netns/support/cluster.ts';
import { missing, rootTest } from '../netns/support/guard.ts';
import { upgradeNow } from '../netns/support/runtimes/older-containers.ts';
import { engineProblem } from './engine.ts';
import { installPodman } from './podman.ts';
import { RuntimeHost, runtimeProblem } from './runtime-host.ts';

const problem =
  testbedProblem()?.message ?? engineProblem() ?? missing(['runc']) ?? runtimeProblem('podman5');
const STARTED = 'started';

const run = (name: string, more = '', runtime = 'docker', network = 'blue'): string =>
  `${runtime} run -d --stop-signal KILL --network ${network} --name ${name} ${more} my-server`;

/** The command's error, or STARTED. */
const attempt = (host: RuntimeHost, line: string): Promise<string> =>
  host.sh(line).then(
    () => STARTED,
    (error: Error) => error.message.slice(`${host.host.name}: ${line}`.length).replaceAll('\\"', '"'),
  );

const withInterface = (name: string): string =>
  `name=blue,driver-opt=com.docker.network.endpoint.ifname=${name}`;

const ignoresNames = async (host: RuntimeHost): Promise<boolean> =>
  isOlder(await host.sh('docker version -f {{.Server.Version}}'), '29.8');

const fixIn = (error: string, start: string): string =>
  commandsIn(error).find(({ command }) => command.startsWith(start))?.command ?? `false ${start}`;

rootTest('starts that are refused', problem, async (t) => {
  t.setTimeout(600_000);
  const { testbed, daemons } = testbedFor(t);
  const [h1, h2] = await Promise.all([
    RuntimeHost.start(testbed.addHost(), daemons, true),
    RuntimeHost.start(testbed.addHost(), daemons, true),
  ]);
  await Promise.all([installPodman(h2, 'podman5'), h1.daemon.ready(1), h2.daemon.ready(1)]);
  for (const name of ['blue', 'green', 'red']) await h1.sh(`overlayd networks create ${name}`);
  for (const host of [h1, h2]) await host.untilPrints('docker network ls --format {{.Name}}', /^red$/m);
  await h2.sh('podman network create -d overlayd blue');
  const attach = (more: string): string => `overlayd attach blue --netns ${netns} ${more}`;
  const netns = `/run/netns/${addNamespace(h2.host, 'plain').namespace}`;
  await h2.sh(`test -e ${netns} || ip netns add ${netns.split('/').at(-1)}`);

  await t.test('a name is unique across hosts and runtimes', async (sub) => {
    await h1.sh(run('db', '--network-alias data'));
    const inUse = /"db" already runs on network "blue", on host h1\b/;
    const error = await attempt(h2, run('db'));
    sub.match(error, inUse);
    sub.match(error, 'give both the label overlayd.service=db');
    sub.match(await attempt(h2, run('db', '', 'podman')), /on host h1\b.*the network option service=db/);
    sub.match(await attempt(h2, attach('--name DB')), /on host h1\b[^]*overlayd attach .* --service DB/);
    sub.match(await attempt(h1, run('db', '', 'docker', 'green')), /Conflict/, "Docker's own rule");

    await h2.sh(`docker rm db; ${run('db', '', 'docker', 'green')}`);
    sub.match(await attempt(h2, 'docker network connect blue db'), inUse, 'it is free on another network');
    await h1.sh(fixIn(error, 'docker rm'));
    sub.equal(await attempt(h2, 'docker network connect blue db'), STARTED, 'it is free at once');
    sub.match(await attempt(h2, 'podman start db'), /on host h2\b/, 'another runtime of the same host');
    sub.equal(await attempt(h2, 'docker restart db'), STARTED);

    await h2.sh('docker rename db former');
    sub.equal(await attempt(h1, run('db', '--network-alias former')), STARTED, 'an alias may be shared');
    sub.match(await attempt(h1, run('former')), /on host h2\b/, 'a renamed container holds its new name');
  });

  await t.test('the fixes for a namespace work', async (sub) => {
    await h2.sh(attach('--name job'));
    const error = await attempt(h1, run('job'));
    await h2.sh(fixIn(error, 'overlayd detach').replace('PATH', netns));
    sub.equal(await attempt(h1, 'docker start job'), STARTED);
  });

  await t.test('replicas share a name only if both declare it', async (sub) => {
    const label = '--label overlayd.service=web';
    sub.match(await attempt(h2, run('job', label)), /on host h1\b/, 'only the second');
    await h1.sh(run('web', label));
    sub.match(await attempt(h2, attach('--name web')), /on host h1\b/, 'only the first');
    sub.equal(await attempt(h2, attach('--name web --service web')), STARTED);
    sub.equal(await attempt(h2, run('web', label)), STARTED);
    sub.equal(await attempt(h2, run('web', '', 'podman', 'blue:service=web')), STARTED);
    const asCompose = `--replace --network-alias web ${label}`;
    sub.equal(await attempt(h2, run('web', asCompose, 'podman')), STARTED, 'the label of "overlayd compose"');
  });

  await t.test('exactly one of two simultaneous starts succeeds', async (sub) => {
    const results = await Promise.all([h1, h2].map((host) => attempt(host, run('race'))));
    sub.equal(results.filter((result) => result === STARTED).length, 1, results.join());
  });

  await t.test('settings that would be ignored are refused', async (sub) => {
    sub.match(
      await attempt(h1, run('odd', '--label overlayd.encrypted=true')),
      /unknown labels: "overlayd.enc/,
    );
    sub.match(await attempt(h1, run('bad', '--label overlayd.endpoint=dns')), /neither vip nor dnsrr/);
    sub.match(
      await attempt(h1, run('opt', '', 'docker', 'name=blue,driver-opt=allow=db')),
      /options.*"allow"/,
    );
    const labelled = await attempt(h2, run('d', '--label overlayd.allow=web:80', 'podman'));
    sub.match(labelled, /overlayd\.allow of container "d" would be ignored.*--network blue:allow=A\+B/);
  });

  await t.test('an interface gets the name that its container asks for, or the start fails', async (sub) => {
    const start = (name: string, wanted: string): Promise<string> =>
      attempt(h1, run(name, '', 'docker', withInterface(wanted)));
    const has = (name: string, wanted: string): Promise<string> =>
      attempt(h1, `docker exec ${name} ip link show ${wanted}`);
    sub.match(await start('slash', 'a/b'), /cannot be named "a\/b".*such as lan0/);
    sub.equal(await start('zero', 'lan0'), STARTED);
    sub.equal(await has('zero', 'lan0'), STARTED);

    const result = await start('any', 'uplink');
    if (await ignoresNames(h1))
      sub.match(result, /cannot be named "uplink", because Docker .*such as lan0, or upgrade/);
    else sub.equal(await has('any', 'uplink'), STARTED, result);
  });

  await t.test('an older container always starts, and the doctor reports it', async (sub) => {
    await h2.sh(run('race-1', '--label overlayd.allow=db').replace('run -d', 'create'));
    await h2.sh(run('job', '--label overlayd.allow=db', 'podman').replace('run -d', 'create'));
    await h1.sh(run('race-1'));
    await h2.sh(run('named', '', 'docker', withInterface('uplink')).replace('run -d', 'create'));
    const file = upgradeNow(h2.host);
    sub.equal(await attempt(h2, 'docker start race-1 && docker restart race-1 && podman start job'), STARTED);
    await h2.sh('docker start named');
    if (await ignoresNames(h2))
      await until('the name is logged', 30_000, () => h2.daemon.log().includes('eth0 instead of uplink'));
    await h2.untilPrints(
      'overlayd doctor -o json || true',
      /"error",\s+"what": "the rules of container ."race-1/,
    );
    sub.match(await attempt(h2, attach('--name db')), /on host h1\b/, 'a newer one is refused');
    await until('the upgrade is a second old', 5_000, () => Date.now() > file.upgradeMs + 1_000);
    sub.match(await attempt(h2, run('newer', '--label overlayd.allow=db')), /has no policy mode/);
    rmSync(file.path);
  });

  await t.test('rules need a mode on one of the networks', async (sub) => {
    const noMode = /has policy rules, which would be ignored, because network "blue" has no policy mode/;
    const error = await attempt(h1, run('api', '--label overlayd.allow=web:80'));
    sub.match(error, noMode);
    sub.match(await attempt(h1, run('typo', '--label overlayd.allow_out=host')), noMode);
    sub.match(await attempt(h2, run('out', '', 'podman', 'blue:allow-out=host')), noMode);
    sub.match(await attempt(h2, attach('--name ruled --allow web')), noMode);

    await h1.sh('overlayd networks update green --policy off');
    sub.equal(await attempt(h1, run('off', '--label overlayd.allow=web', 'docker', 'green')), STARTED);

    await h1.sh(fixIn(error, 'overlayd networks update'));
    sub.equal(await attempt(h1, 'docker start api'), STARTED);
    sub.equal(await attempt(h2, 'podman start out'), STARTED);
    await h1.sh(run('both', '--label overlayd.allow=web', 'docker', 'red').replace('run -d', 'create'));
    sub.equal(await attempt(h1, 'docker network connect blue both && docker start both'), STARTED);
  });

  await t.test('a host that has just failed blocks no name', async (sub) => {
    await h1.killDaemon();
    sub.equal(await attempt(h2, run('db')), STARTED);
  });
});
