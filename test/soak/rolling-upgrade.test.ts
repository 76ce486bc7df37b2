/**
 * A closed cluster of the previous release is upgraded host by host under traffic, with the Debian packages,
 * systemd and Docker. The test types the upgrade steps of the changelog that concern everybody, and the same
 * checks run after each step. The output has the longest pause of each step.
 */
import type { Test } from 'tap';
import { until } from '../../agent/clients/demo/process.ts';
import type { Peer, Status } from '../../agent/inspect/status/schemas.ts';
import type { Finding } from '../../agent/platform/base/findings/finding.ts';
import { VERSION } from '../../agent/platform/base/version.ts';
import { PREVIOUS_RELEASE } from '../../proto/versions.ts';
import { bareHostsProblem, outputOf, shell, untilOutputMatches, untilPrinted } from '../docker/bare-hosts.ts';
import { missing, rootTest } from '../netns/support/guard.ts';
import { HOME_PROGRAMS } from '../netns/support/cluster/homes.ts';
import { WAIT_MS } from '../netns/support/cluster/tokens.ts';
import { NEWEST_COMPOSE, composeProblem } from '../netns/support/commands/compose-shell.ts';
import type { SystemdHost } from '../netns/support/hosts/systemd-host.ts';
import { LOGGED } from '../netns/support/hosts/unit-hosts.ts';
import { becomes } from '../netns/support/overlay/virtual-ips.ts';
import { buildProblem } from '../released/build.ts';
import { PREVIOUS } from '../released/samples.ts';
import { stepCode } from '../released/upgrade-steps.ts';
import {
  HOSTS,
  LOG_FILE,
  POLICED,
  PROJECT,
  PUBLIC_HOSTS,
  RULES,
  applyRules,
  formCluster,
  install,
  json,
  untilAllAlive,
} from './upgrade-cluster.ts';
import type { HostName, Hosts } from './upgrade-cluster.ts';
import { failedProjectRequests, inProject, projectContainers, startProject } from './upgrade-compose.ts';
import { Discovery } from './upgrade-discovery.ts';
import { connectViaEgressHosts, setEgressHosts, wrongSources } from './upgrade-egress.ts';
import type { EgressPath } from './upgrade-egress.ts';
import { NewConnections } from './upgrade-new-connections.ts';
import { deniedPages, failedRequests, startTraffic, virtualIpOf } from './upgrade-traffic.ts';
import type { Traffic } from './upgrade-traffic.ts';

type FastPathMode = 'on' | 'off';

interface Scene {
  readonly hosts: Hosts;
  readonly traffic: Traffic;
  readonly egressPaths: readonly EgressPath[];
  readonly discovery: Discovery;
  readonly newConnections: NewConnections;
}

rollingUpgradeTest(['server', 'instance', 'home', 'cabin'], 'on');
rollingUpgradeTest(['instance', 'cabin', 'home', 'server'], 'off');

function rollingUpgradeTest(order: readonly HostName[], fastPath: FastPathMode): void {
  const problem =
    bareHostsProblem() ??
    missing([...HOME_PROGRAMS, 'curl']) ??
    composeProblem([NEWEST_COMPOSE]) ??
    buildProblem(PREVIOUS);
  rootTest(`an upgrade of ${order.join(', ')} with the fast path ${fastPath}`, problem, async (t) => {
    const scene = await startScene(t, fastPath);
    const { hosts } = scene;
    const before = await statusesOf(hosts);
    const formerVirtualIp = await virtualIpOf(hosts, 'shop-web');
    const check = async (step: string, upgraded: readonly HostName[]): Promise<void> => {
      await checkTraffic(t, scene, step);
      await checkFastPath(t, hosts, fastPath, step);
      t.same(
        (await statusesOf(hosts)).map(({ identity, version }) => [identity, version]),
        HOSTS.map((name, i) => [before[i]!.identity, upgraded.includes(name) ? VERSION : PREVIOUS_RELEASE]),
        `each host has its key and the expected version after ${step}`,
      );
    };

    await check('the setup', []);
    await checkDoctor(t, hosts.server, stepCode('Before the first host', 'overlayd doctor'), 'at first');
    for (const [index, name] of order.entries()) {
      await upgrade(t, scene, name, fastPath);
      await checkDoctor(t, hosts[name], stepCode('On each host', 'overlayd doctor'), `on ${name}`);
      await check(`the upgrade of ${name}`, order.slice(0, index + 1));
    }

    await checkRoles(t, hosts);
    await checkNoWarnings(t, hosts, 'after the last host');
    await encryptNetworks(t, hosts);
    await renewProject(t, hosts);
    await checkTraffic(t, scene, 'the steps after the last host');
    await checkNewRules(t, scene);
    await restartContainers(t, scene, formerVirtualIp);
    await checkNoWarnings(t, hosts, 'after all steps');
  });
}

