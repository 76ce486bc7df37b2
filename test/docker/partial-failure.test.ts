/** One replica of a service fails while the others serve, with containers of Docker and Podman. */
import { until } from '../../agent/clients/demo/process.ts';
import { testbedProblem } from '../../agent/clients/demo/testbed.ts';
import type { Explanation } from '../../agent/inspect/explain/schemas.ts';
import type { Service } from '../../agent/overlay/services/schemas.ts';
import { LASTING_MS } from '../../agent/overlay/services/unhealthy-replicas.ts';
import type { Finding } from '../../agent/platform/base/findings/finding.ts';
import { commandsIn } from '../../agent/platform/base/printed-commands.ts';
import { expectMatch } from '../match.ts';
import { testbedFor } from '../netns/support/cluster.ts';
import { missing, rootTest } from '../netns/support/guard.ts';
import { engineProblem } from './engine.ts';
import { installPodman, startPodmanApi } from './podman.ts';
import { RuntimeHost, runtimeProblem } from './runtime-host.ts';

const WAIT_MS = 30_000;
const CHECK = `--health-cmd 'test -e /tmp/ready || { echo not ready; exit 1; }' --health-retries 1`;
const WRONG_PORT = 'my-server httpd -f -p 81';

const problem =
  testbedProblem()?.message ?? engineProblem() ?? missing(['runc']) ?? runtimeProblem('podman5');

async function warningsOf(host: RuntimeHost, flags = ''): Promise<Finding[]> {
  const findings = JSON.parse(await host.sh(`overlayd doctor ${flags} -o json || true`)) as Finding[];
  return findings.filter(({ check, severity }) => check === 'services' && severity !== 'info');
}

rootTest('the diagnosis sees a partial failure', problem, async (t) => {
  const { testbed, daemons } = testbedFor(t);
  const [docker, podman] = await Promise.all([
    RuntimeHost.start(testbed.addHost(), daemons, true),
    RuntimeHost.start(testbed.addHost(), daemons),
  ]);
  await Promise.all([installPodman(podman, 'podman5'), podman.daemon.ready(1)]);
  await startPodmanApi(podman);
  await podman.sh('podman network create -d overlayd blue');
  await docker.untilPrints('docker network ls --format {{.Name}}', /^blue$/m);

  const inDocker = 'docker run -d --network blue --label overlayd.service=web --name';
  const inPodman = 'podman run -d --network blue:service=web --name';
  await Promise.all([
    docker.sh(`${inDocker} shop-web-1 my-server
      ${inDocker} shop-web-2 ${CHECK} --health-interval 2s my-server
      ${inDocker} shop-web-3 ${WRONG_PORT}
      docker run -d --network blue --name client my-server`),
    podman.sh(`${inPodman} shop-web-1 ${WRONG_PORT}
      ${inPodman} shop-web-2 ${CHECK} --health-interval disable my-server
      podman healthcheck run shop-web-2 || true`),
  ]);
  const STATES = 'overlayd services inspect web | grep -o -E "running|(un)?healthy" | xargs';
  for (const host of [docker, podman])
    await host.untilPrints(STATES, 'running running unhealthy unhealthy running');

  await t.test('the table hides the names of the replicas', async (sub) => {
    sub.equal(await podman.sh("overlayd services --no-header | awk '{ print $2 }' | xargs"), 'client web');
    const rows = await podman.daemon.json<Service[]>('services');
    sub.strictSame(
      rows.map(({ name }) => name),
      ['client', 'shop-web-1', 'shop-web-2', 'shop-web-3', 'web'],
    );
    sub.match(
      await podman.sh('overlayd services inspect shop-web-1'),
      /^shop-web-1 +h1 [^]*^shop-web-1 +h2 /m,
    );
  });

  await t.test('explain tries the port of every backend', async (sub) => {
    // The hosts know each other's containers before they have an encrypted session.
    await docker.untilPrints(
      'overlayd explain client web --port 81 || true',
      /shop-web-1 on h2: The packet arrives/,
    );
    const output = await docker.sh('overlayd explain client web --port 80');
    sub.comment(output);
    sub.match(output, /^ {2}shop-web-1 on h1: The packet arrives\.$/m);
    sub.match(output, /^ {2}shop-web-1 on h2: No program in shop-web-1 listens on TCP port 80\.$/m);
    sub.match(output, /^ {2}shop-web-2 on h2: It is unhealthy, and gets no new connections\.$/m);
    sub.match(output, /^ {2}shop-web-3 on h1: No program in shop-web-3 listens on TCP port 80\.$/m);
    sub.match(output, /^The connection fails at 2 of the 3 backends in use\.$/m);
    sub.notMatch(output, /^The packet arrives/m);

    for (const ends of ['client web', 'client tasks.web', 'shop-web-3 web.blue', '203.0.113.7 web']) {
      const { service } = await podman.daemon.json<Explanation>(
        'explain',
        ...ends.split(' '),
        '--port',
        '81',
      );
      const results = service?.backends.map(({ result }) => result);
      sub.strictSame(results, ['not-accepted', 'arrives', 'unused', 'unused', 'arrives'], ends);
    }
  });

  await t.test('the doctor names each replica that stays unhealthy', async (sub) => {
    const warnings = await until('both replicas are reported', LASTING_MS + WAIT_MS, async () => {
      const found = await warningsOf(docker);
      return found.length === 2 && (await warningsOf(podman)).length === 2 && found;
    });
    expectMatch(sub, warnings, [
      { what: /^"shop-web-2" on h1 stays unhealthy, .* service "web" /, cure: /^On h1, / },
      { what: /^"shop-web-2" on h2 stays unhealthy, .* service "web" /, cure: /^On h2, / },
    ]);
    sub.match(await podman.sh('overlayd doctor --all || echo failed'), /on h1 stays[^]*failed$/);

    for (const [index, [host, runtime]] of (
      [
        [docker, 'docker'],
        [podman, 'podman'],
      ] as const
    ).entries()) {
      const { command } = commandsIn(warnings[index]!.cure!).find((each) =>
        each.command.startsWith(runtime),
      )!;
      sub.match(await host.sh(command), 'not ready', command);
      await host.sh(`${runtime} exec shop-web-2 busybox touch /tmp/ready`);
    }
    await podman.sh('podman healthcheck run shop-web-2');
    await until('the warnings end', WAIT_MS, async () => (await warningsOf(docker, '--all')).length === 0);
  });
});
