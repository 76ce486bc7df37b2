/** The watcher stores its containers for the next run, and ignores the labels that come from images. */
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import tap from 'tap';
import type { Test } from 'tap';
import { until } from '../../../../../agent/clients/demo/process.ts';
import { migrateState } from '../../../../../agent/platform/store/migrations/migrate.ts';
import { EventStream } from '../../../../../agent/runtimes/engine-api/events.ts';
import { ContainerFile } from '../../../../../agent/runtimes/docker/watcher/container-file.ts';
import { DockerWatcher } from '../../../../../agent/runtimes/docker/watcher/watcher.ts';
import { openDockerRuntime } from '../../../../../agent/runtimes/docker/runtime.ts';
import type { Endpoint } from '../../../../../agent/overlay/endpoints/endpoint.ts';
import { EndpointJournal } from '../../../../../agent/overlay/endpoints/endpoint-journal.ts';
import { expectMatch } from '../../../../match.ts';
import type { Announced } from '../../../overlay/endpoints/fake-links.ts';
import { recordingLog } from '../../../recording-log.ts';
import type { Line } from '../../../recording-log.ts';
import { watchedStore } from '../../../overlay/endpoints/fake-links.ts';
import { FakeDocker } from '../fake-docker.ts';

type Labels = Readonly<Record<string, string>>;

const WAIT_MS = 10_000;
const mac = (number: number): string => `02:42:0a:2a:00:0${number}`;

interface Run {
  readonly watcher: DockerWatcher;
  /** Every announcement, in order. */
  readonly announced: [mac: string, info: Announced | undefined][];
  readonly lines: Line[];
  endpoints(): readonly Endpoint[];
  last(number: number): Announced | undefined;
  close(): Promise<void>;
}

function startRun(t: Test, docker: FakeDocker, stateDir: string): Run {
  const { log, lines } = recordingLog();
  const journal = new EndpointJournal(stateDir);
  const runtime = openDockerRuntime({ stateDir, dockerSocket: docker.socket }, journal, log);
  const [api, file] = [runtime.api!, runtime.containerFile!];
  const announced: Run['announced'] = [];
  const store = watchedStore((_network, address, info) => void announced.push([address, info]), { journal });
  const watcher = new DockerWatcher({
    api,
    file,
    labelsFile: runtime.labelsFile,
    tapNetwork: () => 'overlay',
    driverNetwork: () => undefined,
    ...store,
    log,
  });
  const stream = new EventStream(api, watcher, log);
  const close = async (): Promise<void> => {
    watcher.close();
    await stream.close();
    api.close();
    journal.close();
  };
  t.teardown(close);
  const last = (number: number): Announced | undefined =>
    announced.findLast(([each]) => each === mac(number))?.[1];
  return { watcher, announced, lines, endpoints: () => store.endpoints.list(), last, close };
}

const isInspected = (run: Run, number: number): boolean => run.last(number)?.aliases !== undefined;

function fakeDocker(t: Test): FakeDocker {
  const docker = new FakeDocker();
  const network = { Id: 'n1', Name: 'lan', Driver: 'macvlan', Options: { parent: 'tap0' }, Containers: {} };
  docker.networks.set('n1', network);
  t.teardown(() => docker.stop());
  return docker;
}

/**
 * A file in `directory` stands for its network namespace. `image`: its labels; undefined if it was deleted.
 */
function addContainer(
  docker: FakeDocker,
  directory: string,
  number: number,
  own: Labels,
  image?: Labels,
): void {
  const id = `c${number}`;
  writeFileSync(join(directory, id), '');
  docker.networks.get('n1')!.Containers[id] = {
    Name: `app${number}`,
    EndpointID: `e${number}`,
    MacAddress: mac(number),
    IPv4Address: `10.42.0.${number}/16`,
    IPv6Address: '',
  };
  docker.others.set(`/containers/${id}/json`, {
    Image: `image${number}`,
    State: { Pid: number, Health: { Status: 'unhealthy' } },
    Config: { Labels: { ...image, ...own } },
    NetworkSettings: {
      SandboxKey: join(directory, id),
      Networks: { lan: { NetworkID: 'n1', Aliases: ['web'] } },
    },
  });
  if (image !== undefined) docker.others.set(`/images/image${number}/json`, { Config: { Labels: image } });
}

