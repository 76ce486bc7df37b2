/** Help and output in a terminal of 80 columns. */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import type { Command } from 'commander';
import tap from 'tap';
import { explainApi } from '../../../../agent/inspect/explain/api.ts';
import { route } from '../../../../agent/platform/api/route.ts';
import { startApi } from '../../../../agent/platform/api/server.ts';
import { commandsIn } from '../../../../agent/platform/base/printed-commands.ts';
import { wrapping } from '../../../../agent/platform/cli/context.ts';
import { wrapped } from '../../../../agent/platform/cli/wrap.ts';
import { buildProgram } from '../../../../agent/program.ts';
import { endOf, fakeFlows, flowOf, policyOf } from '../../inspect/page/fake-flows.ts';
import { fakeView, routesOf, scratchDirectory, silentLog } from '../api/fake-view.ts';
import { inProcess } from './overlayd.ts';

const WIDTH = 80;
const SENTENCE = 'overlayd cannot reach the other host, because the firewall of this host drops its packets';
const COMMAND = 'overlayd networks update blue --policy audit';
const DNS_NAME = 'downloads.eu-central.packages.example.com';

const directory = scratchDirectory();
const environment = { OVERLAYD_SOCKET: join(directory, 'overlayd.sock') };
// The parser reads the variables of the process.
Object.assign(process.env, environment);
const view = fakeView();
view.notReadyBy = 'no-pod-network';
view.findings = [{ check: 'peer', severity: 'error', what: SENTENCE, cure: `${SENTENCE}. Run: ${COMMAND}` }];
const last = new Date(Date.now() - 7_500_000).toISOString();
const flows = fakeFlows(
  [
    flowOf('storefront', 'catalogue', '8080', { last, why: SENTENCE }),
    flowOf('job', 'internet', '443', { verdict: 'denied', to: { ...endOf('internet'), dnsName: DNS_NAME } }),
  ],
  [policyOf('catalogue', ['storefront:8080', 'mobile-api:8080', 'search:8080', 'checkout:8080'])],
);
const explanation = route(explainApi.explain, () => ({
  from: 'web',
  to: 'db',
  arrives: false,
  legs: [
    { host: 'h1', outcome: 'dropped' as const, detail: SENTENCE, fix: `${SENTENCE}. Run "${COMMAND}".` },
  ],
}));
const routes = [explanation, ...routesOf(view, flows).filter(({ spec }) => spec !== explainApi.explain)];
const api = await startApi(routes, environment.OVERLAYD_SOCKET, silentLog);
tap.teardown(async () => {
  await api.close();
  rmSync(directory, { recursive: true });
});

async function shown(line: string, width?: number): Promise<string> {
  const { stdout, stderr } = await inProcess(line.split(' ').filter(Boolean), environment, width);
  return stdout + stderr;
}

const tooLong = (text: string): string[] => text.split('\n').filter(({ length }) => length > WIDTH);
const wordsOf = (text: string): string[] => text.split(/\s+/);

void tap.test('the help of every command fits, with its examples and without losing a word', async (t) => {
  const linesOf = (command: Command, path: string): string[] => [
    `${path} --help`,
    ...command.commands.flatMap((child) => linesOf(child, `${path} ${child.name()}`)),
  ];
  const silent = { out: () => undefined, err: () => undefined, environment, colour: false, exitCode: 0 };
  for (const line of ['', 'help --all', ...linesOf(await buildProgram(silent), '')]) {
    const narrow = await shown(line, WIDTH);
    t.strictSame(tooLong(narrow), [], line);
    t.strictSame(wordsOf(narrow), wordsOf(await shown(line)), line);
  }
});

void tap.test('messages fit, and keep their words and commands whole', async (t) => {
  for (const line of [
    'doctor --docker-socket none',
    'explain web db',
    'networks inspect blue elsewhere overlay',
    'identities show host-b host-c',
    'networks reclaim host-y',
    'networks update blue --opt mtu=1400',
    'revoke host-c',
    'leave host-b',
  ]) {
    const [whole, narrow] = [await shown(line), await shown(line, WIDTH)];
    const commands = commandsIn(whole).flatMap(({ command }) => (command === SENTENCE ? [] : [command]));
    for (const command of commands) t.ok(narrow.includes(command), command);
    const isCommand = (text: string): boolean => commands.some((each) => text.trim() === each);
    t.strictSame(
      tooLong(narrow).filter((text) => !isCommand(text)),
      [],
      line,
    );
    t.strictSame(wordsOf(narrow), wordsOf(whole), line);
  }
  t.match(await shown('doctor --docker-socket none', WIDTH), /^\[error\] peer: .*\n {8}\w/m);
});

void tap.test('summaries and tables fit', async (t) => {
  for (const line of ['status', 'services inspect web', 'policy ls', 'networks ranges', 'invite ls'])
    t.strictSame(tooLong(await shown(line, WIDTH)), [], line);
});

void tap.test('flows have short ages, and a denied name is never cut', async (t) => {
  const narrow = await shown('flows', WIDTH);
  t.match(narrow, /^2h +storefront-1/m);
  for (const width of [WIDTH, 40]) t.match(await shown('flows', width), DNS_NAME);
  t.match(await shown('flows'), /^2h 5m( \d+s)? ago .*drops its packets$/m, 'a pipe gets everything');
  t.match(await shown('flows', 140), /WHY/);
  flows.rows[1]!.to.dnsName = 'downloads.example.com';
  const usual = await shown('flows', WIDTH);
  t.strictSame(tooLong(usual), []);
  t.ok(usual.trim().split('\n').length <= 5, `a flow takes at most two lines:\n${usual}`);
});

void tap.test('data is the same in a terminal and in a pipe', async (t) => {
  for (const line of [
    'status -o json',
    'doctor -o json --docker-socket none',
    'doctor -o wide --docker-socket none',
    'ping host-b -c 1 -o json',
    'services -o wide',
    'identities -o lines',
    'policy show shop',
    'policy suggest shop',
    'docker-command dual',
    'cni-config overlay',
    'capture -c 1',
    'completion zsh',
    '__complete p',
  ]) {
    const run = async (width?: number): Promise<string> =>
      (await inProcess(line.split(' '), environment, width)).stdout;
    const [narrow, whole] = [await run(30), await run()];
    t.ok(whole !== '', line);
    t.equal(narrow, whole, line);
  }
});

void tap.test('each stream is wrapped only if it is a terminal itself', async (t) => {
  const texts: string[] = [];
  const write = (text: string): void => void texts.push(text);
  const context = wrapping({ out: write, err: write, environment, colour: false, errWidth: 4, exitCode: 0 });
  context.out('one two');
  context.err('one two');
  t.strictSame(texts, ['one two', 'one\ntwo']);
});

void tap.test('a token, a URL and a command that exceed the terminal stay on one line', async (t) => {
  const [token, url] = [`ovd1.${'A'.repeat(90)}`, `https://example.com/${'a-b/'.repeat(20)}`];
  t.equal(wrapped(`  overlayd join ${token}\n`, WIDTH), `  overlayd join ${token}\n`);
  t.equal(wrapped(`See ${url} for more.`, WIDTH), `See\n${url}\nfor more.`);
  t.equal(wrapped(`  Run "${COMMAND}" now.`, 30), `  Run\n  "${COMMAND}"\n  now.`);
  t.equal(wrapped('\u001B[31mred\u001B[39m and long', 7), '\u001B[31mred\u001B[39m and\nlong');
});