async function startScene(t: Test, fastPath: FastPathMode): Promise<Scene> {
  const cluster = await formCluster(t, fastPath);
  const { hosts } = cluster;

  await setEgressHosts(cluster);
  const traffic = await startTraffic(t, hosts);
  await startProject(t, hosts, traffic.connections);
  const egressPaths = await connectViaEgressHosts(cluster, traffic);
  const discovery = await Discovery.start(t, hosts, traffic.containers);
  const newConnections = await NewConnections.start(t, hosts, traffic, egressPaths);
  return { hosts, traffic, egressPaths, discovery, newConnections };
}

async function upgrade(t: Test, scene: Scene, name: HostName, mode: FastPathMode): Promise<void> {
  const { hosts, newConnections } = scene;
  await shell(hosts[name], `: >${LOG_FILE}`);
  t.match(await install(hosts[name], 'current'), /was upgraded and restarted/, `apt restarts ${name}`);
  await untilAllAlive(hosts);

  const takeover = untilPrinted(hosts[name], `cat ${LOG_FILE}`, new RegExp(LOGGED.takenOver));
  await t.resolves(takeover, `the release hands over on ${name}`);
  if (mode === 'on' && (name === 'server' || name === 'instance'))
    await t.resolves(newConnections.untilKernelOpens(name), `the kernel of ${name} opens connections`);
}

async function checkTraffic(t: Test, scene: Scene, step: string): Promise<void> {
  const { hosts, traffic, egressPaths, discovery, newConnections } = scene;
  t.same(await traffic.connections.stalled(), [], `all connections continue after ${step}`);
  t.same(await failedRequests(hosts, traffic), [], `names and new connections work after ${step}`);
  t.same(await failedProjectRequests(hosts), [], `the Compose project works after ${step}`);
  t.same(await deniedPages(hosts), ['', ''], `the stored rules have held throughout ${step}`);

  t.same(await newConnections.failures(), [], `each new connection has worked throughout ${step}`);
  t.same(await wrongSources(egressPaths), [], `new connections use the egress hosts after ${step}`);
  t.same(await discovery.outdatedProxies(), [], `the proxies follow new containers after ${step}`);
  t.same(discovery.wrongLists(), [], `the proxies have kept their routes throughout ${step}`);

  const { name, silenceMs } = traffic.connections.takeLongestSilence();
  t.comment(`The longest pause of ${step} was ${silenceMs} ms (${name}).`);
}

/** Only the two public hosts share unencrypted networks. */
async function checkFastPath(t: Test, hosts: Hosts, mode: FastPathMode, step: string): Promise<void> {
  const isAsSet = async (): Promise<boolean> => {
    const peers = await json<Peer[]>(hosts.server, 'peers');
    const isActive = peers.some(({ name, fastPath }) => name === 'instance' && fastPath === 'active');
    return isActive === (mode === 'on');
  };
  await t.resolves(
    until(`the fast path is ${mode}`, WAIT_MS, isAsSet),
    `the fast path is ${mode} after ${step}`,
  );
}

function statusesOf(hosts: Hosts): Promise<Status[]> {
  return Promise.all(HOSTS.map((name) => json<Status>(hosts[name], 'status')));
}

