/** What a container's resolver answers. The rules are those of libnetwork's resolver.go and sandbox.go. */
import { IMAGE } from '../engine.ts';
import { DIFFERENCES } from './differences.ts';
import { scenario } from './scenario.ts';
import type { Scenario } from './scenario.ts';

const SITES = Array.from({ length: 120 }, (_, i) => `www.site-${i}.example.test`);
const LONGEST_NAME = 'example.test'.padStart(253, 'subdomain.').replace('..', 'x.');

const aliased = (...names: readonly string[]): string[] => names.map((name) => `--network-alias=${name}`);

const oneNetwork = scenario(
  'one network',
  async (site) => {
    const blue = await site.network('blue', { ipv6: true });
    const aliases = aliased('store', 'mail.example.test', 'pair', ...SITES, LONGEST_NAME);
    const [client, db, other] = await Promise.all([
      site.run('client', blue, {
        args: ['--link=db:database', '--link=gone:hidden', ...aliased('pair', 'hidden')],
      }),
      site.run('db', blue, { far: true, args: [...aliases, '--hostname', 'db-host'] }),
      site.run('other', blue),
    ]);
    const id = await db.engine.docker('inspect', '-f', '{{.Id}}', 'db');
    return { blue, client, db, other, id };
  },
  [
    {
      name: 'the name, aliases, host name and short ID resolve',
      observe: ({ client, id }, site) =>
        site.lookUpAll(client, 'db', 'store', 'mail.example.test', 'db-host', id.slice(0, 12)),
      expected: ['db', 'db', 'db', 'db', 'db'],
    },
    {
      name: 'a name resolves with the network as its domain, and for IPv6',
      observe: ({ client, blue }, site) =>
        site.lookUpAll(client, `db.${blue.name}`, `mail.example.test.${blue.name}`, 'db AAAA'),
      expected: ['db', 'db', 'db'],
    },
    {
      name: 'a container resolves itself',
      observe: ({ client }, site) => site.lookUp(client, 'client'),
      expected: 'client',
    },
    {
      name: 'unknown names, the full ID and the bare network name are forwarded',
      observe: ({ client, blue, id }, site) =>
        site.lookUpAll(client, 'nobody', 'db.other', 'www.example.test +tcp', id.slice(0, 40), blue.name),
      expected: ['forwarded', 'forwarded', 'forwarded', 'forwarded', 'forwarded'],
    },
    {
      name: 'a container has no MX record',
      observe: ({ client }, site) => site.lookUpAll(client, 'mail.example.test MX', 'other.example.test MX'),
      expected: ['empty', 'forwarded'],
    },
    {
      name: 'other record types of an alias are forwarded',
      observe: ({ client }, site) =>
        site.lookUpAll(
          client,
          ...['TXT', 'SOA', 'NS', 'CAA', 'SRV', 'ANY'].map((type) => `mail.example.test ${type}`),
        ),
      expected: Array.from({ length: 6 }, () => 'forwarded'),
    },
    {
      name: 'case, a final dot, EDNS and TCP make no difference',
      observe: ({ client }, site) =>
        site.lookUpAll(client, 'DB', 'db.', 'db +noedns', 'db +tcp', 'db AAAA +tcp'),
      expected: ['db', 'db', 'db', 'db', 'db'],
    },
    {
      name: 'a link is an alias for its container alone, and hides another name',
      observe: async ({ client, db, blue }, site) => [
        ...(await site.lookUpAll(client, 'database', `database.${blue.name}`, 'DATABASE', 'hidden')),
        ...(await site.lookUpAll(db, 'database', 'hidden')),
      ],
      expected: ['db', 'db', 'forwarded', 'forwarded', 'forwarded', 'client'],
    },
    {
      name: 'addresses resolve back to names',
      observe: ({ client, db, blue }, site) =>
        site.lookUpAll(
          client,
          ...[db.ipv4, db.ipv6, `${db.ipv4} +tcp`, client.ipv4, `${blue.ipv4}255.9`].map((ip) => `-x ${ip}`),
        ),
      expected: ['db.blue.', 'db.blue.', 'db.blue.', 'client.blue.', 'forwarded'],
    },
    {
      name: 'the addresses of a shared name resolve back to names',
      observe: async ({ client, other }, site) => {
        const addresses = await site.dig(other, '+short', 'pair', 'A', 'pair', 'AAAA');
        return (await site.lookUpAll(client, ...addresses.map((ip) => `-x ${ip}`))).sort();
      },
      expected: ['client.blue.', 'client.blue.', 'db.blue.', 'db.blue.'],
      differs: { by: DIFFERENCES.virtualIp, overlayd: ['pair.blue.', 'pair.blue.'] },
    },
    {
      name: 'more than 100 aliases resolve, also one of the greatest length',
      observe: async ({ client, db }, site) =>
        (await site.dig(client, '+short', ...SITES, LONGEST_NAME)).filter((ip) => ip === db.ipv4).length,
      expected: SITES.length + 1,
    },
    {
      name: 'the TTL',
      observe: async ({ client }, site) => (await site.dig(client, 'db'))[0]?.split(/\s+/)[1],
      expected: '600',
      differs: { by: DIFFERENCES.shortTtl, overlayd: '5' },
    },
    {
      name: 'the network in upper case',
      observe: ({ client, blue }, site) => site.lookUp(client, `db.${blue.name.toUpperCase()}`),
      expected: 'forwarded',
      differs: { by: DIFFERENCES.networkCase, overlayd: 'db' },
    },
  ],
);

