/** Docker's rules for looking up names, one by one. */
import t from 'tap';
import { answerQuery } from '../../../proto/names/answer.ts';
import type { Match, NamedNetwork } from '../../../proto/names/lookup.ts';
import { query, readResponse } from './dns-messages.ts';
import type { TYPES } from './dns-messages.ts';

function network(
  name: string,
  names: Record<string, Match>,
  links: Record<string, string> = {},
): NamedNetwork {
  const known = new Map(Object.entries(names));
  return {
    name,
    links: new Map(Object.entries(links)),
    addresses: (asked) => known.get(asked),
    nameOf: (ip) => [...known].find(([, match]) => match !== 'upstream' && match.includes(ip))?.[0],
  };
}

/** The records, joined by spaces, or the verdict. */
function ask(networks: readonly NamedNetwork[], name: string, type: keyof typeof TYPES = 'A'): string {
  const verdict = answerQuery(query(name, type), networks, 0);
  if (typeof verdict === 'string') return verdict;
  const response = readResponse(verdict);
  if (response.name !== name || response.rcode !== 0) throw new Error(JSON.stringify(response));
  return response.answers.join(' ');
}

const OWN = network('own', { db: ['10.1.0.2'] });
const SHARED = network('shared', { db: ['10.2.0.2', 'fd02::2'], proxy: ['10.2.0.3'] });
const BRIDGE = network('bridged', { db: 'upstream' });

void t.test('the first network that has the name decides', async (test) => {
  test.equal(ask([OWN, SHARED], 'db'), '10.1.0.2');
  test.equal(ask([SHARED, OWN], 'Db'), '10.2.0.2');
  test.equal(ask([OWN, SHARED], 'proxy'), '10.2.0.3');
  test.equal(ask([OWN, SHARED], 'db', 'AAAA'), '', 'also if it has no address of the family');
  test.equal(ask([BRIDGE, SHARED], 'db'), 'unknown', 'Docker answers for an earlier bridge');
  test.equal(ask([SHARED, BRIDGE], 'db'), '10.2.0.2', 'but not for a later one');
});

void t.test('NAME.NETWORK resolves a name on that network', async (test) => {
  test.equal(ask([OWN, SHARED], 'db.shared'), '10.2.0.2');
  test.equal(ask([BRIDGE, SHARED], 'DB.Shared'), '10.2.0.2');
  test.equal(ask([SHARED, BRIDGE], 'db.bridged'), 'unknown');
  test.equal(ask([OWN, SHARED], 'proxy.own'), 'unknown');
  const [long, short] = [network('b.c', { a: ['10.0.0.3'] }), network('c', { 'a.b': ['10.0.0.2'] })];
  const whole = network('z', { 'a.b.c': ['10.0.0.1'] });
  test.equal(ask([whole, short, long], 'a.b.c'), '10.0.0.3', 'the longest network name decides');
  test.equal(ask([whole, short], 'a.b.c'), '10.0.0.2');
  test.equal(ask([short, network('b.c', {})], 'a.b.c'), 'unknown', 'also if that network lacks the name');
  test.equal(ask([whole, network('c', {})], 'a.b.c'), '', "Docker's resolver must not supply the alias");
  test.equal(ask([network('OWN', { db: ['10.0.0.4'] }), OWN], 'db.own'), '10.1.0.2', 'the exact case first');
});

void t.test('dotted aliases and public names that end in the name of a network resolve', async (test) => {
  const jitsi = network('meet.jitsi', { 'xmpp.meet.jitsi': ['10.0.0.2'], 'meet.jitsi': ['10.0.0.3'] });
  const networks = [network('meet', {}), network('dev', {}), { ...jitsi, yieldsTo: () => true }];
  test.equal(ask(networks, 'xmpp.meet.jitsi'), '10.0.0.2');
  test.equal(ask(networks, 'meet.jitsi'), '10.0.0.3');
  test.equal(ask(networks, 'go.dev'), 'unknown');
  test.equal(ask([OWN, network('z', { 'a.own.test': ['10.0.0.4'] })], 'a.own.test'), '10.0.0.4');
});

