/**
 * Until 0.10.0: follows the changelog's upgrade steps for Docker's containers and for Compose files, after
 * 0.8.0 has started them on two hosts. Where it can, a subtest first shows what goes wrong without its step.
 */
import tap from 'tap';
import type { Test } from 'tap';
import { until } from '../../agent/clients/demo/process.ts';
import { testbedProblem } from '../../agent/clients/demo/testbed.ts';
import type { Finding } from '../../agent/platform/base/findings/finding.ts';
import { DriverHosts } from '../docker/driver-hosts.ts';
import { DOCKER, IMAGE, engineProblem, serving } from '../docker/engine.ts';
import { WAIT_MS, problemsOf } from '../netns/support/cluster/tokens.ts';
import {
  ComposeShell,
  NEWEST_COMPOSE,
  composeProblem,
  printed,
} from '../netns/support/commands/compose-shell.ts';
import { rootTest } from '../netns/support/guard.ts';
import { becomes } from '../netns/support/overlay/virtual-ips.ts';
import { buildProblem, buildRelease } from '../released/build.ts';
import { PREVIOUS } from '../released/samples.ts';
import { stepCode } from '../released/upgrade-steps.ts';

tap.setTimeout(1_800_000);

const PROBLEM =
  testbedProblem()?.message ?? engineProblem() ?? composeProblem([NEWEST_COMPOSE]) ?? buildProblem(PREVIOUS);
const COMPOSE = stepCode('After the last host', 'overlayd compose');
const UP = stepCode('After the last host', 'docker compose up');
const DRIVER = '-d overlayd --ipam-driver overlayd';
const BINDING = '--opt com.docker.network.bridge.host_binding_ipv4=127.0.0.1';

/** The files of the projects, by directory. Each project has a network of that name. */
const PROJECTS: Readonly<Record<string, string>> = {
  data: "x-hosts: [h1, h2]\nservices: { db: { image: app, volumes: ['/data'] } }\n",
  merged: 'services: { web: { image: app, x-hosts: [h1] } }\n',
  lan: 'x-hosts: [h1]\nservices: { web: { image: app } }\nnetworks: { default: { driver: macvlan } }\n',
  stack: 'x-hosts: [h1]\nservices: { web: { image: app, deploy: { labels: [tier=front] } } }\n',
};

interface Bed {
  readonly hosts: DriverHosts;
  readonly a: ComposeShell;
  readonly b: ComposeShell;
}

rootTest('the upgrade steps for containers and Compose files', PROBLEM, async (t) => {
  const released = buildRelease(PREVIOUS);
  const hosts = await DriverHosts.start(t, {
    cluster: 'unencrypted',
    hosts: 2,
    programs: [released, released],
  });
  const [a, b] = hosts.engines.map((engine, index) => {
    const docker = { client: DOCKER, socket: engine.socket };
    return new ComposeShell(hosts.daemon(index), { compose: NEWEST_COMPOSE, docker });
  }) as [ComposeShell, ComposeShell];
  const bed = { hosts, a, b };
  const overlayd = `'${process.execPath}' '${released}'`;
  for (const engine of hosts.engines) {
    await engine.docker('create', '--name', 'base', '--stop-signal', 'SIGKILL', IMAGE, 'sh');
    await engine.docker('commit', '-c', `CMD ${JSON.stringify(serving('app'))}`, 'base', 'app');
  }
  for (const name of ['blue', ...Object.keys(PROJECTS)]) {
    await a.must(`${overlayd} networks create ${name}`);
    await hosts.inDocker(name);
  }

  await t.test('replicas of one name are declared before the upgrade', (sub) => declareReplicas(sub, bed));
  await startContainers(bed);
  await startProjects(bed, `${overlayd} compose`);
  for (const index of hosts.engines.keys()) {
    await hosts.stopDaemon(index);
    await hosts.restartDaemon(index);
  }

  await t.test('these replicas can be created again', async (sub) => {
    await sub.resolves(b.must(`docker rm -f twin && ${runReplica()}`));
  });
  await t.test('settings that have no effect', (sub) => correctSettings(sub, bed));
  await t.test('a service that stores data', (sub) => placeData(sub, bed));
  await t.test('a merge of two lists of hosts', (sub) => joinLists(sub, bed));
  await t.test('replicas from directories with different names', (sub) => nameProject(sub, bed));
  await t.test('a default network with another driver', (sub) => removeDriver(sub, bed));
  await t.test('a stack file', (sub) => keepStack(sub, bed));
});

