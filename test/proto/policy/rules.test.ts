import { isDeepStrictEqual } from 'node:util';
import * as fc from 'fast-check';
import t from 'tap';
import { formatIp } from '../../../proto/address.ts';
import type { Peer, Rule } from '../../../proto/policy/rules.ts';
import {
  formatRule,
  parseGroups,
  parsePolicy,
  parseRules,
  policyName,
  TEXT_MAX,
} from '../../../proto/policy/rules.ts';
import { testSeed } from '../../seed.ts';

type Meaning = Omit<Rule, 'text'>;

function meaningsOf(list: string): Meaning[] | undefined {
  return parseRules(list).value?.map((rule) => {
    const meaning: Meaning & { text?: string } = { ...rule };
    delete meaning.text;
    return meaning;
  });
}

void t.test('each form of a rule has its documented meaning', (test) => {
  const web = { kind: 'name', name: 'web' } as const;
  const cases: [string, Meaning][] = [
    ['web', { peer: web }],
    ['WEB:80', { peer: web, protocol: 'tcp', ports: [80, 80] }],
    ['web:53/UDP', { peer: web, protocol: 'udp', ports: [53, 53] }],
    ['web:1-65535/sctp', { peer: web, protocol: 'sctp', ports: [1, 65_535] }],
    ['web@Front:ICMP', { peer: { ...web, network: 'Front' }, protocol: 'icmp' }],
    ['*', { peer: { kind: 'any' } }],
    ['*@front', { peer: { kind: 'any', network: 'front' } }],
    ['Host', { peer: { kind: 'host' } }],
    ['outside', { peer: { kind: 'outside' } }],
    ['internet', { peer: { kind: 'internet' } }],
    ['db:5432', { peer: { kind: 'name', name: 'db' }, protocol: 'tcp', ports: [5432, 5432] }],
    ['DNS:Api.Example.com.', { peer: { kind: 'dns', pattern: 'api.example.com' } }],
    ['dns:*.example.org:icmp', { peer: { kind: 'dns', pattern: '*.example.org' }, protocol: 'icmp' }],
    ['dns:53/udp', { peer: { kind: 'name', name: 'dns' }, protocol: 'udp', ports: [53, 53] }],
    ['3scale', { peer: { kind: 'name', name: '3scale' } }],
    ['192.0.2.7', { peer: { kind: 'prefix', prefix: '192.0.2.7/32' } }],
    ['0.0.0.0/0:53/udp', { peer: { kind: 'prefix', prefix: '0.0.0.0/0' }, protocol: 'udp', ports: [53, 53] }],
    ['[2001:DB8:0::/32]:icmp', { peer: { kind: 'prefix', prefix: '2001:db8::/32' }, protocol: 'icmp' }],
    ['[::1]', { peer: { kind: 'prefix', prefix: '::1/128' } }],
  ];
  for (const [text, meaning] of cases) test.strictSame(parseRules(text).value, [{ text, ...meaning }], text);
  test.strictSame(parseRules(' ,\r\n+').value, [], 'a list of separators is empty');
  test.end();
});

void t.test('an error quotes the rule and gives the position of the mistake', (test) => {
  test.strictSame(parseRules('web:80, api:80a').error, {
    position: 13,
    message: 'rule 2, "api:80a", at character 13: "80a" is not a port',
    fix: 'Write a port from 1 to 65535 without spaces, as in "web:80", "web:53/udp" or "web:8000-8099".',
  });
  const cases: [string, number, RegExp][] = [
    ['web:80,443', 8, /the peer is missing/],
    ['web:80,53/udp', 8, /the peer is missing/],
    ['web :80', 5, /the peer is missing/],
    ['web: 80', 5, /the port is missing/],
    ['web:0', 5, /not a port/],
    ['web:80-65536', 8, /not a port/],
    ['web:udp', 5, /not a port/],
    ['db:80:90', 4, /not a port/],
    ['web:90-80', 5, /ends before it starts/],
    ['web:80/icmp', 8, /not a protocol/],
    ['web:80/', 8, /not a protocol/],
    ['web:80;db:80', 5, /not a port/],
    ['web/80', 5, /cannot be a number/],
    ['web/udp', 4, /a protocol needs a port/],
    ['shop/api/v2:80', 9, /cannot have "\/"/],
    ['/api', 1, /the name is missing/],
    ['web*', 4, /cannot have "\*"/],
    ['"web:80"', 1, /cannot have/],
    ['we\u200bb', 3, /cannot have "\\u200b"/],
    ['\u212aey', 1, /cannot have/],
    ['w'.repeat(129), 129, /too long/],
    ['web@', 5, /not the name of a network/],
    ['@front', 1, /the name is missing/],
    ['host@front', 1, /a class of addresses/],
    ...[
      'localhost:80',
      '*:443',
      '*.com',
      'a.*.com',
      'a..com',
      '192.0.2.7',
      'https://a.com',
      'b\u00fc.de',
      '\u212a.de',
    ].map((name): [string, number, RegExp] => [`dns:${name}`, 5, /is not a DNS name with a dot/]),
    ['dns:example.com:https', 17, /not a port/],
    ['10.0.0.256', 1, /not an IP address/],
    ['10.0.0/8', 1, /not an IP address/],
    ['10.0.0.0/33', 10, /not a prefix length/],
    ['10.0.0.0/', 10, /not a prefix length/],
    ['10.0.0.1/8', 1, /beyond the prefix length/],
    ['2001:db8::/32', 1, /needs brackets/],
    ['1:2:3:4:5:6:7:8', 1, /needs brackets/],
    ['[2001:db8::', 1, /not closed/],
    ['[2001:db8::]/32', 13, /only a port may follow/],
    ['[::ffff:10.0.0.1]', 2, /IPv4-mapped/],
  ];
  for (const [text, position, message] of cases)
    test.match(parseRules(text).error, { position, message }, text);
  test.end();
});

