/** Which looked-up addresses the sets of `dns:` rules have: over time, at the limits, and after a restart. */
import { appendFileSync, existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import type { Test } from 'tap';
import type { PolicedEndpoint } from '../../../../agent/overlay/policy/interface.ts';
import { LookupJournal } from '../../../../agent/overlay/policy/lookup-journal.ts';
import { HOST_LOOKUPS_MAX, Lookups } from '../../../../agent/overlay/policy/lookups.ts';
import type { LookupsOptions } from '../../../../agent/overlay/policy/lookups.ts';
import type { PlacedNetwork } from '../../../../agent/overlay/policy/networks.ts';
import { bootId } from '../../../../agent/platform/base/boot-id.ts';
import { builtInSetOf, compilePolicy } from '../../../../proto/policy/compile.ts';
import { GRACE_MS, LOOKUPS_MAX } from '../../../../proto/policy/lookup-table.ts';
import { recordingLog } from '../../recording-log.ts';

const NETWORK = {
  id: 'n',
  name: 'blue',
  vni: 1,
  mode: 'deny',
  subnets: ['10.88.0.0/16'],
  gateways: [],
} as const;
const PLACED = { network: NETWORK, reached: [NETWORK] };
const [API, OTHER, OF_HOST] = ['198.51.100.1', '198.51.100.2', '203.0.113.1'];
const NO_JOURNAL = { read: () => [], add: () => undefined, delete: () => undefined };

const ipOf = (index: number): string => `198.18.${index >> 8}.${index & 255}`;
const range = (count: number, first = 0): string[] =>
  Array.from({ length: count }, (_, i) => ipOf(first + i));

/** A host whose data path is a map of sets. */
class Host {
  readonly lookups: Lookups;
  readonly endpoints = new Map<string, PolicedEndpoint>();
  /** The remote addresses of each port's connections. Undefined while no packet thread runs. */
  connections: Map<number, string[]> | undefined = new Map();
  scans = 0;
  nowMs = 0;
  readonly #sets = new Map<string, Set<string>>();

  constructor(journal: LookupsOptions['journal'] = NO_JOURNAL) {
    this.lookups = new Lookups({
      endpoints: () => [...this.endpoints.values()],
      networks: { find: () => PLACED as unknown as PlacedNetwork },
      hosts: { addresses: new Map([[OF_HOST, 'h1']]), lans: ['192.0.2.0/24', '2001:db8:1::/64'] },
      sets: {
        add: (key, addresses) => addresses.forEach((ip) => this.#sets.get(key)!.add(ip)),
        renew: (keys) => this.#renew(keys),
      },
      dataplane: { remoteAddresses: (ports) => ((this.scans += Math.sign(ports.length)), this.connections) },
      journal,
      now: () => this.nowMs,
    });
  }

  /** Returns the endpoint's port. */
  put(id: string, allowOut: string, netns = id): number {
    const port = this.endpoints.get(id)?.port ?? this.endpoints.size;
    const compiled = compilePolicy({ names: {}, allowOut }, { ...PLACED, endpoint: id });
    const endpoint = { id, netns, workload: { name: id } };
    this.endpoints.set(id, { ...compiled, endpoint, network: NETWORK, port } as unknown as PolicedEndpoint);
    this.#renew([...compiled.dns!.sets.values()]);
    return port;
  }

  /** Returns false if the query fails. */
  learn(id: string, name: string, ips: readonly string[], ttlSeconds = 60): boolean {
    const own = this.endpoints.get(id)!;
    const others = [...this.endpoints.values()].filter(
      (each) => each !== own && each.endpoint.netns === own.endpoint.netns,
    );
    const records = ips.map((ip) => ({ ip, ttlSeconds }));
    return this.lookups.learn([own, ...others], name, records) !== undefined;
  }

  allowed(id: string): string[] {
    const keys = [...this.endpoints.get(id)!.dns!.sets.values()];
    return [...new Set(keys.flatMap((key) => [...this.#sets.get(key)!]))];
  }

  pass(ms: number): void {
    this.nowMs += ms;
    this.lookups.sweep();
  }

  #renew(keys: readonly string[]): void {
    for (const key of keys) {
      const { endpoint, name } = builtInSetOf(key) as { endpoint: string; name: string };
      this.#sets.set(key, new Set(this.lookups.members(this.endpoints.get(endpoint)!, name)));
    }
  }
}

function journalIn(test: Test) {
  const path = join(test.testdir(), 'overlayd.lookups');
  const { log, lines } = recordingLog();
  const open = (at = path): LookupJournal => {
    const journal = new LookupJournal(at, log);
    test.teardown(() => journal.close());
    return journal;
  };
  return { path, open, lines };
}

void t.test(
  'an exact name allows private addresses, and a wildcard only those of the internet',
  async (test) => {
    const host = new Host();
    host.put('exact', 'dns:a.example.com');
    host.put('wild', 'dns:*.example.com');
    const own = ['10.0.0.1', '100.64.0.1', 'fd00::1', OF_HOST, '192.0.2.9', '2001:db8:1::9'];
    const never = [
      '10.88.0.5',
      '127.0.0.1',
      '0.0.0.0',
      '169.254.169.254',
      '168.63.129.16',
      '100.100.100.200',
      'fd00:ec2::254',
      '224.0.0.1',
      '240.0.0.1',
      '::1',
      'fe80::1',
    ];
    for (const id of ['exact', 'wild'])
      host.learn(id, 'a.example.com', [API, '2001:db8::1', ...own, ...never]);
    test.strictSame(host.allowed('exact'), [API, '2001:db8::1', ...own]);
    test.strictSame(host.allowed('wild'), [API, '2001:db8::1']);
  },
);

void t.test("a new rule and a new network get the container's earlier lookups", async (test) => {
  const host = new Host();
  host.put('job', '');
  host.learn('job', 'api.example.com', [API]);
  host.learn('job', 'www.example.com', [API, OTHER]);
  test.strictSame(host.lookups.namesOf(host.endpoints.get('job')!, API), [
    'www.example.com',
    'api.example.com',
  ]);
  host.put('job', 'dns:api.example.com');
  host.put('second', 'dns:www.example.com', 'job');
  host.put('stranger', 'dns:api.example.com');
  test.strictSame(
    ['job', 'second', 'stranger'].map((id) => host.allowed(id)),
    [[API], [API, OTHER], []],
  );
});

void t.test('an address lasts an hour beyond its TTL, and as long as a connection uses it', async (test) => {
  const host = new Host();
  const port = host.put('job', 'dns:api.example.com');
  host.learn('job', 'api.example.com', [API, OTHER]);
  host.learn('job', 'api.example.com', [ipOf(1)], 2 ** 31 - 1);
  host.learn('job', 'api.example.com', [OTHER], 0);
  host.pass(GRACE_MS + 59_000);
  test.strictSame(
    [host.allowed('job').length, host.scans],
    [3, 0],
    'nothing is due, so no connection is read',
  );
  host.connections = undefined;
  host.pass(1_000);
  test.equal(host.allowed('job').length, 3, 'nothing expires while the connections are unknown');
  host.connections = new Map([[port, [API]]]);
  host.pass(60_000);
  test.strictSame(host.allowed('job'), [API, ipOf(1)]);
  host.pass(86_400_000);
  test.strictSame(host.allowed('job'), [API], 'at most a day of a TTL counts');
  host.connections.clear();
  host.pass(GRACE_MS);
  test.strictSame(host.allowed('job'), []);
});

void t.test('at the limit, the busiest rule loses its oldest unused addresses', async (test) => {
  const host = new Host();
  const port = host.put('job', 'dns:api.example.com, dns:*.example.org');
  host.connections!.set(port, [ipOf(0)]);
  host.learn('job', 'api.example.com', [API]);
  host.learn('job', 'unnamed.example.net', [OTHER]);
  const failed = range(LOOKUPS_MAX + 10).filter((ip, i) => !host.learn('job', `n${i}.example.org`, [ip]));
  test.strictSame(failed, []);
  const allowed = host.allowed('job');
  const isKept = [API, ipOf(0), ipOf(1), ipOf(LOOKUPS_MAX + 9)].map((ip) => allowed.includes(ip));
  test.strictSame(isKept, [true, true, false, true]);
  test.strictSame(host.lookups.namesOf(host.endpoints.get('job')!, OTHER), [], 'the unnamed lookup is gone');
  test.equal(host.scans, 1);
});

void t.test('thousands of names of one address in use cause no failure', async (test) => {
  const host = new Host();
  host.connections!.set(host.put('job', 'dns:*.example.org'), [API]);
  test.ok(range(LOOKUPS_MAX + 10).every((_, i) => host.learn('job', `n${i}.example.org`, [API])));
  test.strictSame(host.allowed('job'), [API]);
});

void t.test('queries fail while all addresses are in use, and the doctor is told', async (test) => {
  const host = new Host();
  const port = host.put('job', 'dns:api.example.com');
  host.connections!.set(port, range(LOOKUPS_MAX));
  test.ok(host.learn('job', 'api.example.com', range(LOOKUPS_MAX)));
  for (let i = 0; i < 3; i++) test.notOk(host.learn('job', 'api.example.com', [API]));
  test.equal(host.scans, 1, 'repeated queries do not read the connections again');
  test.ok(host.learn('job', 'api.example.com', [ipOf(7)]), 'a known address needs no room');
  test.ok(host.learn('job', 'unnamed.example.net', [OTHER]), 'a name without a rule never fails');
  test.equal(host.lookups.failures.count(), 3);
  test.match(host.lookups.failures.finding().what, /^DNS queries of container "job" fail/);
  host.connections!.clear();
  host.pass(1_000);
  test.ok(host.learn('job', 'api.example.com', [API]), 'the connections have ended');
});

void t.test('lookups without a rule displace no address of a rule', async (test) => {
  const host = new Host();
  host.put('job', 'dns:api.example.com');
  host.learn('job', 'api.example.com', range(LOOKUPS_MAX - 1));
  for (const name of ['a.example.net', 'b.example.net']) host.learn('job', name, [API]);
  test.equal(host.allowed('job').length, LOOKUPS_MAX - 1);
  test.ok(host.learn('job', 'api.example.com', [OTHER]), 'nor do they delay the search for room');
});

void t.test('a lookup counts once for each set that has it', async (test) => {
  const host = new Host();
  host.put('job', 'dns:*.example.org, dns:*.b.example.org, dns:a.b.example.org:80, dns:a.b.example.org:443');
  test.ok(host.learn('job', 'a.b.example.org', range(Math.floor(LOOKUPS_MAX / 3))));
  test.equal(host.scans, 0);
  host.learn('job', 'a.b.example.org', [API]);
  test.equal(host.scans, 1);
});

void t.test('on a full host, only the container with the most lookups loses some', async (test) => {
  const host = new Host();
  const busy = Array.from({ length: HOST_LOOKUPS_MAX / LOOKUPS_MAX }, (_, i) => `busy${i}`);
  const ips = range(LOOKUPS_MAX);
  for (const id of ['quiet', ...busy]) host.put(id, 'dns:api.example.com');
  host.learn('quiet', 'api.example.com', range(100));
  for (const id of busy) host.learn(id, 'api.example.com', id === 'busy3' ? ips : ips.slice(7));
  test.ok(host.learn('quiet', 'api.example.com', range(100, 100)));
  test.equal(host.allowed('quiet').length, 200);
  test.strictSame(
    busy.filter((id) => host.allowed(id).length < LOOKUPS_MAX - 7),
    ['busy3'],
  );
});

void t.test('the next run has the lookups of running containers, with a fresh hour', async (test) => {
  const { path, open } = journalIn(test);
  const before = new Host(open());
  for (const id of ['job', 'gone']) before.put(id, 'dns:*.example.com');
  test.notOk(existsSync(path), 'a host without lookups has no file');
  before.learn('job', 'old.example.com', [OTHER]);
  before.pass(GRACE_MS);
  for (const id of ['job', 'gone']) before.learn(id, 'api.example.com', [API, '10.0.0.1']);
  before.endpoints.delete('gone');
  before.pass(60_000);
  const line = (boot: string, key: string): string => `${JSON.stringify([boot, `${key} job `, 60])}\n`;
  const damaged = [
    line('earlier boot', `a.example.com ${ipOf(1)}`),
    line(bootId(), 'a.example.com nonsense'),
  ];
  appendFileSync(path, `${damaged.join('')}["cut`);

  const after = new Host(open());
  for (const id of ['job', 'gone']) after.put(id, 'dns:*.example.com');
  after.pass(GRACE_MS);
  test.strictSame([after.allowed('job'), after.allowed('gone')], [[API], []]);
  test.notMatch(readFileSync(path, 'utf8'), /old\.example|gone/);
});

void t.test('a journal that cannot be written fails no query, and is logged once', async (test) => {
  const { path, open, lines } = journalIn(test);
  writeFileSync(path, '');
  const host = new Host(open(join(path, 'below a file')));
  host.put('job', 'dns:api.example.com');
  test.ok(host.learn('job', 'api.example.com', [API, OTHER]));
  test.strictSame([host.allowed('job'), lines.length], [[API, OTHER], 1]);
});

void t.test('an endpoint that has left its namespace keeps the names for its last verdicts', async (sub) => {
  const host = new Host();
  host.put('job', 'dns:api.example.com');
  host.learn('job', 'api.example.com', [API]);
  const left = { endpoint: { id: 'job' } } as PolicedEndpoint;
  host.endpoints.delete('job');
  host.pass(60_000);
  sub.strictSame(host.lookups.namesOf(left, API), ['api.example.com']);
  host.pass(60_000);
  sub.strictSame(host.lookups.namesOf(left, API), []);
});
