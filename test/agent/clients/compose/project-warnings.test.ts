/** The settings that cannot cross hosts get a warning, but only if they do cross. */
import tap from 'tap';
import { on } from './projects.ts';
import { warningsOf } from './warnings.ts';

const dependsOn = (condition: string): object => ({ depends_on: { db: { condition } } });

void tap.test('settings that name another service', async (t) => {
  const cases: [setting: object, warning: RegExp][] = [
    [{ links: ['db:database'] }, /has links to "db", which does not run on b\. The alias "database"/],
    [{ volumes_from: ['db:ro'] }, /has volumes_from for "db", which does not run on b\./],
    [{ network_mode: 'service:db' }, /has network_mode for "db"/],
    [{ pid: 'service:db' }, /has pid for "db"/],
    [dependsOn('service_healthy'), /"overlayd wait --for service=db --network shop"/],
    [dependsOn('service_completed_successfully'), /let "db" finish first/],
  ];
  for (const [setting, warning] of cases) {
    t.match(warningsOf({ db: on('a'), web: { ...on('a', 'b'), ...setting } }), warning);
    t.equal(
      warningsOf({ db: on('a', 'b'), web: { ...on('b'), ...setting } }),
      '',
      'db is on each host of web',
    );
  }
  for (const setting of [
    dependsOn('service_started'),
    { links: ['db'] },
    { volumes_from: ['container:db'] },
    { network_mode: 'host' },
  ])
    t.equal(warningsOf({ db: on('a'), web: { ...on('b'), ...setting } }), '', JSON.stringify(setting));
});

void tap.test('one warning for each awaited service', async (t) => {
  const healthy = { condition: 'service_healthy' };
  const client = { ...on('b'), depends_on: { db: healthy, cache: healthy } };
  const clients = Array.from({ length: 60 }, (_, index) => [`web${index}`, structuredClone(client)] as const);
  const lines = warningsOf({ db: on('a'), cache: on('a'), ...Object.fromEntries(clients) }).split('\n');
  t.equal(lines.length, 2);
  t.match(lines[0], /^services "web0", .* and 57 more have depends_on with service_healthy for "db"/);
});

void tap.test('a bridge between hosts', async (t) => {
  const attached = { networks: { back: null } };
  const services = { db: { ...on('a'), ...attached }, web: { ...on('b'), ...attached } };
  const driven = (driver: string): object => ({ top: { networks: { back: { name: 'shop_back', driver } } } });
  t.match(warningsOf(services, driven('bridge')), 'network "back" has the driver bridge');
  t.equal(warningsOf(services, driven('overlay')), '');
  t.equal(warningsOf({ ...services, web: services.db }, driven('bridge')), '');
});
