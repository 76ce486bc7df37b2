/** `overlayd policy apply` and `rm`: what they report, and which rules `suggest` omits afterwards. */
import tap from 'tap';
import { overrideFile, storedFile } from '../../../../agent/commands/rules/cli/override-file.ts';
import { parseRuleFile } from '../../../../agent/commands/rules/cli/rule-file.ts';
import { mergeLines } from '../../../../agent/inspect/flows/merge.ts';
import { RuleCommands } from '../../../../agent/commands/rules/rule-commands.ts';
import type { RuleCommandsOptions } from '../../../../agent/commands/rules/rule-commands.ts';
import type { Line } from '../../../../agent/inspect/flows/schemas.ts';
import type { RulesChange, RulesRequest } from '../../../../agent/commands/rules/schemas.ts';
import { suggest } from '../../../../agent/commands/rules/suggest/suggest.ts';
import type { RuleChange } from '../../../../agent/overlay/policy/rule-store.ts';
import { StoredRules } from '../../../../proto/policy/stored-rules.ts';
import type { Test } from 'tap';
import { expectMatch } from '../../../match.ts';
import { directoryOf, localHost } from '../../overlay/networks/local-host.ts';
import { recordingLog } from '../../recording-log.ts';
import {
  AUDITED,
  NOW,
  OPEN,
  byRule,
  container,
  deniedQuery,
  line,
  named,
  ofClass,
  running,
} from '../../inspect/flows/lines.ts';

const [web, api, db, worker] = [
  container('web-1'),
  container('api-1'),
  container('db-1'),
  container('worker-1'),
];
const LATER = { firstMs: NOW + 60_000, lastMs: NOW + 60_000 };

async function setUp(
  t: Test,
  lines: Line[],
  containers = [web, api, db, worker].map((each) => running(each)),
  mode = 'audit',
) {
  const { definitions } = await localHost(t, directoryOf(t));
  definitions.creation.create({ name: 'blue', labels: { 'overlayd.policy': mode } });
  const missing: RulesChange['missing'] = [];
  let set: RuleChange | undefined;
  const evidenceOf = async () => ({
    flows: await mergeLines(lines, new Set(['blue'])),
    containers,
    missing,
  });
  const commands = new RuleCommands({
    definitions,
    rules: {
      get: () => set && { ...set, atMs: NOW, by: 'a', rules: new StoredRules(set.entries) },
      change: (change: RuleChange) => (set = change),
      refresh: () => undefined,
      checkRoom: () => undefined,
      gapOf: () => undefined,
      refuseMissing() {},
      refuseGap() {},
    },
    obstacles: { checkStoredRules() {}, checkEntryForAll() {} },
    reports: { confirmRules: async () => [] },
    evidenceOf,
    allContainers: async () => containers,
    log: recordingLog().log,
  } as unknown as RuleCommandsOptions);
  const suggested = async (): Promise<string> => {
    const rules = await suggest({ ...(await evidenceOf()), ...set, network: 'blue', withEgress: false });
    return overrideFile({ ...rules, network: 'blue', mode: 'audit', lost: 0, missing: [] });
  };
  const rulesOfDb = async () =>
    parseRuleFile(await suggested(), 'f').entries.find(({ name }) => name === 'db')?.allow;
  const apply = (text: string, more: Partial<RulesRequest> = {}) =>
    commands.apply('blue', { ...parseRuleFile(text, 'f'), ...more });
  /** Each entry as `NAME ALLOW`. */
  const stored = () =>
    commands.show('blue').entries.map(({ name, allow = [] }) => [name, ...allow].join(' '));
  const confine = async (...rules: string[]): Promise<readonly string[]> => {
    const list = commands.prepareList('blue', rules);
    list.store();
    return (await list.confirm()).warnings;
  };
  return { commands, confine, suggested, rulesOfDb, apply, stored, missing };
}

const deniedBy = ({ denied }: RulesChange): string[] =>
  denied.map(
    ({ flow, direction, isAllowedNow }) => `${flow.from.name} > ${flow.to.name} ${direction} ${isAllowedNow}`,
  );

