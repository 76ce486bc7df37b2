import { deepStrictEqual } from 'node:assert';
import * as fc from 'fast-check';
import ipaddr from 'ipaddr.js';
import tap from 'tap';
import {
  addressBytes,
  addressOf,
  canonicalCidr,
  cidrContains,
  cidrWithin,
  cidrsOverlap,
  firstAddress,
  formatPrefix,
  formatUnmapped,
  hasHostBits,
  hostRoute,
  isIpv4Mapped,
  isReservedIn,
  lengthOf,
  parseIp,
  parsePrefix,
  parsePrefixOrIp,
  parseSubnet,
} from '../../proto/prefix.ts';
import { testSeed } from '../seed.ts';

void tap.test('a prefix has one spelling, without host bits', async (t) => {
  for (const [text, canonical] of [
    ['10.42.0.0/16', '10.42.0.0/16'],
    ['10.42.3.4/16', '10.42.0.0/16'],
    ['10.0.0.0/008', '10.0.0.0/8'],
    ['255.255.255.255/0', '0.0.0.0/0'],
    ['FD00:0::0001/64', 'fd00::/64'],
    ['::ffff:10.0.0.0/104', '::ffff:a00:0/104'],
  ] as const) {
    t.equal(canonicalCidr(text), canonical, text);
  }
});

void tap.test('malformed prefixes are refused', async (t) => {
  const addresses = [
    '',
    '8',
    '10.0.0.0',
    '/8',
    'x/8',
    '10.0.0/8',
    '010.0.0.0/8',
    'fe80::%eth0/64',
    'fd00::/129',
  ];
  const lengths = ['', '33', '-1', 'x', '8/8', '0008', '8 '].map((length) => `10.0.0.0/${length}`);
  for (const text of [...addresses, ...lengths]) t.equal(parsePrefix(text), undefined, text);
});

void tap.test('a subnet has no host bits, and a single address needs no length', async (t) => {
  t.equal(parseSubnet('10.42.0.0/16')?.length, 16);
  t.equal(parseSubnet('10.42.0.1/16'), undefined);
  t.equal(parseSubnet('fd00::1/64'), undefined);
  t.equal(formatPrefix(parsePrefixOrIp('10.1.2.3')!), '10.1.2.3/32');
  t.equal(formatPrefix(parsePrefixOrIp('fd00::1')!), 'fd00::1/128');
  t.equal(formatPrefix(parsePrefixOrIp('fd00::/8')!), 'fd00::/8');
});

void tap.test('overlap and containment', async (t) => {
  const cases: [string, string, boolean][] = [
    ['10.0.0.0/8', '10.42.0.0/16', true],
    ['10.42.0.0/16', '10.43.0.0/16', false],
    ['10.42.0.0/15', '10.43.0.0/16', true],
    ['10.42.16.0/20', '10.42.31.255/32', true],
    ['10.42.16.0/20', '10.42.32.0/32', false],
    ['0.0.0.0/0', '10.0.0.0/8', true],
    ['fd00::/64', 'fd00:0:0:1::/64', false],
    ['fd00::/63', 'fd00:0:0:1::/64', true],
    ['::/0', '10.0.0.0/8', false],
    ['x', '10.0.0.0/8', false],
  ];
  for (const [outer, inner, expected] of cases) {
    t.equal(cidrsOverlap(outer, inner), expected, `${outer} overlaps ${inner}`);
    t.equal(cidrsOverlap(inner, outer), expected, `${inner} overlaps ${outer}`);
    t.equal(cidrWithin(inner, outer), expected, `${inner} is within ${outer}`);
    t.notOk(cidrWithin(outer, inner), `${outer} is not within ${inner}`);
  }
  t.ok(cidrWithin('10.42.0.0/16', '10.42.0.0/16'));
  t.ok(cidrContains('10.42.0.0/16', '10.42.0.0'));
  t.ok(cidrContains('10.42.0.0/16', '10.42.255.255'));
  t.notOk(cidrContains('10.42.0.0/16', '10.43.0.0'));
  t.notOk(cidrContains('::/0', '10.42.0.1'), 'an address of the other family');
});

