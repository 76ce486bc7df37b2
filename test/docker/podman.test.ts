/** Podman 5 on a host without Docker, and Docker on another host, with the commands of the manual. */
import { fileURLToPath } from 'node:url';
import { until } from '../../agent/clients/demo/process.ts';
import { testbedProblem } from '../../agent/clients/demo/testbed.ts';
import type { Service } from '../../agent/overlay/services/schemas.ts';
import type { Finding } from '../../agent/platform/base/findings/finding.ts';
import { commandsIn } from '../../agent/platform/base/printed-commands.ts';
import { expectMatch } from '../match.ts';
import { testbedFor, whileFrozen } from '../netns/support/cluster.ts';
import { ZONE, dnsmasqProblem, makeOutside, startDnsmasq } from '../netns/support/overlay/dns-bed.ts';
import { missing, rootTest } from '../netns/support/guard.ts';
import { listen } from '../netns/support/overlay/policy-bed.ts';
import { buildClients, clientsProblem, outcomesIn } from './dns-clients.ts';
import { DocumentedCommands } from './documented.ts';
import { untilDown } from './driver-hosts.ts';
import { DOCKER, engineProblem } from './engine.ts';
import { installPodman, startPodmanApi } from './podman.ts';
import { RuntimeHost, backendsOf, runtimeProblem } from './runtime-host.ts';
import { treatAsOlder } from '../netns/support/runtimes/older-containers.ts';

const CLIENT_ADDRESS_SERVER = fileURLToPath(new URL('ports-child.js', import.meta.url));
const OUTSIDE_DNS = fileURLToPath(new URL('parity/outside-dns-child.js', import.meta.url));
const SHORT_ID_CHARS = 12;
const WAIT_MS = 30_000;

const problem =
  testbedProblem()?.message ??
  engineProblem() ??
  missing(['curl', 'dig', 'socat', 'runc']) ??
  runtimeProblem('podman5') ??
  dnsmasqProblem() ??
  clientsProblem();

