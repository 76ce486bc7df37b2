/** The differences between a project and the cluster. The tests with real daemons follow the fixes. */
import tap from 'tap';
import { clusterWarnings } from '../../../../agent/clients/compose/cluster-warnings.ts';
import { expectMatch } from '../../../match.ts';
import { deploymentOf } from './deployments.ts';
import type { Situation } from './deployments.ts';
import { on } from './projects.ts';
import type { Services } from './projects.ts';

function warningsOf(definitions: Services, situation: Situation = {}): string {
  return clusterWarnings(deploymentOf(definitions, situation)).join('\n');
}

const DB = { db: on('a') };

void tap.test('networks', async (t) => {
  const declaring = (networks: object): string =>
    warningsOf({ db: { ...on('a'), networks } }, { top: { networks } });
  t.match(declaring({ default: { name: 'shpo' } }), /"shpo" does not exist \(did you mean "shop"\?\)/);
  t.match(declaring({ x: { name: 'proxy', external: true } }), /not a network of overlayd.*create proxy$/);
  t.equal(declaring({ x: { name: 'own', driver: 'overlayd' }, y: { name: 'shop', external: true } }), '');
  expectMatch(
    t,
    declaring({ default: { name: 'shop', ipam: { config: [{ subnet: '10.2.0.0/20' }] } } }),
    'its subnet is 10.1.0.0/20, not 10.2.0.0/20',
  );

  const docker = { exists: false, command: 'docker network create shop' };
  t.match(
    warningsOf(DB, { shop: { docker: { ...docker, problem: 'the name is taken' } } }),
    'the name is taken',
  );
  t.equal(warningsOf(DB, { shop: { docker: { ...docker, pending: true } } }), '');
});

void tap.test('only the hosts of the project matter', async (t) => {
  const b = { isDown: true, allowedNetworks: ['other'] };
  t.equal(warningsOf(DB, { b }), '');
  t.match(warningsOf({ db: on('b') }, { b }), /host b is down.*\nthe worker b may not use network "shop"/);
  t.equal(warningsOf({ db: on('b') }, { b: { allowedNetworks: ['*'] } }), '');
});

void tap.test('a fixed port of several containers on one host', async (t) => {
  const publishing = (port: object, mesh = false): string =>
    warningsOf(
      { web: { ...on('a'), scale: 2, ports: [port] } },
      { shop: { labels: { 'overlayd.mesh': `${mesh}` } } },
    );
  t.match(publishing({ published: '80' }), /only one can publish port 80.*--opt mesh/);
  t.match(publishing({ published: '80', host_ip: '127.0.0.1' }, true), /Publish a range of ports\.$/);
  t.equal(publishing({ published: '80' }, true), '');
  t.equal(publishing({ published: '80-81' }), '');
  t.equal(publishing({}), '');
  t.equal(warningsOf({ web: { ...on('a', 'b'), ports: [{ published: '80' }] } }), '');
});

void tap.test('containers on a former host', async (t) => {
  const running = (container: string, host: string): string => {
    const members = [{ container, host, alive: true, addresses: [], ports: [] }];
    const services = [{ network: 'shop', name: 'db', members }];
    return warningsOf({ db: { ...on('a'), container_name: 'store' } }, { shop: { services } });
  };
  for (const name of ['shop-db-1', 'shop_db_1', 'store'])
    t.match(running(name, 'b'), '"db" still runs on b', name);
  t.equal(running('shop-db-1', 'a'), '');
  t.equal(running('blog-db-1', 'b'), '', 'this container belongs to another project');
});

void tap.test('one warning for each cause', async (t) => {
  const names = ['one', 'two', 'three'];
  const each = (service: (name: string, index: number) => object): Services =>
    Object.fromEntries(names.map((name, index) => [name, service(name, index)]));
  const lines = (definitions: Services, situation: Situation = {}): string[] =>
    clusterWarnings(deploymentOf(definitions, situation));

  const publishing = each((_, index) => ({ ...on('a'), scale: 2, ports: [{ published: `8${index}` }] }));
  expectMatch(t, lines(publishing), ['services "one", "two", "three" have several containers']);

  const services = names.map((name) => {
    const members = [{ container: `shop-${name}-1`, host: 'b', alive: true, addresses: [], ports: [] }];
    return { network: 'shop', name, members };
  });
  expectMatch(
    t,
    lines(
      each(() => on('a')),
      { shop: { services } },
    ),
    ['"three" still run on b'],
  );

  const networks = { default: { name: 'shop' }, x: { name: 'back' }, y: { name: 'back' } };
  const db = { ...on('b'), networks: { default: null, x: null, y: null } };
  expectMatch(t, lines({ db }, { top: { networks }, b: { allowedNetworks: [] } }), [
    'network "back" does not exist',
    '"overlayd peers demote b --add-networks shop,back"',
  ]);
});

void tap.test('a fixed address on several hosts', async (t) => {
  const networks = { default: { ipv4_address: '10.1.0.9', mac_address: '02:00:00:00:00:09' } };
  t.match(warningsOf({ db: { ...on('a', 'b'), networks } }), 'ipv4_address of "db", mac_address of "db".');
  t.equal(warningsOf({ db: { ...on('a'), networks } }), '');
});
