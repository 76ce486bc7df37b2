/** Which DNS queries of a container leave the host, by which way, and when their responses arrive. */
import assert from 'node:assert/strict';
import { setImmediate as turn } from 'node:timers/promises';
import * as fc from 'fast-check';
import t from 'tap';
import type { Forwarder, Upstream } from '../../../../agent/overlay/names/container-queries.ts';
import { PolicedUpstream } from '../../../../agent/overlay/names/policed-upstream.ts';
import type { PolicedEndpoint } from '../../../../agent/overlay/policy/interface.ts';
import { monotonicMs } from '../../../../agent/platform/base/clock.ts';
import { RCODE, TYPE, encodeName, readQuestion, writeResponse } from '../../../../proto/names/message.ts';
import type { Question } from '../../../../proto/names/message.ts';
import { compilePolicy } from '../../../../proto/policy/compile.ts';
import type { EndpointPolicy, PolicyMode } from '../../../../proto/policy/declared.ts';
import { mayResolve } from '../../../../proto/policy/dns-rules.ts';
import { query, readResponse } from '../../../proto/names/dns-messages.ts';
import type { TYPES } from '../../../proto/names/dns-messages.ts';
import { testSeed } from '../../../seed.ts';

const CONFINED = { allowOut: 'dns:api.example.com:443, dns:*.example.org:443' };

function endpointWith(policy: Partial<EndpointPolicy>, mode: PolicyMode = 'labels'): PolicedEndpoint {
  const network = { id: 'n', name: 'blue', vni: 1, mode, subnets: [], gateways: [] };
  return compilePolicy({ names: {}, ...policy }, { network, reached: [network] }) as PolicedEndpoint;
}

function containerWith(...endpoints: PolicedEndpoint[]) {
  const seen = { ways: [] as string[], learnt: [] as string[], denied: [] as string[], charged: 0 };
  const state = { endpoints, hasRoom: true, addresses: 1, applied: Promise.resolve() };
  /** The CNAME or SRV record of each name that has one. */
  const referrals = new Map<string, { type: number; data: Uint8Array }>();
  const server = (way: string): Upstream => {
    const answer = (bytes: Uint8Array): Uint8Array => {
      seen.ways.push(way);
      const question = readQuestion(bytes) as Question;
      const referral = referrals.get(question.name);
      if (referral !== undefined)
        return writeResponse(bytes, { ...question, type: referral.type }, 'tcp', {
          records: [referral.data],
        });
      return writeResponse(bytes, question, 'tcp', {
        records: Array.from({ length: state.addresses }, () => Uint8Array.of(192, 0, 2, 7)),
      });
    };
    return {
      accepts: () => true,
      forwardTcp: async (bytes) => answer(bytes),
      forwardUdp: (bytes, respond) => (respond(answer(bytes)), true),
    };
  };
  const learn = (_: unknown, name: string) => (state.hasRoom ? seen.learnt.push(name) && 1 : undefined);
  const upstream = new PolicedUpstream({
    policy: { lookups: { learn, of: () => [], namesOf: () => [] }, lookupsApplied: () => state.applied },
    endpoints: () => state.endpoints,
    match: (name) => ({ 'bridged.example.org': 'upstream' as const, db: ['10.88.0.2'] })[name],
    fromHost: server('host'),
    usual: server('docker'),
    onDenied: (_, name) => seen.denied.push(name),
  });
  const waiting: (() => void)[] = [];
  const gate = {
    admit: (handle: () => void) => waiting.length < 2 && waiting.push(handle) > 0,
    charge: (queries: number) => void (seen.charged += queries),
  };
  /** Resolves to the way that the query has taken, or else to the code of its response. */
  const ask = async (name: string, type: keyof typeof TYPES = 'A', sinceMs = monotonicMs()) => {
    const bytes = query(name, type);
    const route = upstream.route(bytes, sinceMs);
    if (route instanceof Promise) return 'waits';
    if (route instanceof Uint8Array) return readResponse(route).rcode;
    const response = await new Promise<Uint8Array>((resolve) => void route.forwardUdp(bytes, resolve, gate));
    return readResponse(response).rcode || seen.ways.at(-1);
  };
  return { upstream, seen, state, ask, gate, waiting, referrals };
}

void t.test("only the host's queries supply addresses for a rule", async (test) => {
  const { ask, seen } = containerWith(endpointWith({ allowOut: `${CONFINED.allowOut}, internet:80` }));
  test.equal(await ask('API.example.com'), 'host');
  test.equal(await ask('other.example.com'), 'docker', 'the rule for the internet turns the filter off');
  test.equal(await ask('bridged.example.org'), 'docker', 'a name on a bridge wins, and is not recorded');
  test.strictSame(seen.learnt, ['api.example.com', 'other.example.com']);
  test.equal(seen.charged, 2, 'each new lookup counts against the rate limit');
});