void tap.test('a dry run lists the changes and the denied flows, and stores nothing', async (t) => {
  const lines = [
    ...[web, api, worker].map((from) => line('in', from, db, AUDITED)),
    line('in', ofClass('internet'), web, AUDITED),
    line('out', api, ofClass('outside', '192.168.1.5'), OPEN),
  ];
  const containers = [running(db, { allow: ['web:80'] }), running(web, { allow: ['outside'] }), running(api)];
  const { commands } = await setUp(t, lines, containers);
  await commands.apply('blue', { entries: [{ name: 'DB', allow: ['API:80/tcp', 'api:80'] }] });
  const before = commands.show('blue');
  t.strictSame(before.entries, [{ name: 'db', allow: ['api:80'] }]);

  const entries = [
    { name: 'db', allow: ['clients:80'] },
    { name: 'worker', groups: ['clients'] },
    { name: 'api', allowOut: ['db', '192.168.2.0/24'] },
  ];
  const change = await commands.apply('blue', { entries, dryRun: true });
  expectMatch(t, change.changes, [
    { name: 'api', list: 'allowOut', action: 'add' },
    { name: 'db', list: 'allow', action: 'change', added: ['clients:80'], removed: ['api:80'] },
    { name: 'worker', list: 'groups', action: 'add' },
  ]);
  t.strictSame(deniedBy(change), ['api-1 > db-1 in true', 'api-1 > outside out true']);
  t.strictSame(change.warnings, [
    'no running container has the policy name worker.',
    'no running container matches the peer clients.',
  ]);
  t.strictSame(deniedBy(await commands.remove('blue', true)), [
    'api-1 > db-1 in true',
    'worker-1 > db-1 in false',
  ]);
  t.strictSame(commands.show('blue'), before);
});

