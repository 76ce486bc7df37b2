/** `overlayd policy apply` and `rm`: what they report, and which rules `suggest` omits afterwards. */
import tap from 'tap';
import { overrideFile } from '../../../../agent/inspect/flows/cli/override-file.ts';
import { parseRuleFile } from '../../../../agent/inspect/flows/cli/rule-file.ts';
import { mergeLines } from '../../../../agent/inspect/flows/merge.ts';
import { RuleCommands } from '../../../../agent/inspect/flows/rule-commands.ts';
import type { RuleCommandsOptions } from '../../../../agent/inspect/flows/rule-commands.ts';
import type { Line, RulesChange } from '../../../../agent/inspect/flows/schemas.ts';
import { suggest } from '../../../../agent/inspect/flows/suggest.ts';
import type { RuleChange } from '../../../../agent/overlay/policy/rule-store.ts';
import { StoredRules } from '../../../../proto/policy/stored-rules.ts';
import type { Test } from 'tap';
import { directoryOf, localHost } from '../../overlay/networks/local-host.ts';
import { recordingLog } from '../../recording-log.ts';
import { AUDITED, NOW, OPEN, container, line, ofClass, running } from './lines.ts';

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
) {
  const { definitions } = await localHost(t, directoryOf(t));
  definitions.create({ name: 'blue', labels: { 'overlayd.policy': 'audit' } });
  let set: RuleChange | undefined;
  const evidenceOf = async () => ({
    flows: await mergeLines(lines, new Set(['blue'])),
    containers,
    missing: [],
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
    },
    modeChanges: { checkStoredRules: () => undefined, confirmRules: async () => [] },
    evidenceOf,
    log: recordingLog().log,
  } as unknown as RuleCommandsOptions);
  const suggested = async (): Promise<string> => {
    const rules = await suggest({ ...(await evidenceOf()), ...set, network: 'blue', withEgress: false });
    return overrideFile({ ...rules, network: 'blue', mode: 'audit', lost: 0, missing: [] });
  };
  const rulesOfDb = async () =>
    parseRuleFile(await suggested(), 'f').entries.find(({ name }) => name === 'db')?.allow;
  return { commands, suggested, rulesOfDb };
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
  t.match(change.changes, [
    { name: 'api', list: 'allowOut', action: 'add' },
    { name: 'db', list: 'allow', action: 'change', added: ['clients:80'], removed: ['api:80'] },
    { name: 'worker', list: 'groups', action: 'add' },
  ]);
  t.strictSame(deniedBy(change), ['api-1 > db-1 in true', 'api-1 > outside out true']);
  t.strictSame(change.warnings, ['no running container has the policy name worker.']);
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
