/** Which containers of one name a client reaches: by DNS, at a virtual IP and at a mesh port. */
import { setImmediate as settle } from 'node:timers/promises';
import t from 'tap';
import type { Test } from 'tap';
import type { TableChange } from '../../../../agent/datapath/dataplane/dataplane.ts';
import { meshNetworks } from '../../../../agent/overlay/ports/mesh-networks.ts';
import type { MeshSources } from '../../../../agent/overlay/ports/mesh-networks.ts';
import { meshPorts } from '../../../../agent/overlay/ports/mesh-ports.ts';
import { ChosenView } from '../../../../agent/overlay/services/chosen-view.ts';
import type { StoredChoices } from '../../../../agent/overlay/services/chosen-view.ts';
import { reportDuplicateNames } from '../../../../agent/overlay/services/duplicate-names.ts';
import { KnownServices } from '../../../../agent/overlay/services/known-services.ts';
import { NamesFile } from '../../../../agent/overlay/services/names-file.ts';
import { ServiceRows } from '../../../../agent/overlay/services/service-rows.ts';
import type { Finding } from '../../../../agent/platform/base/findings/finding.ts';
import { encodeNames, readNames } from '../../../../proto/policy/names-record.ts';
import { identify } from '../../../../proto/services/containers.ts';
import { TABLE } from '../../../../proto/state/interface.ts';
import { NO_ROLE, encodeEndpoint } from '../../../../proto/state/values/endpoint.ts';
import type { ServiceRole } from '../../../../proto/state/values/endpoint.ts';
import { macKey } from '../../../../proto/state/values/mac.ts';
import { ForwardingView } from '../../../../proto/view/forwarding.ts';
import { until } from '../../../../agent/clients/demo/process.ts';
import { expectMatch } from '../../../match.ts';
import { FakeSource } from '../../../proto/view/fake-source.ts';
import { recordingLog } from '../../recording-log.ts';
import { BLUE, MESH } from './mesh-sources.ts';
import { LONE_HOST, addressOf } from './lone-host.ts';

interface Given extends Partial<ServiceRole> {
  readonly held?: boolean;
  readonly project?: string;
  readonly startedMs?: number;
  readonly hostPorts?: readonly number[];
}

const VNI = BLUE.vni;
const DB = addressOf('db');
const LABELLED = { isLabelled: true };
const HOUR = 3_600;

const ipOf = (container: number): string => `10.0.0.${container}`;
const numbersOf = (ips: Iterable<string>): number[] =>
  Array.from(ips, (ip) => Number(ip.split('.')[3])).sort((a, b) => a - b);