void tap.test('the next run has names, aliases and health before Docker answers', async (t) => {
  const directory = t.testdir();
  const docker = fakeDocker(t);
  for (const number of [1, 2, 3, 4])
    addContainer(docker, directory, number, { 'overlayd.service': 'shop' }, {});
  await docker.start();
  const first = startRun(t, docker, directory);
  await until('all are inspected', WAIT_MS, () => [1, 2, 3, 4].every((number) => isInspected(first, number)));
  docker.emit('container', 'kill', 'c2', { signal: '15' });
  await until('the file has the change while the daemon runs', WAIT_MS, () =>
    new ContainerFile(directory, recordingLog().log).containers.some(({ isEnding }) => isEnding),
  );
  await first.close();
  await docker.stop();

  // The third container ends, the fourth is disconnected, and the image of the first is deleted.
  rmSync(join(directory, 'c3'));
  for (const id of ['c3', 'c4']) delete docker.networks.get('n1')!.Containers[id];
  docker.others.delete('/images/image1/json');
  // A release has not written this file.
  rmSync(join(directory, 'container-labels.json'));
  const second = startRun(t, docker, directory);
  t.strictSame(
    second.announced.slice(0, 3),
    [1, 2, 4].map((number) => [mac(number), first.last(number)]),
  );
  t.match(second.endpoints()[0], {
    workload: { container: { id: 'c1' } },
    netns: join(directory, 'c1'),
    networkName: 'lan',
  });
  const runOf = (endpoint?: Endpoint): number | undefined =>
    endpoint?.workload?.container?.resolverGeneration;
  const restoredRun = runOf(second.endpoints()[0]);
  await until('Docker is found to be down', WAIT_MS, () => second.lines.length > 0);

  await docker.start();
  await until('the resolvers learn of the new Docker', WAIT_MS, () =>
    second.endpoints().every((endpoint) => runOf(endpoint) !== restoredRun),
  );
  const distinct = new Map(second.announced.map((each) => [JSON.stringify(each), each]));
  t.strictSame(
    [...distinct.values()],
    [...[1, 2, 4].map((number) => [mac(number), first.last(number)]), [mac(4), undefined]],
    'no incomplete record is announced, a draining container stays so, and the disconnected one is withdrawn',
  );
});

void tap.test(
  'the workloads that a release has stored beside the containers move into the journal',
  async (t) => {
    const directory = t.testdir({ c1: '' });
    const details = {
      pid: 1,
      namespace: join(directory, 'c1'),
      stopSignal: '',
      labels: {},
      imageLabels: {},
      networks: [],
    };
    const attached = { n1: { name: 'lan', overlay: 'overlay', endpoint: 'e1' } };
    const info = { ips: ['10.42.0.1'], name: 'app1', aliases: ['web'] };
    const containers = [{ id: 'c1', name: 'app1', attached, details, health: '', isEnding: false }];
    const macs = [{ container: 'c1', dockerNetwork: 'n1', network: 'overlay', mac: mac(1), info }];
    writeFileSync(join(directory, 'containers.json'), JSON.stringify({ version: 1, containers, macs }));
    migrateState(directory, recordingLog().log);
    const docker = fakeDocker(t);
    const first = startRun(t, docker, directory);
    t.strictSame(first.announced[0], [mac(1), info]);
    await first.close();
    t.strictSame(startRun(t, docker, directory).announced[0], [mac(1), first.last(1)]);
  },
);

void tap.test('a damaged file is ignored', async (t) => {
  const { log, lines } = recordingLog();
  const file = new ContainerFile(t.testdir({ 'containers.json': '{"version":1,"containers":[7]}' }), log);
  t.strictSame(file.containers, []);
  expectMatch(t, lines, [{ level: 'warn', message: /could not be read/ }]);
});

void tap.test('labels of an image apply only if the operator trusts them', async (t) => {
  const directory = t.testdir();
  const docker = fakeDocker(t);
  const image = { 'overlayd.service': 'dbs', 'overlayd.endpoint': 'dnsrr' };
  const trust = { 'overlayd.image-labels': 'trust' };
  const cases: [
    own: Labels,
    image: Labels | undefined,
    service: string | undefined,
    isRoundRobin: boolean,
  ][] = [
    [{}, image, undefined, false],
    [trust, image, 'dbs', true],
    [{}, { ...image, ...trust }, undefined, false],
    [{ 'overlayd.service': 'mine' }, image, 'mine', false],
    [image, undefined, undefined, false],
    [image, { maintainer: 'somebody' }, 'dbs', true],
  ];
  cases.forEach(([own, ofImage], index) => addContainer(docker, directory, index + 1, own, ofImage));
  await docker.start();
  const run = startRun(t, docker, directory);
  await until('all are inspected', WAIT_MS, () => cases.every((_, index) => isInspected(run, index + 1)));
  for (const [index, [, , service, isRoundRobin]] of cases.entries()) {
    const { aliases, role } = run.last(index + 1)!;
    t.strictSame(aliases, [...(service === undefined ? [] : [service]), 'web', `c${index + 1}`]);
    t.match(role, { isLabelled: service !== undefined, isRoundRobin });
  }
  const findings = run.watcher.findings();
  expectMatch(t, findings, [
    { what: /"app1".*overlayd\.service="dbs", overlayd\.endpoint="dnsrr"/, cure: /image-labels=trust/ },
    { what: /"app3"/, cure: /cannot declare itself trusted/ },
    { what: /"app4" is ignored: its image sets overlayd\.endpoint="dnsrr"$/ },
    { what: /"app5" is ignored: its image no longer exists/, cure: /^Recreate/ },
  ]);
  t.equal(run.lines.filter(({ message }) => message.includes('its image ')).length, 4, 'each is logged once');

  docker.networks.get('n1')!.Containers = {};
  docker.emit('network', 'disconnect', 'n1', { container: 'c1' });
  await until('the findings end with their containers', WAIT_MS, () => run.watcher.findings().length === 0);
});