void tap.test('a rule that the user has left out of a suggestion does not come back', async (t) => {
  const lines = [api, worker].map((from) => line('in', from, db, AUDITED));
  const { commands, suggested, rulesOfDb } = await setUp(t, lines);
  const edited = (await suggested()).replace(', worker:80', '');
  lines.push(line('in', web, db, AUDITED, LATER));
  await commands.apply('blue', parseRuleFile(edited, 'f'));
  lines.push(
    line('in', container('worker-2'), db, AUDITED, LATER),
    line('in', worker, db, AUDITED, { port: 22 }),
  );
  t.strictSame(
    await rulesOfDb(),
    ['api:80', 'web:80', 'worker:22'],
    'flows that the user has not seen get rules',
  );
  t.match(await suggested(), /left them out.*\n# {3}db: overlayd.allow worker:80\n/);

  await commands.apply('blue', parseRuleFile(await suggested(), 'f'));
  t.notOk((await rulesOfDb())?.includes('worker:80'), 'nor the next time');
  await commands.remove('blue', false);
  t.ok((await rulesOfDb())?.includes('worker:80'), '"policy rm" forgets the choice');
});

void tap.test('a removed rule stays removed, but does not suppress narrower ones', async (t) => {
  const lines: Line[] = [];
  const { commands, rulesOfDb } = await setUp(t, lines);
  const store = (...allow: string[]) =>
    commands.apply('blue', { entries: [{ name: 'db', allow }], reviewed: 'none' });
  await store('*:80', 'worker:79-81');
  await store();
  lines.push(...[api, worker].map((from) => line('in', from, db, AUDITED)));
  t.strictSame(await rulesOfDb(), ['api:80']);
  await store('worker:79-81');
  t.strictSame(commands.show('blue').declined, [{ name: 'db', allow: ['*:80'] }]);
});

void tap.test(
  'a file without a period declines the logged flows of the containers that it names',
  async (t) => {
    const lines = [line('in', worker, db, AUDITED), line('in', web, api, AUDITED)];
    const { commands } = await setUp(t, lines);
    await commands.apply('blue', { entries: [{ name: 'db', allow: [] }] });
    t.strictSame(commands.show('blue').declined, [{ name: 'db', allow: ['worker:80'] }]);
  },
);

void tap.test('invalid and oversized entries change nothing', async (t) => {
  const { commands } = await setUp(t, []);
  const ports = (from: number) => Array.from({ length: 200 }, (_, i) => `web:${from + i}`);
  const refused: [entries: { name: string; allow: string[] }[], message: RegExp][] = [
    [[{ name: 'a b', allow: [] }], /is not a policy name/],
    [[{ name: 'db', allow: ['web:0'] }], /overlayd.allow of "db": rule 1/],
    [[1, 1_000].map((from) => ({ name: 'db', allow: ports(from) })), /at most 256 rules/],
    [
      Array.from({ length: 50 }, (_, i) => ({ name: `s${i}`, allow: ports(1) })),
      /the limit for a network is 65536/,
    ],
  ];
  for (const [entries, message] of refused)
    await t.rejects(commands.apply('blue', { entries }), { code: 'OVL_RULES_INVALID', message });
  await t.rejects(commands.apply('green', { entries: [] }), { code: 'OVL_NETWORK_NOT_FOUND' });
  t.strictSame(commands.show('blue').entries, []);
});

const ofProject = (project: string, service: string) =>
  container(`${project}-${service}-1`, { project, service, policyName: service, workload: service });
const [shopRedis, shopWorker, blogStore, blogWorker] = [
  ofProject('shop', 'redis'),
  ofProject('shop', 'worker'),
  ofProject('blog', 'store'),
  ofProject('blog', 'worker'),
];
const projects = () =>
  [shopRedis, shopWorker, blogStore, blogWorker].map((each) => ({
    ...running(each),
    ownNames: [each.service, each.name, `${each.project}/${each.service}`, `${each.project}/*`],
  }));
const SHOP = 'name: shop\nservices:\n  redis: { labels: [overlayd.allow=worker:80] }\n  worker: { image: a }';
const BLOG = 'name: blog\nservices:\n  blog/store: { labels: [overlayd.allow=blog/worker:80] }';
const openedBy = ({ opened }: RulesChange): string[] =>
  opened.map(
    (each) => `${each.container} ${each.direction} ${each.isUnrestricted ? 'all' : each.rules.join()}`,
  );

void tap.test("a project's file keeps the entries of other projects, unless all are replaced", async (t) => {
  const { apply, stored, commands, missing } = await setUp(t, [], projects(), 'labels');
  expectMatch(t, (await apply(SHOP)).warnings, [/several Compose projects have the service worker/]);
  const { entries } = commands.show('blue');
  const more = ['wiki/db', 'blog/old', 'stopped', 'cache'].map((name) => ({ name, allow: [] }));
  await commands.apply('blue', { entries: [...entries, ...more] });

  const file = `${BLOG}\n  cache: { image: a }`;
  missing.push({ reason: 'host-down', message: '' });
  t.match(await apply(file, { dryRun: true }), { changes: { length: 2 } }, 'a silent host may run "cache"');
  missing.pop();
  const change = await apply(file);
  t.strictSame(stored(), ['blog/store blog/worker:80', 'redis worker:80', 'stopped', 'wiki/db']);
  expectMatch(t, change.warnings, [/the entries redis, stopped, wiki\/db are kept/]);
  t.strictSame(openedBy(change), []);

  for (const dryRun of [true, false]) {
    const all = await apply(BLOG, { fileProject: undefined, dryRun });
    t.strictSame(openedBy(all), ['shop-redis-1 in all']);
    t.strictSame(all.warnings, ['the change lifts all limits on the incoming connections of shop-redis-1.']);
  }
  t.strictSame(stored(), ['blog/store blog/worker:80']);
});

void tap.test(
  'a change with a project touches only its entries, and means only its containers',
  async (t) => {
    const lines = [
      line('in', blogWorker, blogStore, AUDITED, { port: 81 }),
      line('in', shopWorker, shopRedis, AUDITED, { port: 82 }),
    ];
    const { apply, stored, commands, suggested } = await setUp(t, lines, projects());
    await commands.apply('blue', { entries: [{ name: 'worker', allow: [] }], reviewed: 'none' });
    await Promise.all([
      apply(BLOG, { project: 'blog', reviewed: 'none' }),
      apply(SHOP, { project: 'Shop', reviewed: 'none' }),
    ]);
    const both = ['blog/store blog/worker:80', 'shop/redis shop/worker:80', 'worker'];
    t.strictSame(stored(), both, 'two commands at once both count');

    const refused: [text: string, project: string, message: RegExp][] = [
      [BLOG.replace(':80', ':1'), 'shop', /the file changes blog\/store/],
      [
        `${SHOP}\n  a: { labels: [overlayd.groups=b] }\n  b: { labels: [overlayd.allow=] }`,
        'shop',
        /names a group/,
      ],
      [SHOP, 'a/b', /not the name of a Compose project/],
    ];
    for (const [text, project, message] of refused) await t.rejects(apply(text, { project }), { message });
    t.strictSame(stored(), both);

    const { warnings } = await apply(await suggested(), { project: 'shop' });
    expectMatch(t, warnings, [
      /blog\/store, blog\/worker are not applied/,
      /the entries worker have no project/,
    ]);
    t.strictSame(stored(), [both[0], 'shop/redis shop/worker:80 shop/worker:82', 'shop/worker', 'worker']);
    t.match(await suggested(), 'blog/worker:80-81', 'the flow of the other project is not declined');
    await commands.remove('blue', false, 'shop');
    t.strictSame(stored(), [both[0], 'worker']);
  },
);

void tap.test('a stale file causes a warning, or is refused on request', async (t) => {
  const { apply, stored, commands } = await setUp(t, []);
  await commands.apply('blue', { entries: [{ name: 'db', allow: ['api:80', 'outside:80'] }] });
  const copy = storedFile(commands.show('blue'));
  await apply(copy);
  t.strictSame((await apply(copy.replace(', outside:80', ''), { ifUnchanged: true })).warnings, []);
  const second = copy.replace('api:80', 'web:80');
  for (const text of [second, second.replaceAll(/#.*/g, '')])
    await t.rejects(apply(text, { ifUnchanged: true }), { code: 'OVL_RULES_CHANGED', exitCode: 1 });
  t.strictSame(stored(), ['db api:80']);
  expectMatch(t, (await apply(second)).warnings, [/have changed since the file was written, last on a/]);
});

void tap.test('a change names the containers that it opens, and no others', async (t) => {
  const { commands } = await setUp(t, [], undefined, 'deny');
  const worker1 = { name: 'worker', allowOut: ['db'] };
  const before = [
    { name: 'db', allow: ['clients:80-90', 'outside:1'] },
    { name: 'api', groups: ['clients'] },
  ];
  await commands.apply('blue', { entries: [...before, worker1] });
  const opened = async (...entries: RulesRequest['entries']) =>
    openedBy(await commands.apply('blue', { entries, dryRun: true }));
  t.strictSame(await opened(worker1, { name: 'db', allow: ['api:85', 'host:1'] }), [], 'narrower rules');
  t.strictSame(await opened(worker1, { name: 'db', allow: ['api:80-91', 'api:80/udp', 'api', 'later:80'] }), [
    'db-1 in api:80-91,api:80/udp,api,later:80',
  ]);
  t.strictSame(await opened(...before, worker1, { name: 'web', groups: ['clients'] }), [
    'db-1 in clients:80-90',
  ]);
  t.strictSame(await opened(), ['worker-1 out all'], 'under deny, a container without a list is closed');
});

void tap.test('the result says whether the stored rules have changed', async (t) => {
  const { commands } = await setUp(t, []);
  const entries = [
    { name: 'web', allow: ['outside'] },
    { name: 'db', allow: ['web:80', 'api:5432'] },
  ];
  t.equal((await commands.apply('blue', { entries, dryRun: true })).changed, true);
  t.equal((await commands.apply('blue', { entries })).changed, true);
  t.equal((await commands.apply('blue', { entries })).changed, false);
  const shown = parseRuleFile(storedFile(commands.show('blue')), 'stdin');
  t.equal((await commands.apply('blue', shown)).changed, false, 'the output of show changes nothing');
  t.equal((await commands.apply('blue', { entries: entries.slice(1) })).changed, true);
  t.equal((await commands.remove('blue', false)).changed, true);
  t.equal((await commands.remove('blue', false)).changed, false);
});

void tap.test('a peer that matches no container is reported with the nearest name', async (t) => {
  const { commands } = await setUp(t, []);
  const { warnings } = await commands.apply('blue', {
    entries: [{ name: 'db', allow: ['apu:5432', 'web', 'host'] }],
  });
  t.strictSame(warnings, ['no running container matches the peer apu (did you mean "api"?).']);
});

void tap.test('a suggestion has the rules of labels, and applying it stores none of them', async (t) => {
  const lines = [
    line('in', ofClass('outside'), db, byRule('outside:80')),
    line('in', api, db, AUDITED),
    line('in', web, db, AUDITED, { port: 81 }),
  ];
  const containers = [
    running(db, { allow: ['outside:80', 'web:80'], allowOut: ['api'] }),
    running(api),
    running(web),
  ];
  const { apply, commands, suggested, rulesOfDb } = await setUp(t, lines, containers);
  t.strictSame(
    await rulesOfDb(),
    ['api:80', 'outside:80', 'web:80', 'web:81'],
    'it still works as an override',
  );
  const ofDb = () => commands.show('blue').entries.find(({ name }) => name === 'db');
  await apply(await suggested());
  t.strictSame(ofDb(), { name: 'db', allow: ['api:80', 'web:81'] });

  containers[0] = running(db);
  await apply(await suggested());
  t.strictSame(
    ofDb(),
    { name: 'db', allow: ['api:80', 'web:81'] },
    'the old flow does not bring the label back',
  );
  containers[0] = running(db, { allow: ['api:80'] });
  t.match(await suggested(), 'db has api:80 both as its own and as a stored rule');
});

void tap.test('a change of dns: rules reports what it denies and opens', async (t) => {
  const lines = [
    line('out', api, named('a.cdn.test'), OPEN),
    line('out', api, { ...ofClass('outside', '10.1.0.5'), dnsName: 'lan.cdn.test' }, OPEN),
    line('out', api, ofClass('outside', '192.168.1.1'), OPEN, { protocol: 'udp', port: 53 }),
    deniedQuery(api, 'no.test'),
  ];
  const { commands } = await setUp(t, lines, [running(api)]);
  const change = (rules: string, dryRun = true): Promise<RulesChange> =>
    commands.apply('blue', { entries: [{ name: 'api', allowOut: rules.split(' ') }], dryRun });
  const denied = async (rules: string): Promise<string> =>
    (await change(rules)).denied
      .map(({ flow }) => flow.to.dnsName ?? `${flow.port}`)
      .sort()
      .join(' ');
  t.equal(await denied('dns:*.cdn.test:80'), 'lan.cdn.test no.test', 'a wildcard allows only the internet');
  t.equal(await denied('dns:a.cdn.test:80 dns:lan.cdn.test dns:no.test:443'), '');
  t.equal(await denied('dns:a.cdn.test:80 0.0.0.0/0'), 'lan.cdn.test no.test', 'a prefix resolves no name');
  t.equal(await denied('dns:a.cdn.test:81 outside:22'), '53 a.cdn.test lan.cdn.test');

  await change('dns:*.cdn.test:80 internet:81 outside:82', false);
  const narrower = 'dns:*.a.cdn.test:80 dns:*.b.test:81 dns:c.test:82';
  const wider = ['dns:a.cdn.test:80', 'dns:*.cdn.test:443', 'dns:*.b.test:80', 'dns:b.test:81'];
  t.strictSame(
    (await change([narrower, ...wider].join(' '))).opened.map(({ rules }) => rules),
    [wider],
  );
  t.strictSame((await change('db:80 api.example.com:443')).warnings, [
    'no running container matches the peer db, api.example.com. If you mean a DNS name, write it as in "dns:api.example.com:443".',
  ]);
  t.match(await change('*.example.com:443').catch((error: unknown) => error), {
    hint: /write "dns:\*\.example\.com:443" in allow-out/,
  });
});

void tap.test('a suggestion adds to the entry * for the containers that have no other list', async (t) => {
  const job = container('eager_hopper', { runtime: 'docker' });
  const lines = [
    line('out', job, named('git.test'), AUDITED),
    line('out', job, named('mirror.test'), AUDITED),
    line('out', job, db, AUDITED),
    line('out', api, named('pay.test'), AUDITED),
  ];
  const containers = [running(db), running(api, { allowOut: ['host:80'] })];
  const { commands, confine, suggested, apply } = await setUp(t, lines, containers);
  expectMatch(t, await confine('dns:git.test:80'), [/adds to the other outbound rules of api-1\./]);
  const file = await suggested();
  t.match(file, 'The entry "*" gets dns:mirror.test:80, and applies to all containers');
  await apply(file);
  t.strictSame(commands.show('blue').entries, [
    { name: '*', allowOut: ['*', 'dns:git.test:80', 'dns:mirror.test:80'] },
    { name: 'api', allow: [], allowOut: ['dns:pay.test:80'] },
    { name: 'db', allow: ['eager_hopper:80'] },
  ]);
  t.equal((await apply(storedFile(commands.show('blue')))).changed, false, 'the output of show applies');
  await confine('dns:git.test:80');
  await apply(await suggested());
  t.strictSame(commands.listOf('blue'), ['*', 'dns:git.test:80'], 'a removed rule does not return');
});

void tap.test('a Compose file keeps the entry *, and a removal of its list warns', async (t) => {
  const { commands, confine, apply } = await setUp(t, [], [running({ ...db, project: 'shop' })]);
  await confine('host:80');
  const file = 'services: { db: { labels: { overlayd.allow: db } } }';
  for (const more of [{}, { fileProject: 'shop' }])
    expectMatch(t, (await apply(file, more)).warnings, [/the entry "\*" is kept/]);
  t.notMatch((await apply(file, { project: 'shop' })).warnings.join(), '*');
  t.strictSame(commands.listOf('blue'), ['*', 'host:80']);
  t.match((await commands.remove('blue', false)).warnings.join(), 'removes the outbound list');
});
