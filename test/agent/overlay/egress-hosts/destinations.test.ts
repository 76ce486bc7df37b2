/** The address set of a network diverts and opens exactly the destinations that it should. */
import tap from 'tap';
import { Destinations } from '../../../../agent/overlay/egress-hosts/destinations.ts';
import type { OwnedRoute, Surroundings } from '../../../../agent/overlay/egress-hosts/destinations.ts';
import { PrefixSet } from '../../../../proto/policy/match.ts';
import { cidrContains, lengthOf } from '../../../../proto/prefix.ts';

const HOME = {
  own: ['192.168.1.2/24', '203.0.113.2/24', '2001:db8:1::2/128'],
  hosts: ['192.168.1.2', '198.51.100.1'],
  shared: [],
};
const PUBLIC = ['198.51.100.7', '192.0.2.7', '2001:db8:7::7'];
const LAN = ['192.168.1.9', '2001:db8:1::9', '203.0.113.7'];
const OWN = ['192.168.1.2', '192.168.1.255', '203.0.113.2', '203.0.113.255', '2001:db8:1::2'];
const METADATA = ['169.254.169.254', '100.100.100.200', '168.63.129.16', 'fd00:ec2::254', 'fe80::a9fe:a9fe'];
const ELSEWHERE = ['10.9.0.1', 'fd09::1', '198.51.100.1'];
const ALL = [...PUBLIC, ...LAN, ...OWN, ...METADATA, ...ELSEWHERE];

/** Looks all addresses up as the core does, and groups those that do not take the usual path by owner. */
function owners(list: Record<string, OwnedRoute['owner']>, more: Partial<Surroundings> = {}) {
  const routes = Object.entries(list).map(([destination, owner]) => ({ destination, owner }));
  const members = new Destinations({ ...HOME, ...more }).members(routes);
  members.sort((a, b) => lengthOf(b.prefix) - lengthOf(a.prefix));
  const groups: Record<string, string[]> = {};
  for (const ip of ALL) {
    const member = members.find(({ prefix }) => cidrContains(prefix, ip));
    if (member && !member.isException) (groups[member.owner ?? 'unreachable'] ??= []).push(ip);
  }
  return groups;
}

void tap.test("a container's host diverts the named destinations", async (t) => {
  t.strictSame(owners({ internet: 1 }), { 1: PUBLIC });
  t.strictSame(owners({ internet: undefined }), { unreachable: PUBLIC });
  t.strictSame(owners({ '0.0.0.0/0': 2, '::/0': 2, internet: 1 }), { 1: PUBLIC, 2: [...LAN, ...ELSEWHERE] });
  t.strictSame(
    owners({ internet: 1, '198.51.100.0/24': 2, '198.51.100.7/32': undefined }),
    { 1: PUBLIC.slice(1), 2: ['198.51.100.1'], unreachable: ['198.51.100.7'] },
    'the longest prefix wins, also if its host is down',
  );
  t.strictSame(owners({ '169.254.169.254/32': 1, '192.168.1.2/32': 1 }), {});
});

void tap.test('an egress host opens what is both named and shared', async (t) => {
  const all = { '0.0.0.0/0': 'local', '::/0': 'local' } as const;
  const shared = Object.keys(all);
  t.strictSame(owners(all), { local: PUBLIC });
  t.strictSame(owners({ internet: 'local' }, { shared }), { local: PUBLIC });
  t.strictSame(owners({ '192.168.0.0/16': 'local' }), {});
  t.strictSame(owners({ '192.168.0.0/16': 'local' }, { shared }), { local: [LAN[0]] });
  t.strictSame(owners(all, { shared: ['2001:db8:1::/64'] }), { local: [...PUBLIC, LAN[1]] });
  t.strictSame(owners(all, { shared: [...shared, ...METADATA] }), {
    local: [...PUBLIC, ...LAN, ...ELSEWHERE],
  });
  t.strictSame(owners({ '192.168.1.0/24': 'local' }, { shared: ['192.168.1.2/32'] }), {
    local: ['192.168.1.2'],
  });
  t.strictSame(owners(all, { own: [], shared }), {}, 'a host that does not know its addresses opens nothing');
});

void tap.test("containers reach their egress host's public addresses from their own host", async (t) => {
  const destinations = new Destinations(HOME);
  const isDiverted = (destination: string, ip: string): boolean => {
    const routes = [{ destination, owner: 1, hostAddresses: ['192.0.2.11', '2001:db8:7::11'] }];
    return new PrefixSet(destinations.members(routes)).has(ip);
  };
  for (const destination of ['internet', '0.0.0.0/0']) {
    t.notOk(isDiverted(destination, '192.0.2.11'), destination);
    t.ok(isDiverted(destination, '192.0.2.12'));
  }
  t.notOk(isDiverted('internet', '2001:db8:7::11'));
  t.ok(isDiverted('192.0.2.0/24', '192.0.2.11'), 'a named prefix keeps the address');
});

void tap.test('an egress host announces the public addresses that it does not share', async (t) => {
  t.strictSame(new Destinations(HOME).publicAddresses, ['2001:db8:1::2', '203.0.113.2']);

  const shared = ['203.0.113.2/32', '2001:db8:1::/64'];
  t.strictSame(new Destinations({ ...HOME, shared }).publicAddresses, ['2001:db8:1::2']);
  t.strictSame(owners({ internet: 'local' }, { shared }), { local: [...PUBLIC, '203.0.113.2'] });
});

void tap.test('only the prefixes that change a decision take room', async (t) => {
  const routes = [{ destination: 'internet', owner: 1 }];
  const hosts = [...HOME.hosts, ...Array.from({ length: 200 }, (_, i) => `10.0.0.${i}`)];
  const large = new Destinations({ ...HOME, hosts });
  t.strictSame(large.members(routes), new Destinations(HOME).members(routes));
  t.strictSame(large.members([]), []);
});
