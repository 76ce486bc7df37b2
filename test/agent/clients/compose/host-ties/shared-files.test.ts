/** Services that share files get a warning, but only if they run on different hosts. */
import tap from 'tap';
import { on } from '../projects.ts';
import { bind, warningsOf } from '../warnings.ts';

const volume = (...names: string[]): object => ({
  volumes: names.map((source) => ({ type: 'volume', source })),
});
const apart = (db: object, web: object, top: object = {}): string =>
  warningsOf({ db: { ...on('a'), ...db }, web: { ...on('b'), ...web } }, { top });

void tap.test('volumes', async (t) => {
  const data = volume('data');
  t.match(apart(data, data), 'volume "data" is used by "db" (on a), "web" (on b)');
  t.match(warningsOf({ db: { ...on('a', 'b'), ...data } }), 'volume "data" is used by "db" (on a, b)');
  t.equal(apart(data, { ...data, ...on('a') }), '');
  const agent = (): object => ({ ...volume('data'), deploy: { mode: 'global' } });
  t.equal(warningsOf({ agent: agent() }), '');
  t.equal(warningsOf({ writer: agent(), reader: agent() }), '');
  t.match(warningsOf({ writer: agent(), reader: { ...on('a'), ...data } }), 'volume "data" is used by');
  for (const shared of [{ driver: 'rclone' }, { driver_opts: { type: 'nfs4' } }])
    t.equal(apart(data, data, { volumes: { data: shared } }), '', JSON.stringify(shared));
});

void tap.test('a volume under another key, or bound to a path', async (t) => {
  const volumes = {
    one: { name: 'same' },
    two: { name: 'same' },
    bound: { driver_opts: { type: 'none', o: 'rw,bind', device: '/srv/up/' } },
  };
  t.match(apart(volume('one'), volume('two'), { volumes }), 'volume "one", volume "two" are used by');
  t.match(
    apart(volume('bound'), bind('/srv/up/a', true), { volumes }),
    'volume "bound", /srv/up/a are used by',
  );
  t.match(
    apart(volume('one'), bind('/var/lib/docker/volumes', true), { volumes }),
    'volume "one" are used by',
  );
  t.equal(apart(volume('one'), volume('bound'), { volumes }), '');
});

void tap.test('paths that one service writes and another one sees', async (t) => {
  const shared = [
    ['/srv/up', '/srv/up'],
    ['/srv/data/db', '/srv/data/'],
    ['/etc/letsencrypt', '/etc/letsencrypt/live/shop'],
    ['/var/log/nginx', '/var/log'],
    ['/var/run/mysqld', '/run/mysqld/mysqld.sock'],
  ] as const;
  for (const [written, read] of shared) {
    t.match(
      apart(bind(written), bind(read, true)),
      'used by "db" (on a), "web" (on b)',
      `${written} ${read}`,
    );
    t.equal(apart(bind(written, true), bind(read, true)), '');
  }
  const secrets = { key: { file: '/srv/keys/web.pem' } };
  t.match(
    apart(bind('/srv/keys'), { secrets: [{ source: 'key' }] }, { secrets }),
    '/srv/keys/web.pem are used',
  );
});

void tap.test("other paths, and the host's own files", async (t) => {
  t.equal(apart(bind('/srv/up'), bind('/srv/upload')), '');
  for (const path of ['/', '/etc/localtime', '/dev/dri', '/var/run', '/run/dbus', '/lib/modules'])
    t.equal(apart(bind(path), bind(path)) + apart(bind('/var/run/mysqld'), bind(path)), '', path);
  const agent = { ...bind('/var/log', true), deploy: { mode: 'global' } };
  t.equal(warningsOf({ web: { ...on('a'), ...bind('/var/log/nginx') }, agent }), '');
});

void tap.test('one warning for each group of services', async (t) => {
  t.match(apart(volume('a', 'b'), volume('a', 'b')), /^volume "a", volume "b" are used by [^\n]+$/);
  const many = ['a', 'b', 'c', 'd', 'e'];
  t.match(apart(volume(...many), volume(...many)), 'volume "c" and 2 more are used by');
  const services = {
    backup: { ...on('a'), ...bind('/srv', true) },
    db: { ...on('b'), ...bind('/srv/db') },
    web: { ...on('b'), ...bind('/srv/web') },
    near: { ...on('a'), ...bind('/srv/near') },
  };
  t.match(
    warningsOf(services),
    /^\/srv, \/srv\/db, \/srv\/web are used by "backup" \(on a\), "db" \(on b\), "web" \(on b\), but[^\n]+$/,
  );
});