void tap.test('an IPv4-mapped address belongs to IPv6', async (t) => {
  t.notOk(cidrContains('10.0.0.0/8', '::ffff:10.0.0.1'));
  t.ok(cidrContains('::/0', '::ffff:10.0.0.1'));
  t.ok(isIpv4Mapped(parseIp('::ffff:10.0.0.1')!.value));
  t.notOk(isIpv4Mapped(parseIp('1::ffff:10.0.0.1')!.value));
  t.equal(formatUnmapped(parsePrefix('::ffff:10.0.0.0/104')!), '10.0.0.0/104');
});

void tap.test('the first and the reserved addresses of a subnet', async (t) => {
  t.same(['10.1.0.0/16', 'fd00::/64', 'x'].map(firstAddress), ['10.1.0.1', 'fd00::1', '']);
  t.ok(isReservedIn('10.42.0.0/16', '10.42.0.0'));
  t.ok(isReservedIn('10.42.0.0/16', '10.42.255.255'));
  t.notOk(isReservedIn('10.42.0.0/16', '10.42.0.255'));
  t.notOk(isReservedIn('10.42.0.0/31', '10.42.0.0'), 'RFC 3021');
  t.ok(isReservedIn('fd00::/120', 'fd00::'), 'the subnet-router anycast address');
  t.notOk(isReservedIn('fd00::/120', 'fd00::ff'), 'IPv6 has no broadcast address');
});

void tap.test('a CIDR is split and joined as text', async (t) => {
  t.same(['10.1.2.3', 'fd00::1'].map(hostRoute), ['10.1.2.3/32', 'fd00::1/128']);
  t.same(['10.1.2.3/24', '10.1.2.3'].map(addressOf), ['10.1.2.3', '10.1.2.3']);
  t.strictSame(['10.1.2.3/24', '10.1.2.3'].map(lengthOf), [24, Number.NaN]);
});

/** Two prefixes of one family whose addresses differ in one bit, so that about half of the pairs overlap. */
const pairs = fc.constantFrom(4, 16).chain((size) =>
  fc.record({
    bytes: fc.array(fc.oneof(fc.constantFrom(0, 255), fc.nat(255)), { minLength: size, maxLength: size }),
    bit: fc.nat(8 * size - 1),
    length: fc.nat(8 * size),
    otherLength: fc.nat(8 * size),
  }),
);

void tap.test('parsing, formatting and comparisons agree with ipaddr.js', async (t) => {
  const property = fc.property(pairs, ({ bytes, bit, length, otherLength }) => {
    const ip = ipaddr.fromByteArray(bytes);
    const other = ipaddr.fromByteArray(bytes.with(bit >> 3, bytes[bit >> 3]! ^ (0x80 >> (bit & 7))));
    const cidr = `${ip.toNormalizedString()}/${length}`;
    const otherCidr = `${other.toString()}/${otherLength}`;
    const kind = bytes.length === 4 ? ipaddr.IPv4 : ipaddr.IPv6;
    const first = kind.networkAddressFromCIDR(cidr);
    const prefix = parsePrefix(cidr)!;
    const expected = {
      cidr: `${first.toString()}/${length}`,
      last: kind.broadcastAddressFromCIDR(cidr).toByteArray(),
      hasHostBits: first.toString() !== ip.toString(),
      contains: other.match(ip, length),
      overlaps: other.match(ip, Math.min(length, otherLength)),
      isWithin: otherLength >= length && other.match(ip, length),
    };
    deepStrictEqual(
      {
        cidr: formatPrefix(prefix),
        last: [...addressBytes(prefix.last, prefix.family)],
        hasHostBits: hasHostBits(prefix),
        contains: cidrContains(cidr, other.toString()),
        overlaps: cidrsOverlap(cidr, otherCidr),
        isWithin: cidrWithin(otherCidr, cidr),
      },
      expected,
    );
  });
  await t.resolves(fc.assert(property, { seed: testSeed(), numRuns: 2_000 }));
});