async function checkRoles(t: Test, hosts: Hosts): Promise<void> {
  const peers = await json<Peer[]>(hosts.server, 'peers');
  t.same(
    ['instance', 'cabin', 'home'].map((name) => peers.find((peer) => peer.name === name)?.role),
    ['worker', 'worker', 'admin'],
    'each host has kept its role',
  );
}

/** The doctor may report a host that has only just restarted, so it gets time to exit with 0. */
async function checkDoctor(t: Test, host: SystemdHost, command: string, when: string): Promise<void> {
  const line = `${command} && echo passed`;
  const passed = untilOutputMatches(line, /^passed$/m, WAIT_MS, () => outputOf(host, line));
  await t.resolves(passed, `"${command}" finds no problem ${when}`);
}

async function checkNoWarnings(t: Test, hosts: Hosts, when: string): Promise<void> {
  let findings: Finding[] = [];
  await until('the doctor finds no problem', 2 * WAIT_MS, async () => {
    const all = await Promise.all(HOSTS.map((name) => json<Finding[]>(hosts[name], 'doctor')));
    findings = all.flat().filter(({ severity }) => severity !== 'info');
    return findings.length === 0;
  }).catch((error: unknown) => t.error(error));

  t.same(findings, [], `the doctor has no warning and no error on any host ${when}`);
  t.comment(await outputOf(hosts.home, 'overlayd peers; overlayd doctor --all'));
}

async function encryptNetworks(t: Test, hosts: Hosts): Promise<void> {
  const unencryptedOn = async (name: HostName): Promise<string[]> => {
    const networks = await json<{ name: string; encrypted: boolean }[]>(hosts[name], 'networks');
    return networks.flatMap((network) => (network.encrypted ? [] : network.name)).sort();
  };
  const names = await unencryptedOn('server');
  t.strictSame(names, ['guarded', 'overlay', 'plain', PROJECT], 'the networks have kept their setting');

  const command = stepCode('After the last host', '--encrypted', { NAME: names.join(' ') });
  t.comment(await shell(hosts.server, `${command} 2>&1`));
  t.strictSame((await Promise.all(HOSTS.map(unencryptedOn))).flat(), [], 'all networks are encrypted');
}

async function renewProject(t: Test, hosts: Hosts): Promise<void> {
  const before = await projectContainers(hosts);
  for (const name of PUBLIC_HOSTS)
    for (const part of ['overlayd compose', 'docker compose up'])
      t.comment(await inProject(hosts[name], stepCode('After the last host', part)));

  t.strictSame(await projectContainers(hosts), before, 'the new override leaves the containers running');
}

/** This is the only step that ends connections, because it ends their containers. */
async function restartContainers(t: Test, scene: Scene, formerVirtualIp: string): Promise<void> {
  const { hosts, traffic, newConnections } = scene;
  await Promise.all([traffic.connections.stop(), newConnections.stop()]);
  const fetchFormer = `docker exec web-server busybox timeout 10 wget -qO- http://${formerVirtualIp}/`;
  t.match(await outputOf(hosts.server, fetchFormer), /^web-/, 'the former virtual IP has worked until now');

  // The servers ignore SIGTERM.
  const restart = stepCode('After the last host', 'docker restart', { NAME: '-t 0 $(docker ps -q)' });
  for (const name of HOSTS) await shell(hosts[name], restart);
  const failures = async (): Promise<string[]> => [
    ...(await failedRequests(hosts, traffic)),
    ...(await failedProjectRequests(hosts)),
  ];
  await becomes(t, failures, [], 'names, services and mesh ports work after the restart');
  t.notMatch(await outputOf(hosts.server, fetchFormer), /^web-/, 'the former virtual IP has ended');
}

async function checkNewRules(t: Test, { hosts, traffic }: Scene): Promise<void> {
  for (const network of POLICED) await applyRules(hosts.home, network, `${RULES}, stranger:80`);
  await until('the strangers get their pages', WAIT_MS, async () => !(await deniedPages(hosts)).includes(''));

  const stalled = await traffic.connections.stalled();
  t.same(stalled, [], 'new rules admit the strangers, and all connections continue');
}
