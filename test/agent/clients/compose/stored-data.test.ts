/** Which services a top-level x-hosts with several hosts may double. */
import tap from 'tap';
import { refuseDoubledData } from '../../../../agent/clients/compose/stored-data.ts';
import { on, placed } from './projects.ts';
import type { Services } from './projects.ts';

const IMAGES = new Map([
  ['plain', []],
  ['store', ['/var/store/']],
]);
const engine = { name: 'docker compose', imageVolumes: async (image: string) => IMAGES.get(image) };

function check(services: Services, host = 'a'): Promise<string[]> {
  return refuseDoubledData(engine, 'shop', placed(services, on('a', 'b')).services, host);
}

const mount = (type: string, source?: string, more: object = {}): object => ({
  image: 'plain',
  volumes: [{ type, source, target: '/var/store', ...more }],
});

void tap.test('a service that stores data is refused, with the cause', async (t) => {
  const cases: [service: object, cause: string][] = [
    [mount('volume', 'data'), 'a writable volume at /var/store'],
    [mount('volume'), 'a writable volume at /var/store'],
    [mount('bind', '/srv/shop/data'), 'a writable bind mount at /var/store'],
    [mount('bind', '/etc/pihole'), 'a writable bind mount at /var/store'],
    [{ image: 'plain', volumes_from: ['owner'] }, 'the volumes of owner'],
    [{ image: 'plain', volumes_from: ['container:old'] }, 'the volumes of container:old'],
    [{ image: 'store' }, "its image's volume at /var/store/"],
    [{ build: { dockerfile_inline: 'FROM a\nVOLUME ["/db", "/log"]' } }, "its image's volume at /db"],
    [{ image: 'postgres' }, 'the database postgres'],
    [{ image: 'registry:5000/bitnami/mariadb:11' }, 'the database registry:5000/bitnami/mariadb:11'],
  ];
  const owner = { ...mount('volume', 'data'), 'x-hosts': 'a,b' };
  for (const [db, cause] of cases) {
    const message = `the top-level x-hosts would run separate copies of a service that stores data: "db" (${cause})`;
    await t.rejects(check({ db, owner }), { code: 'OVL_COMPOSE_PLACEMENT', message });
  }
  await t.rejects(check({ db: { image: 'mysql' }, cache: { image: 'redis' } }, 'c'), /"db" .*, "cache" /);
});

void tap.test('other services may follow the default', async (t) => {
  const stored = mount('volume', 'data');
  const services = [
    mount('volume', 'data', { read_only: true }),
    mount('bind', '/var/run/docker.sock'),
    mount('bind', '/etc/localtime'),
    { ...mount('tmpfs'), image: 'store' },
    { image: 'store', tmpfs: ['/var/store:size=1m'] },
    { image: 'plain', volumes_from: ['container:old:ro'] },
    { ...stored, ...on('a', 'b') },
    { ...stored, deploy: { mode: 'global' } },
    { ...stored, deploy: { placement: { constraints: ['node.hostname != b'] } } },
  ];
  for (const web of services) t.strictSame(await check({ web }), [], JSON.stringify(web));
});

void tap.test('an image that this host lacks is unknown', async (t) => {
  const services = { web: { image: 'redis/web' }, own: { build: {} }, plain: { image: 'plain' } };
  const [warning, ...more] = await check(services);
  t.match(
    warning,
    /runs "web", "own" on several .* Run "docker compose pull web && docker compose build own"/,
  );
  t.strictSame(more, []);
  t.strictSame(await check(services, 'c'), [], 'a host that runs none of them');
});
