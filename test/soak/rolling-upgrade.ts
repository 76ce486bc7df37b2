/**
 * A closed cluster of a release is upgraded host by host under traffic, with the Debian packages, systemd
 * and Docker. The server and an ephemeral instance have public addresses. The hosts home and cabin are behind
 * two routers, so their traffic is relayed. The output has the longest pause of each step.
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from 'tap';
import type { Host } from '../../agent/demo/hosts.ts';
import { Background, run, until } from '../../agent/demo/process.ts';
import type { Peer, Status } from '../../agent/inspect/status/schemas.ts';
import type { Finding } from '../../agent/platform/base/findings/finding.ts';
import { VERSION } from '../../agent/platform/base/version.ts';
import { bareHostStarter, bareHostsProblem, buildPackage, outputOf, shell } from '../docker/bare-hosts.ts';
import { missing, rootTest } from '../netns/guard.ts';
import { HOME_PROGRAMS, Home, addServer, makePublic, publicIpOf } from '../netns/homes.ts';
import { ECHO_PORT, SteadyConnections, connectionsTo, startEcho } from '../netns/steady-connections.ts';
import type { SystemdHost } from '../netns/systemd-host.ts';
import { WAIT_MS, tokenIn } from '../netns/tokens.ts';
import type { Place } from '../netns/traffic.ts';
import { buildProblem, buildRelease } from '../released/build.ts';
import type { Release } from '../released/samples.ts';

const PUBLIC_HOSTS = ['server', 'instance'] as const;
const HOSTS = [...PUBLIC_HOSTS, 'home', 'cabin'] as const;
/** Each host of a network has the container NETWORK-HOST. All but the server's form a service. */
const NETWORKS = {
  plain: { flags: '', hosts: PUBLIC_HOSTS },
  guarded: { flags: '--opt policy=deny', hosts: PUBLIC_HOSTS },
  web: { flags: '--encrypted --opt mesh', hosts: HOSTS },
  vault: { flags: '--encrypted --opt policy=deny', hosts: HOSTS },
};
/** On each network with rules, a container on the instance keeps trying the server's, which denies it. */
const POLICED = ['guarded', 'vault'];
const RULES = `app:80, app:${ECHO_PORT}, app:${ECHO_PORT}/udp`;
/** These mesh ports lead to the container web-home. */
const MESH_PORTS = { http: 8080, echo: 8007 };

type HostName = (typeof HOSTS)[number];
type Hosts = Readonly<Record<HostName, SystemdHost>>;

interface Origin {
  readonly commit: Release;
  readonly version: string;
  /** The role of the instance and of the cabin. */
  readonly role: 'admin' | 'worker';
}

export function rollingUpgradeTest(from: Origin, order: readonly HostName[], fastPath: 'on' | 'off'): void {
  const problem = bareHostsProblem() ?? missing([...HOME_PROGRAMS, 'curl']) ?? buildProblem(from.commit);
  rootTest(`an upgrade of ${order.join(', ')} with the fast path ${fastPath}`, problem, async (t) => {
    const hosts = await formCluster(t, from, fastPath);
    const client = await addServer(hosts.server.host.testbed);
    const connections = await startTraffic(t, hosts, client);
    const before = await statusesOf(hosts);
    const check = async (step: string, upgraded: readonly HostName[]): Promise<void> => {
      t.same(await connections.stalled(), [], `all connections continue after ${step}`);
      t.same(await failedRequests(hosts, client), [], `names and new connections work after ${step}`);
      t.same(await deniedPages(hosts), ['', ''], `the stored rules have held throughout ${step}`);
      t.same(
        (await statusesOf(hosts)).map(({ identity, version }) => [identity, version]),
        HOSTS.map((name, i) => [before[i]!.identity, upgraded.includes(name) ? VERSION : from.version]),
        `each host has its key and the expected version after ${step}`,
      );
      const { name, silenceMs } = connections.takeLongestSilence();
      t.comment(`The longest pause of ${step} was ${silenceMs} ms (${name}).`);
    };

    await check('the setup', []);
    for (const [index, name] of order.entries()) {
      t.match(await install(hosts[name], VERSION), /was upgraded and restarted/, `apt restarts ${name}`);
      await untilAllAlive(hosts);
      await check(`the upgrade of ${name}`, order.slice(0, index + 1));
    }

    const peers = await json<Peer[]>(hosts.server, 'peers');
    t.same(
      ['instance', 'cabin', 'home'].map((name) => peers.find((peer) => peer.name === name)?.role),
      [from.role, from.role, 'admin'],
      'each host has kept its role',
    );

    let findings: Finding[] = [];
    await until('the doctor finds no problem', 2 * WAIT_MS, async () => {
      const all = await Promise.all(HOSTS.map((name) => json<Finding[]>(hosts[name], 'doctor')));
      return (findings = all.flat().filter(({ severity }) => severity !== 'info')).length === 0;
    }).catch(() => undefined);
    t.same(findings, [], 'the doctor has no warning and no error on any host');
    t.comment(await shell(hosts.home, 'overlayd peers; overlayd doctor --all'));

    for (const network of POLICED) await applyRules(hosts.home, network, `${RULES}, stranger:80`);
    await until(
      'the strangers get their pages',
      WAIT_MS,
      async () => !(await deniedPages(hosts)).includes(''),
    );
    t.same(await connections.stalled(), [], 'new rules admit the strangers, and all connections continue');
  });
}

