/**
 * Attachments under the shipped systemd units, where the daemon lacks CAP_SYS_ADMIN and the helper enters the
 * namespaces.
 */
import { join } from 'node:path';
import type { Test } from 'tap';
import tap from 'tap';
import type { Host } from '../../../agent/clients/demo/hosts.ts';
import { Background, until } from '../../../agent/clients/demo/process.ts';
import { testbedProblem } from '../../../agent/clients/demo/testbed.ts';
import { SocketSource } from '../../../agent/platform/io/sockets/socket-source.ts';
import { explainApi } from '../../../agent/inspect/explain/api.ts';
import { networksApi } from '../../../agent/overlay/networks/commands/api.ts';
import { drainContainers, resumeContainers } from '../../../agent/commands/draining/client.ts';
import { PLAIN_SERVER } from '../../docker/http-traffic.ts';
import { expectMatch } from '../../match.ts';
import { IS_SOAK } from '../../soak.ts';
import { CRASHING_PROGRAM, CRASH_STEPS, checkCrashes } from '../support/runtimes/attach-crashes.ts';
import { AttachClient, PORT, addNamespace, ipOf, resolve } from '../support/runtimes/attached.ts';
import { testbedFor } from '../support/cluster.ts';
import { missing, rootTest } from '../support/guard.ts';
import { pings, seenAs, serve } from '../support/traffic/outside.ts';
import { systemdProblem } from '../support/hosts/systemd-host.ts';
import { SystemdService, UNIT_RIGHTS, helperUnits } from '../support/hosts/systemd-service.ts';

tap.setTimeout(600_000);

const WAIT_MS = 60_000;
const DOCKER_NETNS = '/var/run/docker/netns/0123456789ab';

function startService(t: Test, host: Host): Promise<SystemdService> {
  const command = (directory: string): string =>
    `${process.execPath} ${CRASHING_PROGRAM} run --config ${directory}/overlayd.yaml --socket ${directory}/overlayd.sock`;
  return SystemdService.start(
    t,
    host,
    () => ({
      'docker-socket': 'none',
      'docker-plugin': 'none',
      'fast-path': process.env['OVERLAYD_FAST_PATH'],
    }),
    (directory) => ({
      ...helperUnits(),
      'overlayd.service.d/with-crashes.conf': `[Service]\nExecStart=\nExecStart=${command(directory)}\n`,
    }),
  );
}