/** The names of the networks sort as `a`, `b`, `c`. The network `b` is a bridge in every placement. */
const severalNetworks = scenario(
  'several networks',
  async (site) => {
    const [a, b, c] = [
      await site.network('a'),
      await site.network('b', { isBridge: true }),
      await site.network('c'),
    ];
    const internal = await site.network('0-internal', { ipv6: true, args: () => ['--internal'] });
    const [app, remote] = await Promise.all([
      site.run('app', c),
      site.run('remote', c, { far: true, args: aliased('db', 'cache', 'queue') }),
      site.run('bridged', b, { args: aliased('db', 'cache', `vault.${c.name}`) }),
    ]);
    await site.connect(remote, a, '--alias=db');
    await site.connect(remote, internal, '--alias=queue', '--alias=vault');
    for (const network of [internal, b, a]) await site.connect(app, network);
    return { a, b, c, internal, app, remote };
  },
  [
    {
      name: 'the first network by name wins, whatever its driver',
      observe: ({ app }, site) => site.lookUpAll(app, 'db', 'cache', 'db +tcp', 'cache +tcp'),
      expected: ['remote@a', 'bridged', 'remote@a', 'bridged'],
    },
    {
      name: 'an internal network comes last',
      observe: ({ app }, site) => site.lookUpAll(app, 'queue', 'vault'),
      expected: ['remote', 'remote@0-internal'],
    },
    {
      name: 'NAME.NETWORK chooses the network',
      observe: ({ app, a, b, c }, site) =>
        site.lookUpAll(app, `db.${b.name}`, `db.${c.name}`, `cache.${a.name}`),
      expected: ['bridged', 'remote', 'forwarded'],
    },
    {
      name: 'an alias can look like NAME.NETWORK',
      observe: ({ app, c }, site) => site.lookUp(app, `vault.${c.name}`),
      expected: 'bridged',
      differs: { by: DIFFERENCES.qualifiedName, overlayd: 'empty' },
    },
    {
      name: 'the first network wins also without an IPv6 address',
      docker: { from: 28 },
      observe: ({ app }, site) => site.lookUp(app, 'queue AAAA'),
      expected: 'empty',
    },
    {
      name: 'Docker 20.10 looks for an IPv6 address on later networks',
      docker: { below: 21 },
      observe: ({ app }, site) => site.lookUp(app, 'queue AAAA'),
      expected: 'remote@0-internal',
      differs: { by: DIFFERENCES.oneSetOfRules, overlayd: 'empty' },
    },
    {
      name: "the order holds for a container's first query",
      act: async ({ b, c }, { near }) => {
        await near.docker(
          'create',
          '--name=first',
          `--network=${c.name}`,
          IMAGE,
          'wget',
          '-qO-',
          'http://cache/',
        );
        await near.docker('network', 'connect', b.name, 'first');
      },
      observe: (_, { near }) => near.docker('start', '--attach', 'first'),
      expected: 'bridged',
    },
    {
      name: 'a network with gateways for both families comes first',
      act: async ({ app, remote }, site) => {
        const dual = await site.network('z-dual', { ipv6: true });
        await Promise.all([site.connect(remote, dual, '--alias=db'), site.connect(app, dual)]);
      },
      observe: ({ app }, site) => site.lookUp(app, 'db'),
      expected: 'remote@z-dual',
    },
    {
      name: 'gw-priority comes before all that',
      docker: { from: 28 },
      act: async ({ app, c }, site) => {
        await site.near.docker('network', 'disconnect', c.name, 'app');
        await site.connect(app, c, '--gw-priority=1');
      },
      observe: ({ app }, site) => site.lookUpAll(app, 'db', 'cache'),
      expected: ['remote', 'remote'],
    },
  ],
);

export const NAMES: readonly Scenario[] = [oneNetwork, severalNetworks];