const install = (host: SystemdHost, version: string): Promise<string> =>
  shell(host, `apt install ./overlayd_${version}_*.deb 2>&1`);

/** The doctor exits with 1 if it finds an error. */
async function json<T>(host: SystemdHost, command: string): Promise<T> {
  return JSON.parse(await shell(host, `overlayd ${command} -o json || true`)) as T;
}

const statusesOf = (hosts: Hosts): Promise<Status[]> =>
  Promise.all(HOSTS.map((name) => json<Status>(hosts[name], 'status')));

async function untilAllAlive(hosts: Hosts): Promise<void> {
  for (const name of HOSTS)
    await until(`${name} sees all hosts`, WAIT_MS, async () => {
      const peers = await json<Peer[]>(hosts[name], 'peers');
      return HOSTS.every(
        (other) => other === name || peers.some((p) => p.name === other && p.state === 'alive'),
      );
    });
}

async function applyRules(host: SystemdHost, network: string, allow: string): Promise<void> {
  const file = `services:\n  app:\n    labels: { overlayd.allow: '${allow}' }\n`;
  writeFileSync(join(host.directory, 'rules.yaml'), file);
  await shell(host, `overlayd policy apply ${network} rules.yaml`);
}

async function formCluster(t: Test, from: Origin, fastPath: string): Promise<Hosts> {
  const start = await bareHostStarter(t, async (directory) => {
    await buildPackage(directory, join(buildRelease(from.commit), '../../../packaging/deb.sh'));
    await buildPackage(directory);
  });
  const [server, instance] = [await start('server'), await start('instance')];
  const hosts = { server, instance, home: await start('home'), cabin: await start('cabin') };
  for (const { host } of [server, instance]) makePublic(host);
  for (const { host } of [hosts.home, hosts.cabin])
    (await Home.create(host.testbed, { hasRandomPorts: true })).plugIn(host, 10);
  await Promise.all(
    Object.values(hosts).map(async (host) => {
      await install(host, from.version);
      const setting = `echo 'fast-path: "${fastPath}"' >>/etc/overlayd/overlayd.yaml`;
      await shell(host, `${setting} && systemctl restart overlayd`);
    }),
  );
  const admit = async (name: HostName, command: string): Promise<string> =>
    shell(hosts[name], `overlayd join ${tokenIn(await shell(server, `overlayd ${command}`))}`);
  await shell(server, 'overlayd init');
  const roleWith = (networks: string): string => (from.role === 'worker' ? `--worker ${networks}` : '');
  await admit('instance', `invite --reusable --ephemeral ${roleWith('')}`);
  // Networks are encrypted by default as soon as a host is behind a router.
  for (const [network, { flags }] of Object.entries(NETWORKS))
    await shell(server, `overlayd networks create ${network} ${flags}`);
  await admit('home', 'invite');
  await admit('cabin', `invite ${roleWith('--networks web,vault')}`);
  await untilAllAlive(hosts);
  for (const network of POLICED) await applyRules(server, network, RULES);
  return hosts;
}

