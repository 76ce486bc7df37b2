/** Help, completion and version: no daemon needed. */
import tap from 'tap';
import type { CliContext } from '../../../../agent/platform/cli/context.ts';
import { buildProgram } from '../../../../agent/program.ts';
import { PROCESS_TEST_TIMEOUT_MS, inProcess, overlayd } from './overlayd.ts';

tap.setTimeout(PROCESS_TEST_TIMEOUT_MS);

const SILENT: CliContext = {
  out: () => undefined,
  err: () => undefined,
  environment: {},
  colour: false,
  exitCode: 0,
};

void tap.test('help of every verb, examples first', async (t) => {
  const verbs = (await buildProgram(SILENT)).commands.map((command) => command.name());
  const { stdout: help } = await inProcess(['help', '--all']);
  const groups = Array.from(help.matchAll(/^(\w.*):\n((?: {2}.*\n)+)/gm), ([, title, lines = '']) => [
    title,
    lines.match(/(?<=^ {2})[a-z-]+/gm)?.join(' '),
  ]);
  t.strictSame(groups.slice(2), [
    ['Everyday', 'status networks containers services deploy compose peers doctor'],
    ['Add and remove hosts', 'init invite join leave claim-state'],
    ["Keep the cluster's set-up in a file", 'apply export'],
    ['Control who may talk to whom', 'flows policy'],
    ['Find a fault', 'explain ping capture fdb'],
    ['Connect containers', 'attach detach cni-config plugins docker-command docker-cleanup'],
    ['Manage keys', 'identities revoke keyring'],
    ['Run the daemon', 'run config wait'],
    ['Other', 'demo version completion help'],
  ]);
  const below = [
    ['networks', 'ls'],
    ['networks', 'create'],
    ['networks', 'inspect'],
    ['networks', 'attach'],
    ['networks', 'detach'],
    ['networks', 'rm'],
    ['services', 'inspect'],
    ['services', 'drain'],
    ['policy', 'ls'],
    ['policy', 'suggest'],
    ['keyring', 'add'],
    ['keyring', 'use'],
  ];
  for (const argv of [[], ...verbs.map((verb) => [verb]), ...below]) {
    const { status, stdout, stderr } = await inProcess([...argv, '--help']);
    t.match({ status, stderr }, { status: 0, stderr: '' });
    t.match(stdout, /^Examples:\n/);
  }
});

void tap.test('the short help describes the everyday commands, and names the others', async (t) => {
  const { stdout } = await inProcess(['--help']);
  const [described = '', others = ''] = stdout.split('Other commands:');
  t.match(described, /^ {2}status .*^ {2}flows /ms);
  t.notMatch(described, /fdb|docker-command|docker-cleanup|plugins|revoke|keyring/);
  t.match(others, /"overlayd help --all"/);
  const completed = (await inProcess(['__complete', ''])).stdout;
  for (const command of (await buildProgram(SILENT)).commands) {
    const name = command.name();
    t.not(
      described.includes(`\n  ${name} `),
      others.split(/[\s,.]+/).includes(name),
      `${name} is listed once`,
    );
    t.match(completed, new RegExp(`^${name}\t`, 'm'));
  }
  t.match(await inProcess(['keyrin']), { status: 2, stderr: /did you mean "keyring"/ });
});

void tap.test('"hosts" and "node ls" lead to the list of hosts', async (t) => {
  for (const words of [['hosts'], ['node', 'ls']])
    t.match(await inProcess(words), { status: 2, stderr: /\n {2}"overlayd peers" lists the hosts\. Usage/ });
});

void tap.test('a verb that is called is built alone, and under its name', async (t) => {
  const { commands } = await buildProgram(SILENT);
  for (const name of commands.map((command) => command.name())) {
    const alone = await buildProgram(SILENT, name);
    t.strictSame(
      alone.commands.map((command) => command.name()),
      [name],
    );
  }
  t.equal((await buildProgram(SILENT, 'toString')).commands.length, commands.length);
});

void tap.test('no verb at all is a usage error, with help', async (t) => {
  t.match(await inProcess([]), { status: 2, stdout: '', stderr: /^Examples:/ });
  t.match(await inProcess(['help', 'peers']), { status: 0, stdout: /list all known hosts/ });
});

void tap.test('help, as people ask for it', async (t) => {
  const expected = await inProcess(['networks', 'create', '--help']);
  t.match(expected, { status: 0, stdout: /Usage: overlayd networks create/ });
  t.strictSame(await inProcess(['help', 'networks', 'create']), expected);
  t.strictSame(await inProcess(['networks', 'help']), await inProcess(['help', 'networks']));
  t.match(await inProcess(['status', 'help']), { status: 0, stdout: /Usage: overlayd status/ });
  t.match(await inProcess(['help']), { status: 0, stdout: /Usage: overlayd \[options\] \[command\]/ });
  const unknown = { status: 2, stderr: /unknown command 'creat' \(did you mean "create"\?\)/ };
  t.match(await inProcess(['help', 'networks', 'creat']), unknown);
});

void tap.test('version', async (t) => {
  t.match(await inProcess(['version']), { status: 0, stdout: /^overlayd \d+\.\d+\.\d+ \(node v/ });
  const long = /^overlayd .*\nkernel \d.*\nprotocols: state \d+-\d+, tunnel \d+-\d+\n$/;
  t.match(await inProcess(['version', '--long']), { status: 0, stdout: long });
  t.match(await overlayd(['--version']), { status: 0, stdout: /^overlayd \d+\.\d+\.\d+\n$/, stderr: '' });
});
