/** The doctor without a daemon: which configuration it looks at, and what of it. */
import { createServer } from 'node:net';
import type { AddressInfo } from 'node:net';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import tap from 'tap';
import type { Test } from 'tap';
import { ApiClient } from '../../../../agent/platform/api/client.ts';
import { OverlaydError } from '../../../../agent/platform/base/errors.ts';
import { examine } from '../../../../agent/inspect/doctor/examine.ts';
import type { ExamineOptions } from '../../../../agent/inspect/doctor/examine.ts';
import type { Finding } from '../../../../agent/platform/base/findings/finding.ts';
import { startFakeDaemon } from '../../platform/api/fake-view.ts';
import { inProcess } from '../../platform/cli/overlayd.ts';
import { FakeDocker } from '../../runtimes/docker/fake-docker.ts';

async function findings(
  t: Test,
  file: object | undefined,
  more: Partial<ExamineOptions> = {},
): Promise<Finding[]> {
  const unitConfig = join(t.testdir({}), 'overlayd.yaml');
  const all = { 'advertise-addr': '127.0.0.1', 'data-port': 1, 'gossip-port': 2, ...file };
  if (file !== undefined) writeFileSync(unitConfig, JSON.stringify(all));
  return examine({
    client: new ApiClient('/nowhere/overlayd.sock'),
    environment: {},
    configFile: undefined,
    dockerSocket: undefined,
    defaultDockerSocket: '/nowhere/docker.sock',
    unitConfig,
    ...more,
  });
}

const of = (all: readonly Finding[], check: string): Finding | undefined =>
  all.find((finding) => finding.check === check);

void tap.test('without --config: the file of the unit where it is there, and it is said', async (t) => {
  const all = await findings(t, { identities: '/nowhere/identities' });
  t.match(of(all, 'examined'), { severity: 'info', what: /overlayd\.yaml$/ });
  t.match(of(all, 'identities'), { severity: 'error', what: /nowhere/ });
  t.match(of(await findings(t, undefined), 'examined'), { what: /with the defaults$/ });
});

void tap.test('the port of the metrics', async (t) => {
  const server = createServer().listen(0, '127.0.0.1');
  await new Promise((resolve) => server.once('listening', resolve));
  t.teardown(() => server.close());
  const { port } = server.address() as AddressInfo;
  t.match(of(await findings(t, { 'metrics-addr': `127.0.0.1:${port}` }), 'port'), {
    severity: 'error',
    what: new RegExp(`^TCP port ${port} is in use`),
    cure: /set metrics-addr in /,
  });
});

void tap.test('a question that fails hides nothing of what others found', async (t) => {
  const daemon = await startFakeDaemon();
  t.teardown(() => daemon.close());
  daemon.view.notReadyBy = 'left';
  daemon.view.doctor = () => Promise.reject(new OverlaydError('OVL_LOST', 'no such socket'));
  const client = new ApiClient(daemon.socket);
  const both = await findings(t, {}, { client });
  for (const what of [/not ready/, /no such socket/]) t.ok(both.some((finding) => what.test(finding.what)));
  // The configuration is refused, and Docker is examined all the same.
  const environment = { OVERLAYD_DOCKER_SOCKET: '/nowhere/x.sock' };
  const all = await findings(t, { 'advertise-adr': 'x' }, { environment });
  t.ok(of(all, 'config'));
  t.ok(of(all, 'docker'));
});

void tap.test('Docker where the daemon is to ask it', async (t) => {
  const said = { check: 'docker', severity: 'warn', what: /nothing responds on \/nowhere\/x\.sock/ };
  t.match(of(await findings(t, { 'docker-socket': '/nowhere/x.sock' }), 'docker'), said);
  const environment = { OVERLAYD_DOCKER_SOCKET: '/nowhere/x.sock' };
  t.match(of(await findings(t, {}, { environment }), 'docker'), said);
  t.equal(of(await findings(t, {}), 'docker'), undefined, 'a host without Docker is as good as any');
  t.equal(of(await findings(t, { 'docker-socket': 'none' }), 'docker'), undefined);
});

void tap.test('a Docker that could not be examined gives no all-clear', async (t) => {
  const daemon = await startFakeDaemon();
  t.teardown(() => daemon.close());
  daemon.view.doctor = () => Promise.resolve([]);
  const doctor = (socket: string) =>
    inProcess(['doctor', '--socket', daemon.socket, '--docker-socket', socket]);
  t.match(await doctor('/nowhere'), {
    status: 0,
    stdout: /Docker was not examined/,
    stderr: /not everything could be checked/,
  });
  t.match(await doctor('none'), { status: 0, stderr: /no problems found\n.*"overlayd explain / });
});

void tap.test('containers that Docker could not start without the daemon', async (t) => {
  const docker = new FakeDocker();
  await docker.start();
  t.teardown(() => docker.stop());
  docker.networks.set('n1', { Id: 'n1', Name: 'blue', Driver: 'overlayd', Containers: {} });
  docker.others.set(
    '/containers/json?all=1&filters={"status":["exited","created"],"network":["n1","blue"]}',
    [{ Id: 'c1' }],
  );
  docker.others.set('/containers/json?all=1&filters={"status":["exited","created"]}', [{ Id: 'c1' }]);
  docker.others.set('/containers/c1/json', {
    Name: '/web',
    State: { Error: 'IpamDriver.RequestAddress: overlayd is not running' },
    HostConfig: { RestartPolicy: { Name: 'always' } },
    NetworkSettings: { Networks: {} },
  });
  // Also where the daemon could not start for its configuration, and is not to ask Docker.
  const file = { 'docker-socket': 'none', 'data-port': 'x' };
  const all = await findings(t, file, { defaultDockerSocket: docker.socket });
  t.match(of(all, 'config'), { severity: 'error' });
  t.match(of(all, 'docker-start'), { severity: 'error', what: /: web$/, cure: /docker start web$/ });
});