/** The host `a`. A container is known by the last byte of its address. */
class Scene {
  readonly chosen: ChosenView;
  readonly known: KnownServices;
  /** The names of each host's stopped containers. A host without an entry does not answer. */
  readonly stopped = new Map<string, string[]>(['a', 'b', 'c'].map((host) => [host, []]));
  readonly down = new Set<string>();
  isComplete = true;
  readonly #source = new FakeSource();
  readonly #view = new ForwardingView(
    { self: 'a', maxPayload: 1_400, projectOf: (key) => readNames(this.#source, key)?.project },
    this.#source,
  );
  readonly #owners = new Map<number, string>();
  readonly #rows = new Map<number, { ip: string; client?: string; backends: Map<number, string> }>();
  #now = 0;

  constructor(restored: readonly StoredChoices[] = []) {
    this.#view.setNetworks(0, [{ vni: VNI, network: 3, suppress: true, encrypted: false }]);
    this.chosen = new ChosenView({
      view: this.#view,
      restored,
      now: () => this.#now,
      isComplete: () => this.isComplete,
      isAlive: (host) => !this.down.has(host),
      isDown: (host) => this.down.has(host),
      stoppedOn: async (_vni, host) => this.stopped.get(host),
    });
    const dataplane = {
      apply: (changes: readonly TableChange[]) => changes.forEach((each) => this.#apply(each)),
    };
    const rows = new ServiceRows({ dataplane, firstIndex: 0, servicesMax: 100, backendsMax: 100 });
    this.known = new KnownServices({ ...LONE_HOST, view: this.chosen, networks: () => [BLUE], rows });
  }

  /** `names` are the container's name and its aliases. */
  run(container: number, owner: string, names: string, given: Given = {}): void {
    const { held = false, project, startedMs, hostPorts = [], ...role } = given;
    const [name = '', ...aliases] = names.split(' ');
    const key = macKey(container);
    const value = encodeEndpoint({
      mobility: 0,
      ips: [ipOf(container)],
      claims: [{ sinceMs: container, isAssigned: true }],
      flags: 0,
      name,
      aliases,
      ports: hostPorts.map((hostPort) => ({ protocol: 6, hostPort, port: 80, count: 1 })),
      role: { ...NO_ROLE, ...role },
      startedMs,
    });
    this.#owners.set(container, owner);
    this.#view.handleChange(0, this.#source.set(owner, VNI, TABLE.endpoint, key, value, held));
    if (project !== undefined)
      this.#view.handleChange(
        0,
        this.#source.set(owner, VNI, TABLE.policyNames, key, encodeNames({ project })!),
      );
    this.#changed();
  }

  end(container: number): void {
    const owner = this.#owners.get(container)!;
    this.#view.handleChange(0, this.#source.unset(owner, VNI, TABLE.endpoint, macKey(container)));
    this.#changed();
  }

  async pass(seconds: number): Promise<void> {
    for (let left = seconds; left > 0; left--) {
      this.#now += 1_000;
      if (this.chosen.update()) this.#changed();
      await settle();
    }
  }

  /** The response to a DNS query of a client of this host, or of one that this host knows nothing about. */
  resolve(name: string, client?: number): readonly string[] | undefined {
    const endpoint = client === undefined ? undefined : this.#view.endpointWith(VNI, ipOf(client));
    const { project } = endpoint ? identify(endpoint) : {};
    const ips = client === undefined ? [] : [ipOf(client)];
    const own = endpoint && this.#view.named(VNI, name).includes(endpoint) ? ips : undefined;
    return this.known.resolve(VNI, name, 'subnet', own, project === undefined ? undefined : { project, ips });
  }

  /** The containers that get a client's new connections to a virtual IP. */
  behind(ip: string, client = 0): number[] {
    const rows = [...this.#rows.values()].filter((row) => row.ip === ip);
    const row = rows.find((each) => each.client === ipOf(client)) ?? rows.find((each) => !each.client);
    return numbersOf(row?.backends.values() ?? []);
  }

  /** The containers that a client reaches after a new DNS query. */
  reached(name: string, client?: number): number[] {
    const ips = this.resolve(name, client) ?? [];
    return ips[0]?.startsWith('10.0.0.') === false ? this.behind(ips[0], client) : numbersOf(ips);
  }

  /** Undefined if the mesh port is closed. */
  atMeshPort(port: number, services: MeshSources['services'] = []): number[] | undefined {
    const { backends } =
      meshPorts(meshNetworks({ ...MESH, services, view: this.chosen })).get(`${port}/tcp`) ?? {};
    return (
      backends && numbersOf([...backends.values()].flatMap(({ ip, isServing }) => (isServing ? ip : [])))
    );
  }

  async findings(): Promise<readonly Finding[]> {
    const report = reportDuplicateNames({
      view: this.chosen,
      networks: () => [BLUE],
      log: recordingLog().log,
    });
    await report.close?.();
    return report.findings!();
  }

  #changed(): void {
    this.chosen.markOutdated();
    this.known.update();
  }

  #apply(change: TableChange): void {
    if (change.op === 'service-put') this.#rows.set(change.service, { ...change, backends: new Map() });
    if (change.op === 'service-del') this.#rows.delete(change.service);
    if (change.op !== 'backend-put' && change.op !== 'backend-del') return;
    const { backends } = this.#rows.get(change.service)!;
    if (change.op === 'backend-put' && !change.isDraining) backends.set(change.backend, change.ip);
    else backends.delete(change.backend);
  }
}