void tap.test('a one-off container of Compose joins a service only by an alias', async (t) => {
  const directory = t.testdir();
  const docker = fakeDocker(t);
  const composed = (oneOff: string): Labels => ({
    'com.docker.compose.service': 'web',
    'com.docker.compose.config-hash': oneOff,
    'com.docker.compose.oneoff': oneOff,
  });
  // Each container has the alias "web".
  addContainer(docker, directory, 1, { ...composed('True'), 'overlayd.service': 'shop' }, {});
  addContainer(docker, directory, 2, { ...composed('True'), 'overlayd.service': 'Web' }, {});
  addContainer(docker, directory, 3, { ...composed('False'), 'overlayd.service': 'shop' }, {});
  addContainer(docker, directory, 4, { 'overlayd.service': 'shop' }, composed('True'));
  await docker.start();
  const first = startRun(t, docker, directory);
  const numbers = [1, 2, 3, 4];
  await until('all are inspected', WAIT_MS, () => numbers.every((number) => isInspected(first, number)));
  const services = (run: Run): string[] =>
    numbers.map((number) => `${run.last(number)?.aliases?.join(',')} ${run.last(number)?.role?.isLabelled}`);
  const expected = ['web,c1 false', 'Web,web,c2 true', 'shop,web,c3 true', 'shop,web,c4 true'];
  t.strictSame(services(first), expected, 'an image that was committed from one makes no container one-off');
  await first.close();
  await docker.stop();
  t.strictSame(services(startRun(t, docker, directory)), expected, 'after a restart');
});

void tap.test('overlayd.prefer applies unless it is invalid or only the image sets it', async (t) => {
  const directory = t.testdir();
  const docker = fakeDocker(t);
  const prefer = { 'overlayd.prefer': 'same-host' };
  const cases: [own: Labels, image: Labels, prefersSameHost: true | undefined][] = [
    [prefer, {}, true],
    [{}, prefer, undefined],
    [{ 'overlayd.image-labels': 'trust' }, prefer, true],
    [{ 'overlayd.prefer': 'local' }, {}, undefined],
  ];
  cases.forEach(([own, ofImage], index) => addContainer(docker, directory, index + 1, own, ofImage));
  await docker.start();
  const run = startRun(t, docker, directory);
  await until('all are inspected', WAIT_MS, () => cases.every((_, index) => isInspected(run, index + 1)));
  t.strictSame(
    cases.map((_, index) => run.last(index + 1)?.role?.prefersSameHost),
    cases.map(([, , prefersSameHost]) => prefersSameHost),
  );
  expectMatch(t, run.watcher.findings(), [
    { what: /"app2" is ignored: its image sets overlayd\.prefer="same-host"$/ },
    { what: /"app4" is ignored: overlayd\.prefer="local" has an unknown value/ },
  ]);
});

void tap.test(
  'only the given aliases of a container that wants virtual IPs precede its short ID',
  async (t) => {
    const directory = t.testdir();
    const docker = fakeDocker(t);
    const labels = { 'overlayd.endpoint': 'vip', 'com.docker.compose.service': 'web' };
    // Before API 1.45, Docker lists the short ID and the host name among the aliases.
    const cases: [hostname: string, aliases: string[], expected: string[]][] = [
      ['box', ['app1', 'web', 'shop'], ['web', 'shop']],
      ['shop', ['app2', 'web', 'shop'], ['web', 'shop']],
      ['box', ['app3', 'web', '0123456789ab', 'box'], ['web']],
      ['web', ['app4', 'web', '0123456789ab'], ['web']],
    ];
    for (const [index, [Hostname, Aliases]] of cases.entries()) {
      const id = `c${index + 1}`;
      addContainer(docker, directory, index + 1, labels, {});
      docker.others.set(`/containers/${id}/json`, {
        Image: `image${index + 1}`,
        State: { Pid: 1 },
        Config: { Hostname, Labels: labels },
        NetworkSettings: {
          SandboxKey: join(directory, id),
          Networks: { lan: { NetworkID: 'n1', Aliases, DNSNames: [...Aliases, Hostname] } },
        },
      });
    }
    await docker.start();
    const run = startRun(t, docker, directory);
    await until('all are inspected', WAIT_MS, () => cases.every((_, index) => isInspected(run, index + 1)));

    for (const [index, [, , expected]] of cases.entries()) {
      const { aliases = [], role } = run.last(index + 1) ?? {};
      t.strictSame(aliases.slice(0, aliases.indexOf(`c${index + 1}`)), expected);
      t.equal(role?.wantsVip, true);
    }
  },
);
