/** Which containers under one name are reported as unrelated, and when the log says so. */
import tap from 'tap';
import type { Test } from 'tap';
import { ConflictReport, LOG_AFTER_MS } from '../../../../agent/overlay/services/conflict-report.ts';
import type { ConflictReportOptions } from '../../../../agent/overlay/services/conflict-report.ts';
import { Signal } from '../../../../agent/platform/base/signal.ts';
import { encodeNames } from '../../../../proto/policy/names-record.ts';
import { TABLE } from '../../../../proto/state/interface.ts';
import type { StateChange } from '../../../../proto/state/interface.ts';
import { NO_ROLE } from '../../../../proto/state/values/endpoint.ts';
import type { ServiceRole } from '../../../../proto/state/values/endpoint.ts';
import { macOfKeyHex } from '../../../../proto/state/values/mac.ts';
import { recordingLog } from '../../recording-log.ts';

interface Given extends Partial<ServiceRole> {
  readonly owner: string;
  readonly name: string;
  readonly aliases: readonly string[];
  readonly held?: boolean;
  /** The project in the container's record of policy names. */
  readonly project?: string;
}

const NETWORK = { index: 0, name: 'blue', vni: 7 };
const LABELLED = { isLabelled: true };

function on(owner: string, names: string, more: Partial<Given> = {}): Given {
  const [name = '', ...aliases] = names.split(' ');
  return { owner, name, aliases, ...more };
}

/** The MAC and the address of a container are its index. */
function reportOn(t: Test, containers: Given[], used: readonly string[] = []) {
  const { log, lines } = recordingLog();
  const [namesChanged, records] = [new Signal(), new Signal<readonly StateChange[]>()];
  const winners = () =>
    containers.map(({ owner, name, aliases, held = false, ...role }, mac) => {
      const ips = [{ ip: `${mac}`, isAssigned: true }];
      return { owner, name, aliases, held, ips, role: { ...NO_ROLE, ...role } };
    });
  const claims = (_vni: number, _table: number, key: string) => {
    const { owner, project } = containers[macOfKeyHex(key)!]!;
    return project === undefined ? [] : [{ owner, value: encodeNames({ project }) }];
  };
  const report = new ConflictReport({
    view: { winners, ipOwner: (_: number, ip: string) => ({ owner: containers[+ip]!.owner, mac: +ip }) },
    state: { claims },
    networks: () => [NETWORK],
    networksChanged: new Signal(),
    namesChanged,
    records,
    isUsed: (_: unknown, name: string) => used.includes(name),
    log,
  } as unknown as ConflictReportOptions);
  t.teardown(() => report.close());
  return { report, lines, namesChanged, records };
}

/** Each finding as its severity, its names and its containers. */
function found(t: Test, ...containers: Given[]): string[] {
  return reportOn(t, containers)
    .report.findings()
    .map(
      ({ severity, what }) =>
        `${severity} ${what.replace(/.* connections to (.*) (are|would be) .*?:/, '$1:')}`,
    );
}

void tap.test('a second copy of a container', async (t) => {
  const shop = ['a', 'b'].flatMap((host) => [on(host, 'shop-db-1 db'), on(host, 'shop-web-1 web')]);
  t.strictSame(found(t, ...shop, on('c', 'other')), [
    'warn "db", "shop-db-1", "shop-web-1", "web": "shop-db-1" on a, "shop-db-1" on b, "shop-web-1" on a, "shop-web-1" on b',
  ]);
  const pairs: Record<string, [Given, Given]> = {
    'another case': [on('a', 'DB'), on('b', 'db')],
    'a label on only one': [on('a', 'db db', LABELLED), on('b', 'db')],
    'Compose 1 and 2': [on('a', 'shop_db_1 db'), on('b', 'shop-db-1 db')],
    'Docker and Podman on one host': [on('a', 'db 0123456789ab'), on('a', 'db ba9876543210')],
    'before the first health check': [on('a', 'db'), on('b', 'db 0123456789ab', { health: 'starting' })],
  };
  for (const [what, pair] of Object.entries(pairs))
    t.match(found(t, ...pair).join('\n'), /^warn "db": .*$/, what);

  const onTen = (name: string): Given[] => Array.from({ length: 10 }, (_, index) => on(`h${index}`, name));
  const many = found(t, ...onTen('db'), on('x', 'db'), ...onTen('web'), on('y', 'web'));
  t.equal(many.length, 2, 'lists of hosts that differ only in the part that is not shown');
});

