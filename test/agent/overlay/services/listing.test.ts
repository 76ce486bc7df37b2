/** The rows of `overlayd services`. */
import tap from 'tap';
import { listServices, withoutReplicaNames } from '../../../../agent/overlay/services/listing.ts';
import type { Service } from '../../../../proto/services/services.ts';
import { NO_ROLE } from '../../../../proto/state/values/endpoint.ts';
import type { Winner } from '../../../../proto/view/network-table.ts';

const replicaOn = (owner: string): Winner => ({ owner, name: 'shop-web-1', held: false, ips: [] });

void tap.test('replicas with one name are sorted by host, whichever was learnt first', async (t) => {
  for (const learnt of [
    ['a', 'b'],
    ['b', 'a'],
  ]) {
    const [service] = listServices('shop', learnt.map(replicaOn), new Map(), undefined);
    const hosts = service?.members.map(({ host }) => host);
    t.strictSame(hosts, ['a', 'b']);
  }
});

/** Each container is `HOST NAME ALIAS...`, and `=ALIAS` is the service of its label. */
function tableOf(containers: readonly string[], published?: string): string[] {
  const endpoints = containers.map((line, index): Winner => {
    const [owner = '', name = '', ...aliases] = line.replace('=', '').split(' ');
    const ips = [{ ip: `10.0.0.${index}` }] as unknown as Winner['ips'];
    return { owner, name, aliases, held: false, ips, role: { ...NO_ROLE, isLabelled: line.includes('=') } };
  });
  const names = endpoints.flatMap(({ name, aliases = [] }) => [...new Set([name, ...aliases])]);
  const shared = names.filter((name, index) => names.indexOf(name) !== index);
  const known = new Map(
    shared.map((name): [string, Service] => [name, { name, mode: 'vip', addresses: [], backends: [] }]),
  );
  const port = { protocol: 'tcp', hostPort: 80, port: 80, count: 1 };
  const ports = { opened: (name: string) => (name === published ? [port] : []), sharing: () => ({}) };
  return withoutReplicaNames(listServices('shop', endpoints, known, ports)).map(({ name }) => name);
}

void tap.test('the table hides the names of replicas', async (t) => {
  t.strictSame(tableOf(['a shop-web-1 =web', 'b shop-web-1 =web', 'b shop-web-2 =web']), ['web']);
  t.strictSame(tableOf(['a shop_db_1 db']), ['db'], 'of Compose 1, and of a single container');
  t.strictSame(tableOf(['a site web shop-web-1']), ['site', 'web'], 'as an alias');
  t.strictSame(tableOf(['a nginx =web', 'b nginx =web']), ['web'], 'a container name that two hosts have');
});

void tap.test('the table keeps a name that a user has chosen, or that nothing replaces', async (t) => {
  t.strictSame(tableOf(['a web =web www', 'b web =web www']), ['web', 'www'], 'the service of a label');
  t.strictSame(tableOf(['a web-1 web', 'b web-2 web']), ['web', 'web-1', 'web-2'], 'unique names');
  t.strictSame(tableOf(['a shop-web-1', 'b shop-web-1']), ['shop-web-1'], 'the only name');
  t.strictSame(
    tableOf(['a shop-web-1', 'b other web']),
    ['other', 'shop-web-1', 'web'],
    'of other containers',
  );
  t.strictSame(tableOf(['a shop-web-1 web'], 'shop-web-1'), ['shop-web-1', 'web'], 'with a published port');
});