function runReplica(): string {
  const label = stepCode('Before the first host', 'overlayd.service', { NAME: 'twin' });
  return `docker run -d --name twin --network blue --label ${label} app`;
}

async function declareReplicas(t: Test, { hosts, a, b }: Bed): Promise<void> {
  const check = stepCode('Before the first host', 'duplicate-name');
  const isReported = async (): Promise<boolean> =>
    (await problemsOf(hosts.daemon(0))).some((each) => each.check === check);
  for (const shell of [a, b]) await shell.must('docker run -d --name twin --network blue app');
  await becomes(t, isReported, true, 'the doctor of the release lists the copies');

  for (const shell of [a, b]) await shell.must(`docker rm -f twin && ${runReplica()}`);
  await becomes(t, isReported, false, 'it accepts the replicas');
}

async function startContainers({ a }: Bed): Promise<void> {
  await a.must('docker run -d --name ruled --network blue --label overlayd.allow=twin app');
  await a.must('docker run -d --name misspelt --network blue --label overlayd.servce=shop app');
  await a.must(`docker network create ${DRIVER} ${BINDING} bound`);
  await a.must('docker run -d --name local --network bound app');
}

async function startProjects({ a, b }: Bed, compose: string): Promise<void> {
  for (const shell of [a, b]) {
    for (const [name, text] of Object.entries(PROJECTS)) shell.save(`${name}/compose.yaml`, text);
    shell.save('merged/hosts.yaml', 'services: { web: { x-hosts: [h2] } }\n');
    await shell.must(`cd data && ${compose} && ${UP}`);
    await shell.must(`cd merged && ${compose} -f compose.yaml -f hosts.yaml && ${UP}`);
  }
  for (const name of ['lan', 'stack']) await a.must(`cd ${name} && ${compose} && ${UP}`);

  for (const [directory, shell] of Object.entries({ one: a, two: b })) {
    const web = `web: { image: app, command: ${JSON.stringify(serving(directory))}, labels: [overlayd.service=web] }`;
    const networks = 'networks: { default: { name: blue, external: true } }';
    shell.save(`${directory}/compose.yaml`, `services:\n  ${web}\n  client: { image: app }\n${networks}\n`);
  }
  await a.must(`cd one && ${UP}`);
  await b.must(`cd two && ${UP} web`);
}

async function correctSettings(t: Test, { hosts, a }: Bed): Promise<void> {
  const doctor = ['doctor', '--docker-socket', hosts.engine(0).socket];
  const problems = async (): Promise<Finding[]> =>
    (await hosts.daemon(0).json<Finding[]>(...doctor)).filter(({ severity }) => severity !== 'info');
  const finding = (text: RegExp): Promise<Finding> =>
    until(`the doctor reports ${text}`, WAIT_MS, async () =>
      (await problems()).find(({ what }) => text.test(what)),
    );
  await t.resolves(a.must('docker restart ruled misspelt local'), 'the existing containers keep starting');
  const again = (name: string, flags: string): string =>
    `docker rm -f ${name} && docker run -d --name ${name} ${flags} app`;

  const { cure = '' } = await finding(/"ruled"/);
  const ruled = again('ruled', '--network blue --label overlayd.allow=twin');
  await t.rejects(a.must(ruled), /policy mode/);
  await a.must(`${printed(cure, /"(overlayd networks update .*?)"/)} && ${ruled}`);

  t.equal((await finding(/"misspelt"/)).check, stepCode('On each host', 'labels'));
  await t.rejects(
    a.must(again('misspelt', '--network blue --label overlayd.servce=shop')),
    /overlayd\.servce/,
  );
  await a.must(again('misspelt', '--network blue --label overlayd.service=shop'));

  t.equal((await finding(/host_binding_ipv4/)).check, stepCode('On each host', 'docker-option'));
  await a.must('docker rm -f local && docker network rm bound');
  await t.rejects(a.must(`docker network create ${DRIVER} ${BINDING} bound`), /host_binding_ipv4/);
  await a.must(`docker network create ${DRIVER} bound && docker run -d --name local --network bound app`);

  const remaining = async (): Promise<string[]> =>
    (await problems()).map(({ what }) => what).filter((what) => /ignored|no effect/.test(what));
  await becomes(t, remaining, [], 'the doctor reports none of them any more');
}