void tap.test('two projects', async (t) => {
  const client = on('a', 'shop-web-1 web');
  t.strictSame(found(t, client, on('a', 'shop-db-1 db'), on('c', 'my_staging_db_1 db')), [
    'warn "db": "my_staging_db_1" on c (project my_staging), "shop-db-1" on a (project shop)',
  ]);
  const [shop, blog] = [{ project: 'shop' }, { project: 'blog' }];
  const pairs: Record<string, [Given, Given]> = {
    'one host': [on('a', 'shop-db-1 db'), on('a', 'blog-db-1 db')],
    'chosen container names': [on('a', 'postgres db', shop), on('b', 'mysql db', blog)],
    'the same chosen name': [on('a', 'db', shop), on('b', 'db', blog)],
    'a host that announces no project': [on('a', 'postgres db', shop), on('b', 'blog-db-1 db')],
    'a container that is named like the service': [on('a', 'shop-db-1 db'), on('b', 'db')],
    'labels for different services': [
      on('a', 'shop-db-1 x db', LABELLED),
      on('b', 'blog-db-1 y db', LABELLED),
    ],
  };
  for (const [what, pair] of Object.entries(pairs))
    t.match(found(t, client, ...pair).join('\n'), /^warn "db": .*project shop.*$/, what);
});

void tap.test('a name that projects share is a note until it has a client', async (t) => {
  const apps = [on('a', 'shop-app-1 app'), on('a', 'blog-app-1 app'), on('a', 'proxy-traefik-1 traefik')];
  t.match(reportOn(t, apps).report.findings(), [{ severity: 'info', what: /would be balanced/ }]);
  t.match(reportOn(t, apps, ['app']).report.findings(), [{ severity: 'warn', what: /are balanced/ }]);
});

void tap.test('replicas, passing states and unknown projects are not reported', async (t) => {
  const long = 'x'.repeat(64);
  const shop = { project: 'shop' };
  const cases: Record<string, Given[]> = {
    labels: [on('a', 'db db', LABELLED), on('b', 'db', { isRoundRobin: true })],
    'labels in two projects': [on('a', 'shop-db-1 db', LABELLED), on('b', 'blog-db-1 db', LABELLED)],
    '--scale': [on('a', 'shop-web-1 web', shop), on('a', 'shop-web-2 web', shop), on('b', 'shop_web_3 web')],
    'an alias of plain containers': [on('a', 'web web'), on('a', 'web-2 web'), on('b', 'web-3 web')],
    'an alias of two services': [
      on('a', 'shop-blue-web-1 web blue-web'),
      on('a', 'shop-green-web-1 green-web web'),
    ],
    'an unknown project': [on('a', 'shop-web-1 web', shop), on('b', 'front web')],
    'names that look like projects': [on('a', 'eu-web-1 web', shop), on('b', 'us-web-1 web', shop)],
    'the same without a project': [on('a', 'redis-node-1 node', shop), on('b', 'redis-node-2 node')],
    "a group of Nomad's": [on('a', 'web-1a2b3c4d web.shop'), on('b', 'web-12345678 web.shop')],
    'a move': [on('a', 'db', { health: 'draining' }), on('b', 'db'), on('c', 'db', { held: true })],
    'labels that are still being read': [on('a', 'db db', LABELLED), on('b', 'db', { health: 'starting' })],
    'no names, or two interfaces': [on('a', ''), on('b', ''), on('a', 'db'), on('a', 'db 0123456789ab')],
    'long names with one beginning': [on('a', `${long} ${long}-a`), on('b', `${long} ${long}-b`)],
  };
  for (const [what, containers] of Object.entries(cases)) t.strictSame(found(t, ...containers), [], what);
});

void tap.test('the fix suits the containers', async (t) => {
  const fixFor = (names: string, more?: Partial<Given>): string =>
    reportOn(t, [on('a', names, more), on('b', names, more)]).report.findings()[0]!.cure!;
  t.match(fixFor('db'), /"docker rm -f db".*"docker rename db NAME"/);
  t.notMatch(fixFor('shop-db-1 db'), /rename/, 'the alias would stay');
  t.notMatch(fixFor('db db', { project: 'shop' }), /rename/, 'the container is named like its service');
  t.match(fixFor('db-0.shop.pod.cluster.local'), /^Kubernetes .* kubelet .* a, b\.$/);
});

void tap.test('the log warns once of a conflict that lasts', async (t) => {
  const containers = [on('a', 'db'), on('b', 'db')];
  const { report, lines, namesChanged, records } = reportOn(t, containers);
  let now = 0;
  const wait = (ms: number): void => {
    report.update(now);
    report.update((now += ms));
  };
  const change = (second: Given): void => {
    containers[1] = second;
    namesChanged.emit();
  };

  wait(LOG_AFTER_MS - 1);
  change(on('b', 'other'));
  wait(LOG_AFTER_MS);
  t.equal(lines.length, 0, 'a container has moved');

  change(on('b', 'db'));
  wait(LOG_AFTER_MS);
  wait(LOG_AFTER_MS);
  t.equal(lines.length, 1);
  t.match(JSON.stringify(lines), /warn.*on a.*on b.*docker rm -f db/);

  containers[0] = on('a', 'postgres db', { project: 'shop' });
  change(on('b', 'mysql db'));
  wait(LOG_AFTER_MS);
  containers[1] = on('b', 'mysql db', { project: 'blog' });
  records.emit([{ table: TABLE.policyNames } as StateChange]);
  wait(LOG_AFTER_MS);
  t.match(JSON.stringify(lines.slice(1)), /project blog/, 'the project arrives after the container');
});