/** The clients had the copy 2 on `b`. It meets the older copy 1 on `c`. */
function met(given: Given = {}): Scene {
  const scene = new Scene();
  scene.run(2, 'b', 'shop-db-1 db', given);
  scene.run(1, 'c', 'shop-db-1 db', { ...given, isLabelled: false });
  return scene;
}

/** The choices as a daemon finds them in the state directory. */
async function afterRestart(test: Test, { chosen }: Scene, boot: string): Promise<readonly StoredChoices[]> {
  const directory = test.testdir();
  const { log } = recordingLog();
  new NamesFile(directory, log, 'first').write([], chosen.stored());
  await until('the file is written', 10_000, () => new NamesFile(directory, log, 'first').choices.length > 0);
  return new NamesFile(directory, log, boot).choices;
}

void t.test('clients keep their copy, whichever is older', async (test) => {
  const scene = met();
  for (const name of ['db', 'shop-db-1', 'tasks.db']) test.strictSame(scene.reached(name), [2], name);
  scene.run(3, 'a', 'shop-db-1 db');
  test.strictSame(scene.reached('db'), [2], 'a newer copy on their own host');
  test.strictSame(scene.resolve('db', 3), [ipOf(3)], 'that copy resolves its name to itself');

  scene.run(4, 'c', 'shop-db-2 db');
  test.strictSame(scene.reached('db'), [2, 4], 'a shared alias stays a service');
  expectMatch(test, await scene.findings(), [
    {
      check: 'duplicate-name',
      severity: 'error',
      what: /only the one on b: "shop-db-1" on a, "shop-db-1" on b, "shop-db-1" on c$/,
    },
  ]);
});

void t.test('a virtual IP and the mesh ports lead to the kept copy', async (test) => {
  const scene = new Scene();
  const published = [{ network: 'blue', name: 'db', protocol: 6, hostPort: 5432, port: 5432 }];
  scene.run(2, 'b', 'shop-db-1 db', { ...LABELLED, hostPorts: [8080] });
  test.strictSame(scene.resolve('db'), [DB]);
  scene.run(1, 'c', 'shop-db-1 db', { hostPorts: [8080, 9090] });
  const reached = () => [
    scene.behind(DB),
    scene.atMeshPort(8080),
    scene.atMeshPort(5432, published as unknown as MeshSources['services']),
  ];
  test.strictSame(reached(), [[2], [2], [2]]);
  test.strictSame(scene.atMeshPort(9090), [1], 'a port that only the other copy has');

  scene.end(2);
  test.strictSame(reached(), [[], [], []], 'nothing is reached while the kept copy restarts');
});

void t.test('the name waits for a kept copy that restarts or is stopped', async (test) => {
  const scene = met();
  scene.run(2, 'b', 'shop-db-1 db', { health: 'draining' });
  await scene.pass(20);
  test.strictSame(scene.reached('db'), [2]);

  scene.end(2);
  scene.stopped.set('b', ['shop-db-1']);
  await scene.pass(600);
  test.strictSame(scene.reached('db'), []);
  expectMatch(test, await scene.findings(), [{ what: /wait for "shop-db-1" on b, .*: "shop-db-1" on c$/ }]);

  scene.stopped.delete('b');
  await scene.pass(600);
  test.strictSame(scene.reached('db'), [], 'its host does not answer');
  scene.down.add('b');
  await scene.pass(30);
  scene.down.clear();
  test.strictSame(scene.reached('db'), [], "its host's daemon restarts");

  scene.end(1);
  scene.run(1, 'c', 'shop-db-1 db');
  test.strictSame(scene.reached('db'), [], 'the other copy restarts too');
  scene.run(5, 'b', 'shop-db-1 db');
  test.strictSame(scene.reached('db'), [5], 'it returns with another address');
});