void t.test('a DNS name is a mistake in a list of ingress rules', async (test) => {
  const error = { list: 'allow', position: 9, fix: 'Move the rule to allow-out.' };
  test.match(parsePolicy({ allow: 'web:80, dns:example.com' }).error, error);
});

void t.test('groups are distinct names in lower case', (test) => {
  test.strictSame(parseGroups('Monitoring+web.shop,\r\nmonitoring').value, ['monitoring', 'web.shop']);
  test.match(parseGroups('a b:80').error, { position: 4, message: /^group 2, "b:80"/ });
  test.match(parseGroups('Internet').error, { message: /a class of addresses/ });
  test.strictSame(['Web_1', 'host', '12', 'a b', ''].map(policyName), [
    'web_1',
    ...Array<undefined>(4).fill(undefined),
  ]);
  test.end();
});

void t.test('the limits hold, and both directions share the limit on rules', (test) => {
  test.equal(parseGroups('a b c d e f g h a').value?.length, 8);
  test.match(parsePolicy({ groups: 'a b c d e f g h i' }).error, { list: 'groups', position: 17 });
  test.equal(parsePolicy({ allow: 'a '.repeat(200), allowOut: 'b '.repeat(56) }).error, undefined);
  test.match(parsePolicy({ allow: 'a '.repeat(200), allowOut: 'b '.repeat(57) }).error, {
    list: 'allowOut',
    message: /^rule 57, .* at most 256 rules/,
  });
  test.match(parsePolicy({ allow: ' '.repeat(TEXT_MAX + 1) }).error, {
    list: 'allow',
    message: /longer than/,
  });
  test.strictSame(parsePolicy({ allow: '' }).value, { allow: [], allowOut: undefined, groups: [] });
  test.end();
});

const prefixes = fc
  .constantFrom(4, 16)
  .chain((size) => fc.tuple(fc.uint8Array({ minLength: size, maxLength: size }), fc.nat(size * 8)))
  .map(([bytes, length]) => {
    for (let bit = length; bit < bytes.length * 8; bit++) bytes[bit >> 3]! &= ~(0x80 >> (bit & 7));
    return `${formatIp(bytes)}/${length}`;
  })
  .filter((prefix) => !prefix.startsWith('::ffff:'));
const names = fc.stringMatching(/^[a-g_][a-z0-9_.-]{0,12}$/);
const networks = fc.stringMatching(/^[0-9][0-9_.-]{0,5}$/);
const plain = { noNullPrototype: true } as const;
const peers = fc.oneof<fc.Arbitrary<Peer>[]>(
  fc.record(
    { kind: fc.constant('name'), name: names, network: networks },
    { requiredKeys: ['kind', 'name'], ...plain },
  ),
  fc.record({ kind: fc.constant('any'), network: networks }, { requiredKeys: ['kind'], ...plain }),
  fc.record({ kind: fc.constantFrom('host', 'outside', 'internet') }, plain),
  fc.record(
    { kind: fc.constant('dns'), pattern: fc.stringMatching(/^(\*\.)?([a-z0-9_-]{1,9}\.){1,3}[a-z]{2}$/) },
    plain,
  ),
  fc.record({ kind: fc.constant('prefix'), prefix: prefixes }, plain),
);
const port = fc.integer({ min: 1, max: 65_535 });
const ports = fc
  .tuple(port, fc.option(port))
  .map(([a, b]) => [Math.min(a, b ?? a), Math.max(a, b ?? a)] as const);
const meanings = fc.oneof<fc.Arbitrary<Meaning>[]>(
  fc.record({ peer: peers }, plain),
  fc.record({ peer: peers, protocol: fc.constant('icmp') }, plain),
  fc.record({ peer: peers, protocol: fc.constantFrom('tcp', 'udp', 'sctp'), ports }, plain),
);

void t.test('a list of rules survives formatting, in any letter case and with any separators', async () => {
  const separator = fc.string({
    unit: fc.constantFrom(...',+ \t\r\n\u00a0\u2003\ufeff'.split('')),
    minLength: 1,
  });
  await fc.assert(
    fc.property(separator, fc.array(fc.tuple(meanings, fc.boolean(), separator)), (start, items) => {
      const texts = items.map(
        ([rule, isUpper, end]) => (isUpper ? formatRule(rule).toUpperCase() : formatRule(rule)) + end,
      );
      return isDeepStrictEqual(
        meaningsOf(start + texts.join('')),
        items.map(([rule]) => rule),
      );
    }),
    { seed: testSeed(), numRuns: 500 },
  );
});

void t.test(
  'a damaged rule gives a printable error within the text, or rules that survive formatting',
  async () => {
    const noise = fc.oneof(
      fc.constantFrom(...':/-@[]*.0 '.split(''), ''),
      fc.string({ unit: 'binary', maxLength: 3 }),
    );
    await fc.assert(
      fc.property(meanings, fc.nat(), fc.nat(2), noise, (rule, at, cut, inserted) => {
        const clean = formatRule(rule);
        const text = clean.slice(0, at % clean.length) + inserted + clean.slice((at % clean.length) + cut);
        const { value, error } = parseRules(text);
        if (error === undefined)
          return isDeepStrictEqual(meaningsOf(value.map(formatRule).join()), meaningsOf(text));
        return (
          error.position >= 1 &&
          error.position <= text.length + 1 &&
          /^[ -~]+$/.test(error.message + error.fix)
        );
      }),
      { seed: testSeed(), numRuns: 5000 },
    );
  },
);