void t.test('a confined container resolves no other name', async (test) => {
  const { ask, seen, upstream } = containerWith(endpointWith(CONFINED));
  const names = ['evil.test', 'evil.test.corp.example', '7.2.0.192.in-addr.arpa', 'word', 'a b.example.org'];
  for (const name of names) test.equal(await ask(name), RCODE.nameError, name);
  test.strictSame(seen.denied, ['evil.test'], 'only a name that a rule could allow is reported, and once');
  test.equal(await ask('db', 'TXT'), RCODE.noError);
  const [update, twoQuestions] = [query('api.example.com', 'SOA'), query('api.example.com', 'A')];
  update.writeUInt16BE(0x2800, 2);
  twoQuestions.writeUInt16BE(2, 4);
  for (const bytes of [update, twoQuestions]) test.type(upstream.route(bytes, 0), Uint8Array);
  test.strictSame(seen.ways, []);
});

void t.test('the rules of all networks decide, and only enforced rules filter', async (test) => {
  const cases: [string, PolicedEndpoint[], string | number][] = [
    ['no mode', [], 'docker'],
    ['audit', [endpointWith(CONFINED, 'audit')], 'docker'],
    ['an empty list', [endpointWith({ allowOut: '' })], RCODE.nameError],
    ['an empty list under audit', [endpointWith({ allowOut: '' }, 'audit')], 'docker'],
    ['only containers', [endpointWith({ allowOut: 'db:5432, *' })], RCODE.nameError],
    ['a prefix', [endpointWith({ allowOut: 'db:5432, 192.0.2.0/24' })], 'docker'],
    [
      'the host on another network',
      [endpointWith({ allowOut: '' }), endpointWith({ allowOut: 'host' })],
      'docker',
    ],
    [
      'an isolated pod',
      [endpointWith({ compiled: { ingress: [], egress: [], descriptions: [] } })],
      'docker',
    ],
    ['a rule on another network', [endpointWith(CONFINED), endpointWith({ allowOut: 'dns:b.test' })], 'host'],
    ['outside on another network', [endpointWith(CONFINED), endpointWith({ allowOut: 'outside' })], 'docker'],
    ['open egress on another network', [endpointWith(CONFINED), endpointWith({})], RCODE.nameError],
    ['a misspelt rule', [endpointWith({ allowOut: 'dns:b.test:https' })], RCODE.serverFailure],
    ['pending under audit', [endpointWith({ pending: 'late' }, 'audit')], 'docker'],
  ];
  for (const [title, endpoints, expected] of cases)
    test.equal(await containerWith(...endpoints).ask('b.test'), expected, title);
});

void t.test('removing a rule lets no new query out, unless a rule for addresses remains', async (test) => {
  const [containers, addresses] = [
    ['db:5432', '*', '*:53/udp', 'db@far'],
    ['host:80', '192.0.2.0/24', '[2001:db8::1]:53/udp'],
  ];
  const others = ['dns:a.example.org:443', 'dns:*.example.org', 'dns:b.test:80', 'internet:443', 'outside'];
  const names = ['a.example.org', 'b.example.org', 'example.org', 'b.test', 'evil.test', 'word'];
  const network = fc.record({
    mode: fc.constantFrom<PolicyMode>('audit', 'labels', 'deny'),
    list: fc.option(fc.subarray([...containers, ...addresses, ...others], { maxLength: 3 }), {
      nil: undefined,
    }),
  });
  type Network = { mode: PolicyMode; list: string[] | undefined };
  const endpointOn = ({ mode, list }: Network) => endpointWith({ allowOut: list?.join() }, mode);
  const leaving = (networks: readonly Network[]): string[] => {
    const { upstream } = containerWith(...networks.map(endpointOn));
    return names.filter((name) => !(upstream.route(query(name, 'TXT'), 0) instanceof Uint8Array));
  };
  const property = fc.property(fc.array(network, { minLength: 1, maxLength: 3 }), (networks) => {
    const before = leaving(networks);
    for (const removed of networks.flatMap(({ list = [] }) => list)) {
      const fewer = networks.map(({ mode, list }) => ({
        mode,
        list: list?.filter((rule) => rule !== removed),
      }));
      const keepsDns = fewer.some(({ list }) => list?.some((rule) => addresses.includes(rule)));
      if (!(keepsDns && removed.startsWith('dns:')))
        assert.deepEqual(
          leaving(fewer).filter((name) => !before.includes(name)),
          [],
          removed,
        );
    }
    const enforced = networks.filter(({ mode, list }) => mode !== 'audit' && list !== undefined);
    if (
      enforced.length > 0 &&
      networks.every(({ list = [] }) => list.every((rule) => containers.includes(rule)))
    )
      assert.deepEqual(before, []);
    // The flow log judges by written rules, and must agree with the resolver.
    for (const each of enforced)
      assert.deepEqual(
        names.filter((name) => mayResolve(endpointOn(each).lists.out!, name)),
        leaving([each]),
      );
  });
  await test.resolves(fc.assert(property, { seed: testSeed(), numRuns: 500 }));
});