async function containersOf(shell: ComposeShell, project: string): Promise<string> {
  return (await shell.must(`docker ps -q --filter label=com.docker.compose.project=${project}`)).stdout;
}

/** Runs the steps of every project, and checks that they replace none of its containers. */
async function renews(t: Test, shell: ComposeShell, project: string, flags = ''): Promise<void> {
  const before = await containersOf(shell, project);
  t.not(before, '', 'the project runs on the host');
  await shell.must(`cd ${project} && ${COMPOSE} ${flags} && ${UP}`);
  t.equal(await containersOf(shell, project), before, 'its containers stay');
}

async function placeData(t: Test, { a, b }: Bed): Promise<void> {
  await t.rejects(a.must(`cd data && ${COMPOSE}`), /its own hosts/);
  for (const shell of [a, b]) {
    shell.save('data/compose.yaml', PROJECTS['data']!.replace('image: app', '$&, x-hosts: [h1, h2]'));
    await renews(t, shell, 'data');
  }
}

async function joinLists(t: Test, { a, b }: Bed): Promise<void> {
  const files = '-f compose.yaml -f hosts.yaml';
  const { stdout } = await a.must(`cd merged && ${COMPOSE} ${files}`);
  t.match(stdout, /^web +h2\b/m, 'the printed hosts lack those of the first list');
  for (const shell of [a, b]) {
    shell.save('merged/hosts.yaml', 'services: { web: { x-hosts: [h1, h2] } }\n');
    await renews(t, shell, 'merged', files);
  }
}

async function nameProject(t: Test, { a, b }: Bed): Promise<void> {
  const script = 'for i in 1 2 3 4 5 6; do timeout 5 wget -qO- web; done';
  const pages = async (): Promise<string[]> => {
    const { stdout } = await a.run(`cd one && docker compose exec -T client sh -c '${script}'`);
    return [...new Set(stdout.trim().split('\n'))].sort();
  };
  await becomes(t, pages, ['one'], "the client reaches only its own directory's replica");

  const name = `${stepCode('After the last host', 'name:')} site\n`;
  for (const [directory, shell, services] of [
    ['one', a, ''],
    ['two', b, 'web'],
  ] as const) {
    await shell.must(`cd ${directory} && docker compose down`);
    shell.save(`${directory}/compose.yaml`, name + shell.read(`${directory}/compose.yaml`));
    await shell.must(`cd ${directory} && ${UP} ${services}`);
  }
  await becomes(t, pages, ['one', 'two'], 'it reaches both replicas');
}

async function removeDriver(t: Test, { a, b }: Bed): Promise<void> {
  await a.must(`cd lan && ${COMPOSE}`);
  t.match((await a.must('cd lan && docker compose config')).stdout, /driver: macvlan/);
  for (const shell of [a, b]) shell.save('lan/compose.yaml', PROJECTS['lan']!.replace('driver: macvlan', ''));
  await renews(t, a, 'lan');

  const run = stepCode('After the last host', 'docker compose run', { SERVICE: '--rm web sleep 0' });
  await t.rejects(b.must(`cd lan && ${COMPOSE} && ${run}`), /service-of-another-host/);
  await t.resolves(a.must(`cd lan && ${run}`), "the command works on the service's host");
}

async function keepStack(t: Test, { a }: Bed): Promise<void> {
  const original = PROJECTS['stack']!;
  a.save('stack/compose.yaml', `${stepCode('After the last host', 'x-swarm-stack')}\n${original}`);
  await renews(t, a, 'stack');

  const before = await containersOf(a, 'stack');
  a.save('stack/compose.yaml', original);
  await a.must(`cd stack && ${COMPOSE} && ${UP}`);
  t.not(await containersOf(a, 'stack'), before, 'without that key, the container is recreated');
  await renews(t, a, 'stack');
}
