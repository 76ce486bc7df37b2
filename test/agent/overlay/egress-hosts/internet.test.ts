/** Policy, `dns:` rules and egress hosts agree on `internet`. The tests only look addresses up. */
import tap from 'tap';
import { Destinations } from '../../../../agent/overlay/egress-hosts/destinations.ts';
import { classMembers, classOf } from '../../../../proto/policy/classes.ts';
import { scopeOf } from '../../../../proto/policy/dns-rules.ts';
import { publicLans } from '../../../../proto/policy/internet.ts';
import { PrefixSet } from '../../../../proto/policy/match.ts';

const OWN = ['127.0.0.1/8', '::1/128', '192.168.1.2/24', '203.0.113.2/25', '2001:db8:1::2/128', 'fd01::2/64'];
const PUBLIC = ['198.51.100.7', '203.0.113.128', '168.63.129.17', '2001:db8:1:1::9', '64:ff9b::c633:6407'];
const LAN = ['192.168.1.9', '203.0.113.9', '2001:db8:1::9', 'fd01::9'];
const METADATA = [
  '169.254.169.254',
  '168.63.129.16',
  '64:ff9b::a83f:8110',
  '100.100.100.200',
  '192.0.0.192',
  'fd00:ec2::254',
  'fd00:c1::a9fe:a9fe',
  'fd00:42::42',
  'fd00:a9fe:a9fe::1',
  'fd20:ce::254',
  'fe80::a9fe:a9fe',
];
const ALL = [...PUBLIC, ...LAN, ...METADATA];

void tap.test('the internet contains no metadata service and no LAN of the host', async (t) => {
  const lans = publicLans(OWN);
  const destinations = new Destinations({ own: OWN, hosts: [], shared: [] });
  const sets = {
    policy: classMembers('internet', { reached: [], gateways: [], hosts: [], lans }),
    "the container's host": destinations.members([{ destination: 'internet', owner: 1 }]),
    'the egress host': destinations.members([{ destination: 'internet', owner: 'local' }]),
  };
  for (const [user, members] of Object.entries(sets)) {
    const set = new PrefixSet(members);
    t.strictSame(
      ALL.filter((ip) => set.has(ip)),
      PUBLIC,
      user,
    );
  }
  t.strictSame(
    ALL.filter((ip) => classOf(ip, lans) === 'internet'),
    PUBLIC,
    'the flow log',
  );
});

void tap.test('no dns: rule allows a metadata service', async (t) => {
  t.strictSame(
    ALL.filter((ip) => scopeOf(ip) === 'never'),
    METADATA,
  );
});