void t.test('a copy that is removed, or whose host stays down, frees the name', async (test) => {
  const removed = met();
  removed.end(2);
  await removed.pass(4);
  test.strictSame(removed.reached('db'), [], 'one denial is not enough');
  await removed.pass(4);
  test.strictSame(removed.reached('db'), [1]);
  test.strictSame(await removed.findings(), []);

  const lost = met();
  lost.down.add('b');
  lost.run(2, 'b', 'shop-db-1 db', { held: true });
  await lost.pass(59);
  test.strictSame(lost.reached('db'), [2], 'the host may only restart its daemon');
  await lost.pass(2);
  test.strictSame(lost.reached('db'), [1]);
  lost.down.clear();
  lost.run(2, 'b', 'shop-db-1 db');
  test.strictSame(lost.reached('db'), [1], 'the clients stay when that host returns');
});

void t.test('a container that starts after the other has gone takes over at once', async (test) => {
  for (const gone of [{ held: true }, { health: 'draining' }] as const) {
    const scene = new Scene();
    scene.run(1, 'b', 'db');
    scene.run(1, 'b', 'db', gone);
    scene.run(2, 'c', 'db');
    test.strictSame(scene.reached('db'), [2]);
    test.strictSame(await scene.findings(), []);
  }

  const scene = met();
  scene.end(1);
  await scene.pass(121);
  scene.end(2);
  scene.run(1, 'c', 'shop-db-1 db');
  test.strictSame(scene.reached('db'), [1], 'a move to the host of a former rival');
});

void t.test('a host that had no copy takes the one that has run longest', async (test) => {
  const starts: Record<string, [Given, Given]> = {
    'its daemon has renewed its claim': [{ startedMs: 200 }, { startedMs: 100 }],
    'the other host runs the previous release': [{}, { startedMs: 1 }],
  };
  for (const [what, [newer, older]] of Object.entries(starts)) {
    const scene = new Scene();
    scene.isComplete = false;
    scene.run(2, 'a', 'db', newer);
    scene.run(3, 'b', 'db', older);
    test.strictSame(scene.reached('db'), [3], what);
  }

  const alone = new Scene();
  alone.isComplete = false;
  alone.run(2, 'a', 'db');
  await alone.pass(10);
  alone.run(1, 'b', 'db');
  test.strictSame(alone.reached('db'), [2], 'records that arrive late change nothing');
});

void t.test('what counts as a copy', async (test) => {
  const long = 'x'.repeat(62);
  const pod = 'db.shop.pod.cluster.local db';
  const pairs: Record<string, [isCopy: boolean, string, string, Given?, Given?]> = {
    'another case': [true, 'DB', 'db'],
    'a label on only one': [true, 'db db', 'db', LABELLED],
    'Compose 1 and 2': [true, 'shop_db_1 db', 'shop-db-1 db'],
    'before the first health check': [true, 'db', 'db 0123456789ab', {}, { health: 'starting' }],
    replicas: [false, 'db db', 'db', LABELLED, { isRoundRobin: true }],
    'an alias': [false, 'one db', 'two db'],
    pods: [false, pod, pod],
    "a group of Nomad's": [false, 'db-1a2b3c4d db', 'db-12345678 db'],
    'long names with one beginning': [false, `${long} db ${long}-a`, `${long} db ${long}-b`],
  };
  for (const [what, [isCopy, first, second, ...given]] of Object.entries(pairs)) {
    const scene = new Scene();
    scene.run(1, 'b', first, given[0]);
    scene.run(2, 'c', second, given[1]);
    test.strictSame(
      [scene.reached('db'), (await scene.findings()).length],
      isCopy ? [[1], 1] : [[1, 2], 0],
      what,
    );
  }

  const scene = new Scene();
  scene.run(1, 'b', 'db 0123456789ab');
  scene.run(2, 'b', 'db ba9876543210');
  test.strictSame(scene.reached('db'), [1], 'Docker and Podman on one host');
  test.equal(scene.known.reverse(VNI, ipOf(2)), 'ba9876543210', 'the other copy goes by its ID');
  test.match((await scene.findings())[0]?.cure, /"docker rm -f db".*"docker rename db NAME"/);
  test.notMatch((await met().findings())[0]?.cure, /rename/, 'an alias would survive a renaming');
});