rootTest(
  'attachments without CAP_SYS_ADMIN',
  testbedProblem()?.message ?? systemdProblem() ?? missing(['iptables', 'ping', 'sysctl']),
  async (t) => {
    const host = testbedFor(t).testbed.addHost();
    await host.exec(['sysctl', '-qw', 'net.ipv4.ip_forward=1']);
    const service = await startService(t, host);
    const { systemd } = service;
    const { directory } = systemd;
    t.equal((await service.capabilities())[0], UNIT_RIGHTS);
    const scheduling = await systemd.run('systemctl', 'show', '-p', 'ControlGroup,CPUWeight', 'overlayd');
    t.strictSame(
      scheduling.trim().split('\n').toSorted(),
      ['CPUWeight=1000', 'ControlGroup=/overlayd.service'],
      'the service outweighs the slices of containers',
    );
    const client = new AttachClient(join(directory, 'overlayd.sock'));
    await client.ask(networksApi.create, { body: { name: 'blue', subnets: ['10.88.0.0/24'] } });
    const free = async (count: number): Promise<unknown> =>
      until(`${count} addresses are free`, WAIT_MS, async () => (await client.free()) === count);

    const named = addNamespace(host, 'named');
    const first = await client.attach(named, { netns: `/var/run/netns/${named.namespace}` });
    const freeAtFirst = await client.free();

    const pause = addNamespace(host, 'pause');
    const mount = `mkdir -p /run/docker/netns && touch "$2" && mount --bind "$1" "$2"`;
    await systemd.run('sh', '-c', mount, 'sh', `/run/netns/${pause.namespace}`, DOCKER_NETNS);
    const ofDocker = await client.attach(pause, { netns: DOCKER_NETNS });

    // The process has all capabilities, so the daemon may not even look at its namespace.
    const web = addNamespace(host, 'web');
    const enter = ['nsenter', `--net=/run/netns/${web.namespace}`, 'sh', '-c', 'echo $$; exec sleep 600'];
    const main = new Background(systemd.inside(enter), join(web.scratch, 'main.log'));
    await until('the process runs', WAIT_MS, () => main.log().includes('\n'));
    const pid = main.log().trim();
    const ofProcess = await client.attach(web, { netns: `/proc/${pid}/ns/net`, ports: [PORT] });
    await serve(web);

    const checkAll = async (when: string): Promise<void> => {
      t.equal(await seenAs(named, ipOf(ofProcess)), ipOf(first), `traffic passes ${when}`);
      t.equal(
        await resolve(pause, ofDocker.dns.servers[0]!, 'web'),
        ipOf(ofProcess),
        `names resolve ${when}`,
      );
      t.equal(await seenAs(host, '127.0.0.1'), '10.88.0.1', `the port is published ${when}`);
    };
    await checkAll('at first');
    for (const to of ['named', 'pause'])
      expectMatch(
        t,
        (await client.ask(explainApi.explain, { query: { from: 'web', to, port: '81' } })).legs,
        [{ detail: `No program in ${to} listens on TCP port 81.` }],
        'the helper lets "explain" list the sockets of a container',
      );

    const idleServer = named.spawn(PLAIN_SERVER.commandOnHost('named'));
    await until('the server listens', WAIT_MS, () => idleServer.log().includes('listening'));
    const connect = `require('net').connect(80, '${ipOf(first)}', () => console.log('open'))
      .on('error', (error) => console.log(error.code))`;
    const idle = pause.spawn([process.execPath, '-e', connect]);
    await until('the connection is open', WAIT_MS, () => idle.log().includes('open'));
    t.strictSame(
      await drainContainers(client, ['named'], { timeoutMs: WAIT_MS }),
      { remaining: 0, unconfirmed: [], unobserved: [] },
      'the helper lets a drain see the connections of a container',
    );
    await until('the drain has reset the connection', WAIT_MS, () => idle.log().includes('ECONNRESET'));
    await idleServer.stop();
    await resumeContainers(client, ['named']);

    await service.stop();
    await service.systemctl('start');
    await checkAll('after a stop');

    for (const netns of ['/proc/1/ns/net', `/run/netns/${host.namespace}`]) {
      await t.rejects(client.attach(named, { netns, container: 'host' }), /network namespace of the host/);
      const helper = new SocketSource(systemd.path('/run/overlayd-names.sock'));
      await t.rejects(helper.openTap(netns, 'ovl0123456789ab', first.mac), /namespace of the host/);
      helper.close();
    }
    const elsewhere = client.attach(named, { netns: `/proc/${pid}/task/${pid}/ns/net`, container: 'other' });
    await t.rejects(elsewhere, /the helper does not enter/);

    await systemd.run('kill', pid);
    web.remove();
    await free(freeAtFirst - 1);
    t.strictSame(await client.names(), ['named', 'pause'], 'the attachment ends with its namespace');
    t.equal(await seenAs(host, '127.0.0.1'), 'ECONNREFUSED');

    const isUp = (): Promise<boolean> =>
      client.names().then(
        () => true,
        () => false,
      );
    const restart = async (): Promise<void> => void (await until('systemd restarts it', WAIT_MS, isUp));
    const steps = IS_SOAK ? CRASH_STEPS : (['path', 'move', 'record'] as const);
    await checkCrashes(t, { host, client, directory, restart }, steps);
    await until('the first namespaces are still connected', WAIT_MS, () => pings(named, ipOf(ofDocker)));
  },
);