void t.test('a worker takes no name from a network that it was not given', async (test) => {
  const aliases = ['db', 'db.own', 'gone.own', 'db.own.example.com', 'api.example.com'];
  const names = Object.fromEntries(aliases.map((alias) => [alias, ['10.9.0.2']]));
  const web = { ...network('web', names), yieldsTo: () => true };
  for (const name of ['db', 'db.own', 'DB.Own']) test.equal(ask([web, OWN], name), '10.1.0.2', name);
  for (const name of ['gone.own', 'db.own.example.com', 'db.own.web'])
    test.equal(ask([web, OWN], name), 'unknown', name);
  for (const name of ['db.web', 'api.example.com']) test.equal(ask([web, OWN], name), '10.9.0.2', name);
  test.equal(ask([web, BRIDGE], 'db'), 'unknown', 'Docker answers for the bridge');
  test.equal(ask([{ ...web, links: new Map([['db', 'db']]) }, OWN], 'db'), '10.1.0.2', 'nor through a link');
  test.equal(ask([web, { ...OWN, yieldsTo: () => true }], 'db'), '10.9.0.2', 'between workers, the first');
});

void t.test('aliases from --link take precedence over container names', async (test) => {
  const linked = network('linked', { pg: ['10.3.0.2'], cache: ['10.3.0.3'] }, { db: 'PG', cache: 'gone' });
  test.equal(ask([OWN, linked], 'db'), '10.3.0.2', 'even those of a later network');
  test.equal(ask([BRIDGE, linked], 'db.linked'), '10.3.0.2');
  test.equal(ask([OWN, linked], 'DB'), '10.1.0.2', 'Docker compares links with case');
  test.equal(ask([linked], 'cache'), 'unknown', 'a link without a target hides the name on its network');
  test.equal(ask([linked, network('z', { cache: ['10.4.0.2'] })], 'cache'), '10.4.0.2');
  test.equal(ask([OWN, network('bridged', { pg: 'upstream' }, { db: 'pg' })], 'db'), 'unknown');
});

void t.test('only A, AAAA, MX and PTR are answered', async (test) => {
  test.equal(ask([SHARED], 'db', 'AAAA'), 'fd02::2');
  test.equal(ask([SHARED], 'db', 'MX'), '');
  test.equal(ask([SHARED], 'nobody', 'MX'), 'unknown');
  for (const type of ['TXT', 'SOA', 'NS', 'CAA', 'SRV', 'ANY', 'PTR'] as const)
    test.equal(ask([SHARED], 'db', type), 'unknown', type);
});

void t.test('a PTR query for a container’s address returns NAME.NETWORK', async (test) => {
  const all = [BRIDGE, OWN, SHARED, network('x', { ['n'.repeat(64)]: ['10.5.0.2'] })];
  test.equal(ask(all, '2.0.1.10.in-addr.arpa', 'PTR'), 'db.own');
  test.equal(ask(all, '3.0.2.10.IN-ADDR.ARPA', 'PTR'), 'proxy.shared');
  test.equal(ask(all, `2.${'0.'.repeat(27)}2.0.D.f.ip6.arpa`, 'PTR'), 'db.shared');
  test.equal(ask(all, '2.0.1.10.in-addr.arpa', 'A'), 'unknown');
  test.equal(ask(all, '2.0.5.10.in-addr.arpa', 'PTR'), 'unknown', 'the name does not fit a label');
  for (const name of ['9.0.1.10.in-addr.arpa', '0.1.10.in-addr.arpa', '02.0.1.10.in-addr.arpa', '2.ip6.arpa'])
    test.equal(ask(all, name, 'PTR'), 'unknown', name);
});