for (const boot of ['first', 'second']) {
  void t.test(`choices and claims survive a restart of the daemon in the ${boot} boot`, async (test) => {
    const before = met();
    before.run(3, 'b', 'cache');
    const scene = new Scene(await afterRestart(test, before, boot));
    scene.run(9, 'a', 'shop-web-1 web');
    scene.run(1, 'c', 'shop-db-1 db');
    scene.run(4, 'c', 'blog-db-1 db');
    test.strictSame(scene.reached('db', 9), []);
    scene.run(2, 'b', 'shop-db-1 db');
    test.strictSame(scene.reached('db', 9), [2]);
  });
}

void t.test("a client reaches its own project's service", async (test) => {
  const scene = new Scene();
  scene.run(7, 'a', 'shop-web-1 web');
  scene.run(8, 'a', 'front web', { project: 'blog' });
  scene.run(9, 'a', 'proxy');
  scene.run(1, 'b', 'shop-db-1 db', LABELLED);
  test.strictSame(scene.resolve('db', 7), [DB]);
  test.strictSame(scene.reached('db', 8), [1], 'a project without the name');

  scene.run(2, 'c', 'postgres db', { ...LABELLED, project: 'blog' });
  const clients = [7, 8, 9];
  test.strictSame(
    clients.map((each) => scene.behind(DB, each)),
    [[1], [2], [1, 2]],
    'a virtual IP from before',
  );
  for (const name of ['db', 'tasks.db'])
    test.strictSame(
      clients.map((each) => scene.reached(name, each)),
      [[1], [2], [1, 2]],
      name,
    );
  test.strictSame(scene.resolve('web', 7), [ipOf(7)], "a backend finds no other project's peers");
  test.strictSame(scene.reached('postgres', 7), [2], "the other project's container keeps its own name");
  test.strictSame(await scene.findings(), []);

  scene.run(3, 'c', 'shop-db-2 db');
  scene.run(4, 'c', 'machine db', LABELLED);
  scene.run(5, 'c', 'db');
  test.strictSame(scene.reached('db', 7), [1, 3, 4], 'replicas, and a backend without a project');
});

void t.test("a client does not reach another project's service while its own is away", async (test) => {
  const scene = new Scene();
  scene.run(7, 'a', 'shop-web-1 web');
  scene.run(1, 'b', 'shop-db-1 db');
  scene.run(2, 'c', 'blog-db-1 db');
  test.strictSame(scene.resolve('db', 7), [ipOf(1)], 'the response is that of a network without the other');
  const reached = (): number[] => [...scene.reached('db', 7), ...scene.behind(DB, 7)];

  scene.end(1);
  scene.run(3, 'c', 'postgres db', { health: 'starting' });
  test.strictSame(reached(), [], 'the project of a starting container may be unknown');
  test.strictSame(scene.resolve('db', 7), [], "the query is not forwarded to Docker's resolver");
  test.strictSame(scene.reached('db'), [2]);
  scene.end(3);

  scene.stopped.set('b', ['shop-db-1']);
  await scene.pass(2 * HOUR);
  test.strictSame(reached(), [], 'it is stopped');
  scene.down.add('b');
  await scene.pass(2 * HOUR);
  test.strictSame(reached(), [], 'its host is down');

  scene.down.clear();
  scene.stopped.set('b', []);
  scene.run(1, 'b', 'shop-db-1 db');
  test.strictSame(reached(), [1, 1]);
  scene.end(1);
  await scene.pass(HOUR - 1);
  test.strictSame(reached(), [], 'it was removed less than an hour ago');
  await scene.pass(10);
  test.strictSame(reached(), [2, 2]);
});

void t.test('two projects that have chosen one container name each reach their own', async (test) => {
  const scene = new Scene();
  scene.run(7, 'a', 'shop-web-1 web');
  scene.run(8, 'a', 'blog-web-1 web');
  scene.run(1, 'b', 'db', { project: 'shop' });
  scene.run(2, 'c', 'db', { project: 'blog' });
  test.strictSame([scene.reached('db', 7), scene.reached('db', 8), scene.reached('db')], [[1], [2], [1]]);
});