/** Starts the containers, and holds connections between them, to the services and to the mesh ports. */
async function startTraffic(t: Test, hosts: Hosts, client: Host): Promise<SteadyConnections> {
  const connections = new SteadyConnections();
  for (const [network, { hosts: names }] of Object.entries(NETWORKS)) {
    const containers = await Promise.all(names.map((name) => startContainer(t, hosts, name, network)));
    await Promise.all(containers.slice(1).map(startEcho));
    const [{ addresses }] = await until(`${network} has its service`, WAIT_MS, () =>
      json<[{ addresses: [string] }]>(hosts.server, `services inspect shop-${network}`).catch(
        () => undefined,
      ),
    );
    for (const [index, from] of containers.slice(0, -1).entries()) {
      const targets = containers.slice(index + 1);
      if (index === 0) targets.push({ ...from, name: 'the service', ip: addresses[0] });
      for (const { ip } of targets)
        await until(`${from.name} reaches ${ip}`, WAIT_MS, () => fetches(from, `${ip}:80`));
      connections.start(
        from,
        targets.flatMap(({ name, ip }) => connectionsTo(`${from.name} to ${name}`, [ip])),
      );
    }
    if (!POLICED.includes(network)) continue;
    const loop = `while :; do busybox timeout 1 wget -qO- http://${containers[0]!.ip}/; sleep 0.1; done`;
    const flags = `--name stranger-${network} --network ${network} -l overlayd.groups=stranger`;
    await shell(hosts.instance, `docker run -d ${flags} busybox sh -c '${loop}'`);
  }

  const { http, echo } = MESH_PORTS;
  for (const ports of [`${http}:80`, `${echo}:${ECHO_PORT}`, `${echo}:${ECHO_PORT}/udp`])
    await shell(hosts.home, `overlayd services publish web-home ${ports}`);
  for (const name of PUBLIC_HOSTS) {
    const ip = publicIpOf(hosts[name].host);
    await until(`${name} has the mesh ports`, WAIT_MS, async () => {
      const services = await outputOf(hosts[name], 'overlayd services');
      return services.includes(`${echo}`) && fetches(client, `${ip}:${http}`);
    });
    connections.start(client, connectionsTo(`the mesh port of ${name}`, [ip], echo));
  }
  return connections;
}

/** The container serves its name over HTTP. Programs of this machine run in its network namespace. */
async function startContainer(
  t: Test,
  hosts: Hosts,
  hostName: HostName,
  network: string,
): Promise<Place & { readonly ip: string }> {
  const [host, name] = [hosts[hostName], `${network}-${hostName}`];
  await until(`Docker on ${hostName} has the network ${network}`, WAIT_MS, async () =>
    (await shell(host, 'docker network ls --format "{{.Name}}"')).split('\n').includes(network),
  );
  const labels = `-l overlayd.groups=app ${hostName === 'server' ? '' : `-l overlayd.service=shop-${network}`}`;
  const command = `sh -c 'echo ${name} >index.html && exec httpd -f'`;
  await shell(host, `docker run -d --name ${name} --network ${network} ${labels} busybox ${command}`);
  const format = `{{.NetworkSettings.Networks.${network}.IPAddress}} {{.NetworkSettings.SandboxKey}}`;
  const [ip = '', path = ''] = (await shell(host, `docker inspect -f '${format}' ${name}`)).trim().split(' ');
  const inside = ['nsenter', `--net=${host.path(path.replace(/^\/var\//, '/'))}`, '--'];
  return {
    name,
    ip,
    exec: (argv) => run([...inside, ...argv]),
    spawn(argv) {
      const child = new Background([...inside, ...argv]);
      t.teardown(() => child.stop('SIGKILL'));
      return child;
    },
  };
}

const curl = (target: string, seconds: number): string[] => [
  'curl',
  '-sS',
  '--noproxy',
  '*',
  '-m',
  `${seconds}`,
  `http://${target}/`,
];

const fetches = async (from: Place, target: string): Promise<boolean> =>
  (await from.exec(curl(target, 3))).status === 0;

/**
 * On each network and host, the running container and a new one fetch the pages of all containers and of the
 * service by name. The client fetches the page at home via each mesh port. No request is repeated.
 */
async function failedRequests(hosts: Hosts, client: Host): Promise<string[]> {
  const failures: string[] = [];
  for (const [network, { hosts: names }] of Object.entries(NETWORKS)) {
    const pages = names.map((name) => `${network}-${name}`);
    const script = `for name in ${pages.join(' ')} shop-${network}; do busybox timeout 30 wget -qO- http://$name/; done`;
    const expected = new RegExp(`^${pages.join('\n')}\n(${pages.slice(1).join('|')})\n$`);
    await Promise.all(
      names.map(async (name) => {
        const fresh = `run --rm --network ${network} -l overlayd.groups=app busybox`;
        for (const command of [`exec ${network}-${name}`, fresh]) {
          const output = await outputOf(hosts[name], `docker ${command} sh -c '${script}'`);
          if (!expected.test(output)) failures.push(`${name}: docker ${command}: ${output}`);
        }
      }),
    );
  }
  for (const name of PUBLIC_HOSTS) {
    const { stdout, stderr } = await client.exec(
      curl(`${publicIpOf(hosts[name].host)}:${MESH_PORTS.http}`, 20),
    );
    if (stdout !== 'web-home\n') failures.push(`the mesh port of ${name}: ${stdout}${stderr}`);
  }
  return failures;
}

/** All that each stranger has received since its start. */
const deniedPages = (hosts: Hosts): Promise<string[]> =>
  Promise.all(POLICED.map((network) => shell(hosts.instance, `docker logs stranger-${network}`)));