rootTest('Podman 5 and Docker share networks', problem, async (t) => {
  const { testbed, daemons } = testbedFor(t);
  const [docker, podman] = await Promise.all([
    RuntimeHost.start(testbed.addHost(), daemons, true),
    RuntimeHost.start(testbed.addHost(), daemons),
  ]);
  const outside = testbed.addHost();
  await Promise.all([installPodman(podman, 'podman5'), podman.daemon.ready(1)]);
  const documented = new DocumentedCommands('docs/guides/podman.md', 'Podman 4.5 and newer');

  /** The host name of a container, which it serves as its page, is the start of its ID. */
  const start = async (host: RuntimeHost, line: string): Promise<string> =>
    (await host.sh(line)).slice(0, SHORT_ID_CHARS);
  const attachmentOf = async (name: string, network: string) =>
    (await podman.attachments()).find((each) => each.name === name && each.network === network);
  /**
   * The start of a command line that runs a program of this machine in a Podman container's network
   * namespace.
   */
  const beside = async (name: string): Promise<string> =>
    `nsenter --net=${(await podman.attachments()).find((each) => each.name === name)?.netns}`;
  const fetchPage = (name: string): string => `timeout 3 wget -qO- ${name}`;

  await podman.sh(documented.take('create -d overlayd blue'));
  const db = await start(podman, documented.take('--name db'));
  await docker.untilPrints('docker network ls --format {{.Name}}', /^blue$/m);
  const app = await start(
    docker,
    'docker run -d --network blue --name app --network-alias shop --label overlayd.service=api my-server',
  );

  await t.test('names and aliases resolve on both hosts', async (sub) => {
    await docker.untilPrints(documented.take('docker run'), db);
    await podman.untilPrints(`podman exec db ${fetchPage('app')}`, app);
    sub.equal(await podman.sh(`podman exec db ${fetchPage('shop')}`), app);
    sub.match(await docker.sh('overlayd containers'), /^db +/m);
  });

  await t.test("other names are resolved by the host's DNS server", async (sub) => {
    const server = podman.host.spawn([process.execPath, OUTSIDE_DNS]);
    await until('the DNS server listens', 10_000, () => server.log().includes('ready'));
    const [, address] =
      /^nameserver (\S+)/m.exec(await podman.sh('podman exec db busybox cat /etc/resolv.conf')) ?? [];
    for (const transport of ['+notcp', '+tcp'])
      sub.match(
        await podman.sh(`${await beside('db')} dig ${transport} @${address} www.example`),
        /^outside\.\s.*SOA/m,
        transport,
      );
    await server.stop();
  });

  await t.test('fixed addresses, IPv6 and published ports', async (sub) => {
    await podman.sh(documented.take('--subnet'));
    const web = await start(podman, documented.take('--name web'));
    sub.match(
      await podman.sh('podman exec web ip address show eth0'),
      /mtu 1400[^]*inet 10\.160\.0\.80\/16\b[^]*inet6 fd/,
    );
    await podman.untilPrints(`busybox ${fetchPage('127.0.0.1:8080')}`, web);
    sub.equal(await podman.sh(`podman exec web ${fetchPage('www')}`), web);

    await podman.sh('podman run -d --network blue --name echo -p 9000-9001:80-81 -p 9001:81/udp my-server');
    const server = podman.spawn(
      `${await beside('echo')} '${process.execPath}' '${CLIENT_ADDRESS_SERVER}' 81`,
    );
    await until('the server listens', 10_000, () => server.log().includes('ready'));
    for (const protocol of ['TCP', 'UDP']) {
      await until(`the server sees the address of a ${protocol} client`, 10_000, async () => {
        const { stdout } = await outside.exec(
          ['socat', '-t1', '-', `${protocol}:${podman.host.ipv4}:9001`],
          10_000,
          '\n',
        );
        return stdout.trim() === outside.ipv4;
      });
    }
  });

  await t.test('a container joins and leaves a second network', async (sub) => {
    await podman.sh(documented.take('network connect'));
    await podman.untilPrints(`podman exec db ${fetchPage('web')}`, /^[0-9a-f]{12}$/);
    await podman.sh(documented.take('network disconnect'));
    sub.equal(await attachmentOf('db', 'green'), undefined);
    sub.equal(await podman.sh(`podman exec db ${fetchPage('app')}`), app, 'names still resolve');
  });

  await t.test(
    '"explain" helps with a forgotten network, a missing one, and a published port',
    async (sub) => {
      const explain = (args: string): Promise<string> => podman.sh(`overlayd explain ${args} 2>&1 || true`);
      const podmanCommand = (text: string): string =>
        commandsIn(text).find(({ command }) => command.startsWith('podman'))!.command;

      await podman.sh('podman run -d --name stray my-server');
      const connect = podmanCommand(await explain('stray web'));
      await podman.sh(connect.replace('NETWORK CONTAINER', 'green stray'));
      await podman.untilPrints(`podman exec stray ${fetchPage('web')}`, /^[0-9a-f]{12}$/);
      sub.match(await explain('stray web --port 8080'), /Fix: .*connect to port 80\./);

      await docker.sh('overlayd networks create grey && docker run -d --network grey --name far my-server');
      await podman.untilPrints('overlayd explain stray far || true', /If Podman .* lacks it/);
      await podman.sh(`${podmanCommand(await explain('stray far'))} && podman network connect grey stray`);
      await podman.untilPrints(`podman exec stray ${fetchPage('far')}`, /^[0-9a-f]{12}$/);

      await podman.sh('podman rm -f -t 0 stray && podman network rm grey');
      await docker.sh('docker rm -f far');
    },
  );

  await t.test('"podman network reload" keeps a fixed address', async (sub) => {
    const before = await attachmentOf('web', 'green');
    await podman.sh('podman network reload web');
    sub.strictSame((await attachmentOf('web', 'green'))?.addresses, before?.addresses);
    await podman.untilPrints(`busybox ${fetchPage('127.0.0.1:8080')}`, /^[0-9a-f]{12}$/);
  });

  await t.test('a container on a bridge and on overlayd resolves the names of both', async (sub) => {
    const bridged = new DocumentedCommands(
      'docs/reference/podman.md',
      'Containers that are also on a bridge',
    );
    await podman.sh(bridged.take('network create'));
    const cache = await start(podman, bridged.take('--name cache'));
    await start(podman, bridged.take('--name proxy'));
    /**
     * For each server in the container's resolv.conf, the number of addresses that it returns for two names.
     */
    const askEach = async (name: string, options = ''): Promise<string> =>
      `for server in $(podman exec ${name} busybox awk '/^nameserver/ { print $2 }' /etc/resolv.conf); do
        ${await beside(name)} dig +short ${options} @$server cache app | grep -c '^[0-9]'; done | xargs`;
    for (const transport of ['+notcp', '+tcp'])
      sub.equal(await podman.sh(await askEach('proxy', transport)), '2 2', transport);
    sub.equal(
      await podman.sh(`podman exec proxy sh -c '${fetchPage('cache')}; ${fetchPage('app')}'`),
      `${cache}\n${app}`,
    );

    await podman.sh('podman network disconnect blue proxy');
    sub.equal(await podman.sh(`podman exec proxy ${fetchPage('cache')}`), cache, 'Podman answers again');

    await podman.sh('podman network create later && podman network connect later cache');
    await podman.sh('podman network connect later db');
    await podman.untilPrints(await askEach('db'), '2 2');
    await podman.sh('podman network disconnect later db && podman rm -f proxy cache');
  });

  const api = await start(podman, documented.take('service=api'));
  // A backend's own calls to its service would reach itself.
  await start(docker, 'docker run -d --network blue --name visitor my-server');
  const backends = backendsOf('docker exec visitor', 'api');
  const both = [api, app].toSorted().join(' ');
  podman.writeFile('/etc/no-events.conf', '[engine]\nhealthcheck_events = false\n');
  const setHealthy = (isHealthy: boolean, variables = ''): Promise<string> =>
    podman.sh(`podman exec api-1 busybox ${isHealthy ? 'touch' : 'rm'} /tmp/ready
      for i in ${isHealthy ? '1' : '1 2 3'}; do ${variables} podman healthcheck run api-1; done; true`);
  t.strictSame(documented.remaining, [], 'all documented commands have run');

  await t.test("without Podman's API, a service has backends of both runtimes", async (sub) => {
    await docker.untilPrints(backends, both);
    const findings = await podman.daemon.json<Finding[]>('doctor');
    expectMatch(
      sub,
      findings.filter(({ check }) => check === 'podman'),
      [{ cure: /enable --now podman\.socket/ }],
    );
  });

  await t.test('new connections to a virtual IP need no daemon', async (sub) => {
    const page = await start(podman, 'podman run -d --network blue:service=solo --name solo-1 my-server');
    await podman.untilPrints(backendsOf('podman exec db', 'solo'), page);
    const services = await podman.daemon.json<Service[]>('services');
    const [virtualIp = ''] = services.find(({ name }) => name === 'solo')?.addresses ?? [];
    const fetchPages = (): Promise<string> => podman.sh(backendsOf('podman exec db', virtualIp));
    sub.equal(await fetchPages(), page);
    sub.equal(await whileFrozen(podman.daemon, fetchPages), page);
    await podman.sh('podman rm -f -t 0 solo-1');
  });

  const logs = (what: RegExp): Promise<unknown> =>
    until(`the log has ${what.source}`, 60_000, () => what.test(podman.daemon.process.log()));
  await t.test("without Podman's API, an ignored label and a bypassed list are errors", async (sub) => {
    await podman.sh('podman network create -d overlayd --opt policy=labels leaky');
    treatAsOlder(podman.host);
    await podman.sh(
      'podman run -d --name job --network leaky:allow-out=db --network local --label overlayd.allow=db my-server',
    );
    await logs(/apply to its traffic on eth\d/);
    const findings = JSON.parse(await podman.sh('overlayd doctor -o json || true')) as Finding[];
    expectMatch(
      sub,
      findings.filter(({ severity }) => severity === 'error'),
      [{ what: /overlayd\.allow of container "job" is ignored/ }, { what: /apply to its traffic on eth\d/ }],
    );
    await podman.sh('podman rm -f -t 0 job && podman network rm leaky && overlayd networks rm leaky');
  });

  const service = await startPodmanApi(podman);
  await t.test(
    'health checks decide which backends get connections, with and without their events',
    async () => {
      await docker.untilPrints(backends, app);
      await setHealthy(true, 'CONTAINERS_CONF_OVERRIDE=/etc/no-events.conf');
      await docker.untilPrints(backends, both);
      await setHealthy(false);
      await docker.untilPrints(backends, app);
      await setHealthy(true);
      await docker.untilPrints(backends, both);
    },
  );

  await t.test('the Docker API of a network lists the containers of both runtimes', async (sub) => {
    await podman.sh('overlayd networks update blue --opt discovery');
    await podman.sh(
      'podman run -d --name shown --network blue --label route=/ --expose 81 -e SECRET=1 my-server',
    );
    const view = `${DOCKER} -H unix://${docker.host.scratch}/discovery/blue/docker.sock`;
    const format = `--format '{{.Names}} {{.Label "route"}} {{.Ports}}'`;
    await docker.untilPrints(`${view} ps ${format}`, /^shown \/ .*81\/tcp$/m);
    sub.match(await docker.sh(`${view} ps ${format}`), /^app /m);
    sub.notMatch(await docker.sh(`${view} container inspect shown`), 'SECRET');
    await podman.sh('podman rm -f -t 0 shown && overlayd networks update blue --opt discovery=false');
  });

  await t.test('both runtimes declare that a service prefers the same host', async (sub) => {
    const label = '--label overlayd.prefer=same-host';
    const clients = [
      [docker, 'docker exec visitor'],
      [podman, 'podman exec db'],
    ] as const;
    const untilBackends = async (declaring: string, ...expected: string[]): Promise<void> => {
      for (const [index, [host, exec]] of clients.entries()) {
        const shown = new RegExp(`declared by ${declaring}[^]*near-1 +h1 +running[^]*near-2 +h2 +running`);
        await host.untilPrints('overlayd services inspect near', shown);
        await host.untilPrints(backendsOf(exec, 'near'), expected[index]!);
      }
    };
    const runDocker = (flags: string): Promise<string> =>
      start(
        docker,
        `docker run -d --network blue --name near-1 --label overlayd.service=near ${flags} my-server`,
      );
    const runPodman = (network: string): Promise<string> =>
      start(
        podman,
        `podman run -d --network ${network} --network-alias near --name near-2 ${label} my-server`,
      );
    const ignored = async (): Promise<Finding | undefined> =>
      (JSON.parse(await podman.sh('overlayd doctor -o json || true')) as Finding[]).find(({ what }) =>
        what.includes('overlayd.prefer'),
      );

    await untilBackends('near-1', await runDocker(label), await runPodman('blue'));

    const { cure = '' } = await until("Podman's label is reported", WAIT_MS, ignored);
    const [, network = ''] = /podman run --network (\S+)"/.exec(cure) ?? [];
    await Promise.all([docker.sh('docker rm -f near-1'), podman.sh('podman rm -f -t 0 near-2')]);
    await untilBackends('near-2', await runDocker(''), await runPodman(network));
    sub.equal(await ignored(), undefined);
    await Promise.all([docker.sh('docker rm -f near-1'), podman.sh('podman rm -f -t 0 near-2')]);
  });

  await t.test(
    'the label for a virtual IP applies to a Podman container, which can be drained',
    async (sub) => {
      const flags =
        '--network-alias solo --network-alias solo-1 --hostname box --label overlayd.endpoint=vip';
      await podman.sh(`podman run -d --network blue --name solo-1 ${flags} my-server`);
      const modeOf = async (name: string): Promise<unknown> =>
        (JSON.parse(await podman.sh(`overlayd services inspect ${name} -o json`)) as Service[])[0]?.mode;
      await docker.untilPrints('overlayd services inspect solo', /^mode +vip$[^]*solo-1 +h2 +running/m);
      sub.strictSame([await modeOf('solo-1'), await modeOf('box')], [undefined, undefined]);
      sub.notMatch(await podman.sh('overlayd doctor || true'), 'overlayd.endpoint');

      sub.match(await podman.sh('overlayd services drain solo --force'), 'solo-1 is drained');
      sub.match(await docker.sh('overlayd services inspect solo'), /solo-1 +h2 +draining/);
      await podman.sh('podman restart -t 0 solo-1');
      await docker.untilPrints('overlayd services inspect solo', /solo-1 +h2 +running/);
      await podman.sh('podman rm -f -t 0 solo-1');
    },
  );

  await t.test('pods and renamed containers have their names', async () => {
    const pod = `--name pair --network blue --infra-image my-server --cgroup-parent /${podman.cgroup}`;
    await podman.sh(`podman pod create ${pod} && podman pod start pair`);
    await until(
      "the pod's container is inspected",
      10_000,
      async () => (await attachmentOf('pair', 'blue'))?.health === 'running',
    );
    await docker.untilPrints(`docker exec app ${fetchPage('pair')}`, 'pair');
    await podman.sh('podman pod rm -f pair && podman rename api-1 api-2');
    await docker.untilPrints(`docker exec app ${fetchPage('api-2')}`, api);
    await podman.sh('podman rename api-2 api-1');
  });

  await t.test('the fixes for a second container of one name, and for a paused one', async (sub) => {
    const conflict = async (): Promise<Finding | undefined> =>
      (JSON.parse(await podman.sh('overlayd doctor -o json || true')) as Finding[]).find(
        ({ check }) => check === 'duplicate-name',
      );
    const follow = async (text: string, verb: string): Promise<string> =>
      podman.sh(
        commandsIn(text)
          .find(({ command }) => command.startsWith(`podman ${verb}`))!
          .command.replace('NAME', 'renamed'),
      );
    const runTwin = (network = 'blue'): Promise<string> =>
      podman.sh(`podman run -d --stop-signal KILL --network ${network} --name twin my-server`);
    const original = await start(docker, 'docker run -d --network blue --name twin my-server');

    for (const verb of ['rm', 'rename']) {
      await docker.stopDaemon();
      await untilDown(podman.daemon, docker.host);
      await runTwin();
      await docker.startDaemon().ready(1);
      const { what, cure = '' } = await until('the doctor names the copies', WAIT_MS, conflict);
      sub.match(what, /only the one on h2: "twin" on h1, "twin" on h2$/);
      await follow(cure, verb);
      await until(`"podman ${verb}" ends the warning`, WAIT_MS, async () => !(await conflict()));
    }
    const twelve = `for i in 1 2 3 4 5 6 7 8 9 10 11 12; do ${fetchPage('twin')}; done`;
    await podman.untilPrints(`podman exec db sh -c '${twelve}'`, new RegExp(`^(${original}\\s*){12}$`));

    const explain = 'overlayd explain twin renamed --port';
    await podman.untilPrints(`${explain} 81`, /No program in renamed listens on TCP port 81/);
    await podman.sh('podman pause renamed');
    await podman.untilPrints(`${explain} 80`, /renamed is paused/);
    await follow(await podman.sh(`${explain} 80`), 'unpause');
    await podman.untilPrints(`${explain} 80`, /The packet arrives\.$/);

    await docker.sh(
      'docker rm -f twin && docker run -d --network blue --name twin --label overlayd.service=twin my-server',
    );
    await runTwin('blue:service=twin');
    await podman.untilPrints('overlayd services inspect twin', /^(?=[^]*twin +h1)(?=[^]*twin +h2)/);
    await until('declared replicas cause no warning', WAIT_MS, async () => !(await conflict()));
    await podman.sh('podman rm -f -t 0 twin renamed');
    await docker.sh('docker rm -f twin');
  });

  await t.test('a client reaches the containers of its own Compose project', async (sub) => {
    const run = (name: string, project: string, alias: string): Promise<string> =>
      start(
        podman,
        `podman run -d --network blue --name ${name} --network-alias ${alias} --label com.docker.compose.project=${project} --label com.docker.compose.container-number=1 my-server`,
      );
    const stores = [await run('first', 'shop', 'store'), await run('second', 'blog', 'store')];
    await run('buyer', 'shop', 'front');

    await docker.untilPrints(backendsOf('docker exec app', 'store'), stores.toSorted().join(' '));
    sub.equal(await podman.sh(backendsOf('podman exec buyer', 'store')), stores[0]);
    await podman.sh('podman stop -t 0 first');
    await sub.rejects(podman.sh(`podman exec buyer ${fetchPage('store')}`), 'also while they are stopped');
    await podman.sh('podman rm -f -t 0 first second buyer');
  });

  await t.test('the options of a network are rules, and a label is reported as ignored', async (sub) => {
    await podman.sh('podman network create -d overlayd --opt policy=labels ruled');
    await sub.rejects(
      podman.sh('podman run --rm --network ruled:allow=a:80,b:80 busybox sh -c :'),
      /"\+" separates/,
    );
    const vault = await start(
      podman,
      'podman run -d --name vault --network ruled:allow=nobody+friends:80 my-server',
    );
    await podman.sh('podman run -d --name friend --network ruled:groups=friends my-server');
    await podman.sh('podman run -d --name muted --network ruled:groups=friends,allow-out=vault:81 my-server');
    const posing = await start(
      podman,
      'podman run -d --name posing --network ruled --label overlayd.groups=friends my-server',
    );
    await podman.untilPrints(`podman exec friend ${fetchPage('vault')}`, vault);
    await podman.untilPrints(`podman exec friend ${fetchPage('posing')}`, posing);
    const refused = ['muted', 'posing'].map((name) =>
      podman.sh(`podman exec ${name} ${fetchPage('vault')} || true`),
    );
    sub.strictSame(await Promise.all(refused), ['', '']);
    await podman.untilPrints(
      'overlayd doctor -o json || true',
      /overlayd\.groups of container \\"posing\\" is ignored/,
    );
    await podman.sh(
      'podman run -d --name guest --network container:friend -l overlayd.allow-out= busybox sleep 600',
    );
    await logs(/overlayd\.allow-out of container .?"guest.?" is ignored/);
    await podman.sh('podman rm -f -t 0 guest');
    await podman.sh('podman rm -f -t 0 friend muted posing && podman stop -t 0 vault');
    await docker.untilPrints(
      'overlayd networks rm ruled --force 2>&1 || true',
      /stopped Podman containers on \S+ cannot start until a network "ruled" exists again: vault\./,
    );
    await podman.untilPrints('overlayd networks inspect ruled 2>&1 || true', /OVL_NETWORK_NOT_FOUND/);
    await sub.rejects(podman.sh('podman start vault'), /ruled/);
    await podman.sh('overlayd networks create ruled && podman start vault');
    await podman.sh('podman rm -f -t 0 vault && podman network rm ruled');
  });

  await t.test('dns: rules limit the first lookups and connections of a container', async (sub) => {
    makeOutside(outside, [podman.host]);
    const [clients, server, ownServer] = await Promise.all([
      buildClients(podman.host.scratch),
      startDnsmasq(podman.host, '127.0.0.1'),
      startDnsmasq(outside, outside.ipv4),
      listen(outside, 80),
    ]);
    await podman.sh('podman network create -d overlayd --ipv6 --opt policy=labels named');
    const network = `--network 'named:allow-out=dns:api.example.com:80+dns:*.example.org:80'`;
    const expect = async (flags: string, library: string, outcomes: Record<string, string>) => {
      const client = `/clients/${library} ${Object.keys(outcomes).join(' ')}`;
      const output = await podman.sh(`podman run --rm ${clients} ${flags} busybox ${client}`);
      sub.strictSame(outcomesIn(output), outcomes, library);
    };
    await expect(network, 'musl', {
      'api.example.com:80/4': 'ok',
      'a.b.example.org:80/6': 'ok',
      'other.example.com:80': 'unknown',
      [`${ZONE['other.example.com'][0]}:80`]: 'refused',
    });

    await podman.sh('podman network create --internal inner');
    await podman.sh('podman run -d --network inner --name cache my-server');
    await expect(`${network} --network inner --dns ${outside.ipv4}`, 'glibc', {
      'cache:80': 'ok',
      'api.example.com:80': 'ok',
      'other.example.com:80': 'unknown',
    });
    sub.strictSame([...new Set(server.queries())], ['api.example.com', 'a.b.example.org']);
    sub.strictSame(ownServer.queries(), ['api.example.com']);
    await expect(`${network} --dns ${outside.ipv4}`, 'musl', { 'a.b.example.org:80/4': 'ok' });
    sub.ok(ownServer.queries().includes('a.b.example.org'), '--dns applies without a bridge too');

    await podman.sh('overlayd networks update named --allow-out dns:other.example.com:80');
    await expect('--network named', 'musl', {
      'other.example.com:80': 'ok',
      'api.example.com:80': 'unknown',
    });
    await podman.sh('podman rm -f -t 0 cache && podman network rm inner named');
  });

  await t.test("labels pass through Podman's Docker API, and reach Docker's driver", async (sub) => {
    const labels = '--label overlayd.mtu=1300 --label overlayd.guard=strict';
    const expected = { mtu: 1300, labels: { 'overlayd.guard': 'strict' } };
    const inspect = async (host: RuntimeHost, name: string): Promise<unknown> =>
      JSON.parse(await host.sh(`overlayd networks inspect ${name} -o json`));
    const body = {
      Name: 'api-made',
      Driver: 'overlayd',
      Labels: { 'overlayd.name': 'renamed', 'overlayd.mtu': '1300', 'overlayd.guard': 'strict' },
    };
    await podman.sh(
      `curl -sSf --unix-socket /run/podman/podman.sock -H 'Content-Type: application/json' -d '${JSON.stringify(body)}' http://podman/v1.41/networks/create`,
    );
    sub.match(await inspect(podman, 'renamed'), expected);
    await podman.sh('podman run --rm --network api-made busybox sh -c :');
    await docker.sh(
      `docker network create -d overlayd --ipam-driver overlayd --opt name=labelled ${labels} labelled`,
    );
    await docker.sh('docker run --rm --network labelled busybox sh -c :');
    sub.match(await inspect(docker, 'labelled'), expected);
  });

  await t.test("the flags and options of Podman's bridge are refused", async (sub) => {
    for (const [flags, message] of Object.entries({
      '--disable-dns': /do not support --disable-dns/,
      '--dns 192.0.2.53': /do not support --dns/,
      '--route 10.9.0.0/24,10.9.1.1': /do not support --route.*egress-via/,
      '--opt isolate=true': /isolate=true would have no effect.*policy=deny/,
      '--opt no_default_route=1': /--internal/,
      '--opt com.docker.network.bridge.enable_icc=false': /policy=deny/,
      '--opt vrf=red': /unknown --opt vrf/,
    }))
      sub.match(await podman.sh(`! podman network create -d overlayd ${flags} refused 2>&1`), message);
    sub.notMatch(await podman.sh('podman network ls; overlayd networks ls'), 'refused');
  });

  await t.test("an older network keeps working with a bridge's option, which is an error", async (sub) => {
    await podman.sh('podman network create -d overlayd --opt mtu=1300 older');
    const option = '"com.docker.network.bridge.host_binding_ipv4": "127.0.0.1"';
    await podman.sh(
      `sed -i 's/"mtu":/${option}, &/' /etc/containers/networks/older.json && touch /etc/containers/networks`,
    );
    await podman.sh('podman run --rm --network older busybox sh -c :');

    const findings = await podman.daemon.json<Finding[]>('doctor');
    sub.match(
      findings.find(({ what }) => what.includes('host_binding_ipv4')),
      { check: 'docker-option', severity: 'error', what: /Podman's network "older"/ },
    );
    await podman.sh('podman network rm older');
  });

  await t.test('a restart of overlayd', async (sub) => {
    const address = (await attachmentOf('echo', 'blue'))?.addresses[0]?.cidr.split('/')[0];
    await docker.sh('mkfifo input');
    const appPid = await docker.sh('docker inspect -f {{.State.Pid}} app');
    const client = docker.spawn(`nsenter -t ${appPid} -n socat - TCP:${address}:81 <>input`);
    const echo = async (text: string): Promise<void> => {
      await docker.sh(`echo ${text} >input`);
      await until(`the connection returns "${text}"`, 30_000, () => client.log().includes(text));
    };
    await echo('before');
    await podman.sh('podman network connect green db');

    await podman.killDaemon();
    await podman.sh('podman network disconnect green db');
    await podman.sh('podman rm -f web');
    await setHealthy(false);
    await podman.sh('podman create --name created --network blue --restart always my-server');
    const firstStart = '! podman run -d --name first --network blue --restart on-failure my-server 2>&1';
    sub.match(await podman.sh(firstStart), /overlayd does not respond/);
    await podman.startDaemon().ready(1);

    await logs(/started containers that Podman could not start while overlayd was down: first"/);
    sub.equal(
      await podman.sh('podman inspect -f {{.State.Status}} first created | xargs'),
      'running created',
    );
    await podman.sh('podman rm -f -t 0 first created');

    await echo('after');
    await until('the missed removals are applied', 10_000, async () =>
      (await podman.attachments()).every(({ network }) => network !== 'green'),
    );
    sub.notMatch(await podman.sh('podman exec db ip address'), '10.160.');
    await docker.untilPrints(backends, app);
    await service.stop();
    await logs(/lost the connection to Podman/);
    await docker.untilPrints(backends, app);
    sub.match(await attachmentOf('api-1', 'blue'), { health: 'unhealthy' }, 'it stays so without the API');
  });

  await t.test('a container keeps its address over a reboot', async (sub) => {
    const before = await attachmentOf('echo', 'blue');
    await podman.engine.cutPower();
    await podman.sh('rm /dev/shm/libpod_lock');
    await podman.startDaemon().ready(1);
    await until(
      'the old attachments are gone',
      10_000,
      async () => (await podman.attachments()).length === 0,
    );
    await podman.sh('podman start echo db');
    sub.strictSame((await attachmentOf('echo', 'blue'))?.addresses, before?.addresses);
    await docker.untilPrints(`docker exec app ${fetchPage('db')}`, db);

    await podman.sh('podman rm -f echo db');
    sub.strictSame(await podman.attachments(), []);
  });
});