void t.test("a query for a CNAME's target counts for its alias, while that has a rule", async (test) => {
  const { ask, seen, state, referrals } = containerWith(endpointWith(CONFINED));
  referrals.set('api.example.com', { type: TYPE.cname, data: encodeName('a.cdn.test')! });
  referrals.set('a.cdn.test', { type: TYPE.cname, data: encodeName('b.cdn.test')! });
  for (const name of ['api.example.com', 'a.cdn.test', 'b.cdn.test'])
    test.equal(await ask(name), 'host', name);
  test.strictSame([seen.learnt, seen.denied], [['api.example.com'], []]);
  test.equal(await ask('b.cdn.test', 'A', monotonicMs() + 60_000), RCODE.nameError, 'a minute later');
  state.endpoints = [endpointWith({ allowOut: '' })];
  test.equal(await ask('b.cdn.test'), RCODE.nameError, 'without the rule');
});

void t.test(
  "an SRV record's target is logged under its name too, but gets nothing from its rule",
  async (test) => {
    const { ask, seen, state, referrals } = containerWith(endpointWith({}, 'audit'));
    const service = '_http._tcp.example.org';
    referrals.set(service, {
      type: TYPE.srv,
      data: Buffer.concat([Buffer.alloc(6), encodeName('cdn.test')!]),
    });
    await ask(service, 'SRV');
    await ask('cdn.test');
    test.strictSame(seen.learnt.splice(0), [service, 'cdn.test']);
    state.endpoints = [endpointWith(CONFINED)];
    test.equal(await ask('cdn.test'), RCODE.nameError);
    state.endpoints = [endpointWith({ allowOut: `${CONFINED.allowOut}, internet:80` })];
    await ask('cdn.test');
    test.strictSame(seen.learnt, ['cdn.test']);
  },
);

void t.test('the queries of a container with an invalid rule are reported', async (test) => {
  const { ask, seen } = containerWith(endpointWith({ allowOut: 'dns:.example.com:443' }));
  test.equal(await ask('api.example.com'), RCODE.serverFailure);
  test.strictSame(seen.denied, ['api.example.com']);
});

void t.test('the queries of a pending container wait for its rules, and then fail', async (test) => {
  const { ask, state } = containerWith(endpointWith({ pending: 'late' }));
  test.equal(await ask('api.example.com'), 'waits');
  test.equal(await ask('api.example.com', 'A', monotonicMs() - 4_000), RCODE.serverFailure);
  state.endpoints = [endpointWith(CONFINED)];
  test.equal(await ask('api.example.com'), 'host');
});

void t.test('a response waits until the data path has its addresses', async (test) => {
  const { ask, state, upstream, gate } = containerWith(endpointWith(CONFINED));
  let apply = (): void => undefined;
  state.applied = new Promise((resolve) => (apply = resolve));
  const bytes = query('a.example.org', 'A');
  const overTcp = (upstream.route(bytes, 0) as Forwarder).forwardTcp(
    bytes,
    new AbortController().signal,
    gate,
  );
  const responses = [ask('api.example.com'), overTcp];
  test.equal(await Promise.race([...responses, turn('none')]), 'none');
  apply();
  await Promise.all(responses);
  state.hasRoom = false;
  test.equal(await ask('api.example.com'), RCODE.serverFailure, 'the container could not reach the address');
});

void t.test("large responses wait for their container's rate limit", async (test) => {
  const { ask, state, seen, waiting } = containerWith(endpointWith(CONFINED));
  state.addresses = 4_000;
  const [first, , third] = [1, 2, 3].map(() => ask('api.example.com'));
  test.equal(await third, RCODE.serverFailure, 'the queue is full');
  test.strictSame(seen.learnt, []);
  waiting[0]!();
  test.equal(await first, 'host');
  test.strictSame([seen.learnt.length, seen.charged > 1_900], [1, true]);
});
