/** How the commands of a project find its files and its cluster, and log in to its hosts. */
import { appendFileSync, readFileSync, writeFileSync } from 'node:fs';
import tap from 'tap';
import type { Test } from 'tap';
import { until } from '../../agent/clients/demo/process.ts';
import { DEFAULT_SOCKET } from '../../agent/platform/config/defaults.ts';
import { COMPOSE_2, printed } from '../netns/support/commands/compose-shell.ts';
import { DeployBed, LOGIN_BIN, SSH_DIRECTORY, deployTest } from './deploy-bed.ts';
import type { DeployShell } from './deploy-bed.ts';
import { IMAGE } from './engine.ts';

tap.setTimeout(900_000);

const WAIT_MS = 60_000;
const PS = 'overlayd compose ps --no-header';
const BOTH = /^web +a +shop-web-1 .*\nweb +b +shop-web-1 .*\n$/;
const SERVICES = `services:
  web: { image: '${IMAGE}', x-hosts: [a, b], network_mode: none, command: [sleep, '3600'], stop_signal: SIGKILL }
`;

function withTop(shell: DeployShell, top: string, line = PS): ReturnType<DeployShell['run']> {
  shell.save('compose.yaml', `${top}\n${SERVICES}`);
  return shell.run(line);
}

/** Replaces a file of a machine for the rest of the test. */
function replace(t: Test, path: string, change: (text: string) => string): void {
  const text = readFileSync(path, 'utf8');
  writeFileSync(path, change(text));
  t.teardown(() => writeFileSync(path, text));
}

async function testFiles(t: Test, bed: DeployBed, shell: DeployShell): Promise<void> {
  const refused: [top: string, message: RegExp][] = [
    ['x-ssh: [b]', /x-ssh in compose.yaml is not a mapping/],
    ['x-ssh: { b: -oProxyCommand=true }', /invalid destination "-oProxyCommand=true"/],
    ['x-ssh: { b: "b:22" }', /invalid destination.*\n.*ssh:\/\//],
    ['x-ssh: { b: "${UNSET}" }', /gives host b no destination/],
    ['x-SSH: { b: b }', /"x-SSH" instead of x-ssh/],
    ['x-ssh: { bb: b }', /x-ssh names the host "bb", which is not in the cluster \(did you mean "b"/],
  ];
  for (const [top, message] of refused) t.match((await withTop(shell, top)).stderr, message);
  shell.save('compose.yaml', SERVICES.replace('x-hosts', 'x-ssh: b, x-hosts'));
  t.match((await shell.run(PS)).stderr, /service "web" has the key "x-ssh"/);

  // The user's own override corrects one destination, and no command here needs an env_file.
  shell.save('.env', `ADDRESS=${bed.engine('b').host.ipv4}\n`);
  const own = 'x-ssh: { b: "ssh://admin@${ADDRESS}:22" }\nservices: { web: { env_file: missing.env } }\n';
  shell.save('compose.override.yaml', own);
  t.match(await withTop(shell, 'x-ssh: { b: guest@b }'), { status: 0, stdout: BOTH });
  const listed = await shell.run(`COMPOSE_FILE=compose.yaml ${PS}`);
  t.match(listed.stderr, /on host b, user guest may not use overlayd's daemon/);
  await shell.must('rm compose.override.yaml');
}

async function testGenerated(t: Test, shell: DeployShell): Promise<void> {
  await withTop(shell, '', 'overlayd compose');
  t.match(await shell.run(PS), { status: 0, stdout: BOTH });
  await shell.must('overlayd compose -p other');
  t.match(await shell.run(PS), { status: 2, stderr: /written for the project "other".*\n.*-p/ });
  t.match(await shell.run('overlayd compose -p shop ps --no-header'), { status: 0, stdout: BOTH });
  appendFileSync(shell.path('compose.override.yaml'), 'x-edit: 1\n');
  await shell.must(printed((await shell.run(PS)).stderr, /was edited.*\n.*run "(.+?)"/));
  t.match(await shell.run(PS), { status: 0, stdout: BOTH });
}

async function testFailures(t: Test, bed: DeployBed, shell: DeployShell): Promise<void> {
  const failure = async (destination: string): Promise<string> => {
    const { status, stderr } = await withTop(shell, `x-ssh: { b: ${destination} }`);
    t.equal(status, 1);
    t.notMatch(stderr, shell.temporary);
    return stderr;
  };
  t.match(await failure('nowhere.invalid'), /host b \(nowhere.invalid\): .*Could not resolve.*x-ssh: \{ b: /);
  t.match(await failure('nobody@b'), /host b \(nobody@b\): .*Permission denied.*ssh-copy-id/);
  t.notMatch(await bed.sh('b', 'cat /run/sshd.log'), /Failed password/);
  t.match(await failure('root@a'), /"root@a" of host b leads to the host "a"/);

  const program = bed.engine('b').path(`${LOGIN_BIN}/overlayd`);
  replace(t, program, (text) =>
    text.replace('"$@"', '"$@"-unknown 2>&1 | /bin/sed s/-unknown// >&2; exit 2'),
  );
  t.match(await failure('b'), /overlayd on host b is too old/);
  await bed.sh('b', `mv ${LOGIN_BIN}/overlayd /run/moved`);
  t.match(await failure('b'), /cannot run overlayd on host b: .*not found.*Install overlayd/);
  await bed.sh('b', `mv /run/moved ${LOGIN_BIN}/overlayd`);

  const without = await shell.run(`mv ${shell.bin}/ssh ssh; ${PS}; mv ssh ${shell.bin}`);
  t.match(without.stderr, /cannot run ssh to reach host a: it is not installed/);
}

async function testSockets(t: Test, bed: DeployBed, shell: DeployShell): Promise<void> {
  const environment = bed.engine('b').path(`${SSH_DIRECTORY}/environment`);
  t.teardown(() => writeFileSync(environment, ''));
  writeFileSync(environment, 'DOCKER_HOST=unix:///run/none.sock\n');
  t.match((await withTop(shell, '')).stderr, /on host b, Docker does not answer on \/run\/none.sock/);
  writeFileSync(environment, 'OVERLAYD_SOCKET=/run/none.sock\n');
  t.match((await shell.run(PS)).stderr, /on host b, overlayd's daemon does not answer on \/run\/none.sock/);
}

async function testConfiguration(t: Test, bed: DeployBed, shell: DeployShell): Promise<void> {
  const settings = `Host second
    HostName b
    User admin
    RemoteCommand exit 1
    RequestTTY force
    LocalForward 127.0.0.1:2375 /run/docker.sock
    RemoteForward 2222 127.0.0.1:22
    ExitOnForwardFailure yes
`;
  replace(t, bed.engine('laptop').path(`${SSH_DIRECTORY}/config`), (text) => text + settings);
  const chatter = String.raw`printf 'Welcome!\nno line feed'; echo 'You have mail.' >&2`;
  replace(t, bed.engine('b').path(`${LOGIN_BIN}/overlayd`), (text) =>
    text.replace('exec', `${chatter}\nexec`),
  );
  t.match(await withTop(shell, 'x-ssh: { b: second }'), { status: 0, stdout: BOTH, stderr: /^$/ });
}

async function testPrompts(t: Test, bed: DeployBed, shell: DeployShell): Promise<void> {
  replace(t, bed.engine('laptop').path(`${SSH_DIRECTORY}/known_hosts`), () => '');
  const refused = await withTop(shell, '');
  t.match(refused, { status: 3, stderr: /Host key verification failed.*\n.*"ssh a" in a terminal/ });

  // The user answers each question a while after it has appeared.
  const user = `for n in 1 2; do
    until [ "$(grep -c 'continue connecting' screen)" -ge $n ]; do sleep 0.1; done
    sleep 1; grep -c 'continue connecting' screen >>counts; echo yes
  done; until grep -q finished screen; do sleep 0.1; done`;
  const line = `: >screen; (${user}) | /usr/bin/script -qfec '${PS}; echo finished $?' screen; cat counts`;
  const { stdout } = await shell.must(line);
  t.match(stdout, /web +a +shop-web-1 .*\r\nweb +b +shop-web-1 .*\r\nfinished 0\r\n1\n2\n$/);
}

async function testEnds(t: Test, bed: DeployBed, shell: DeployShell): Promise<void> {
  const links = (name: string): Promise<string> => bed.sh(name, 'pgrep -f "[_]_link" || :');
  const start = async (): Promise<ReturnType<DeployShell['spawn']>> => {
    const started = shell.spawn('overlayd compose exec --host b web sh -c "echo begun; sleep 3600"');
    await until('the command runs', WAIT_MS, () => started.process.log().includes('begun'));
    return started;
  };
  const isClean = async (): Promise<boolean> =>
    `${await links('laptop')}${await links('a')}${await links('b')}` === '' &&
    !(await shell.must('ps')).stdout.includes('exec.yaml');
  shell.save('compose.yaml', SERVICES);

  const interrupted = await start();
  await interrupted.kill('INT');
  await interrupted.process.exited;
  await until('no process is left', WAIT_MS, isClean);
  t.equal((await shell.must('ls $TMPDIR')).stdout, '');

  const cutLink = async (name: string): Promise<string> =>
    bed.sh(name, `kill -KILL ${(await links(name)).replaceAll('\n', ' ')} || :`);
  const { process: follower } = shell.spawn('overlayd compose logs -f');
  const say = async (name: string, word: string): Promise<void> => {
    await bed.engine(name).docker('exec', 'shop-web-1', 'sh', '-c', `echo ${word} >/proc/1/fd/1`);
    await until(`${word} is shown`, WAIT_MS, () => follower.log().includes(`${name} shop-web-1 | ${word}`));
  };
  await say('b', 'before');
  await cutLink('b');
  await say('a', 'after');
  await cutLink('a');
  t.equal((await follower.exited).status, 1);
  t.strictSame(follower.log().match(/(?<=logs are missing: lost the connection to host )\w/g), ['b', 'a']);

  const cut = await start();
  await cutLink('b');
  t.equal((await cut.process.exited).status, 3);
  t.match(cut.process.log(), /lost the connection to host b/);
  await until('no process is left', WAIT_MS, isClean);
}

/** The laptop gets a daemon of its own, which also calls itself "b". */
async function testOtherCluster(t: Test, bed: DeployBed, shell: DeployShell): Promise<void> {
  const laptop = bed.engine('laptop');
  const daemon = laptop.host.startDaemon({ join: [], open: false, args: ['--node-name', 'b'] });
  await until('the daemon answers', WAIT_MS, () => daemon.status().catch(() => undefined));
  await shell.must(`test -S ${DEFAULT_SOCKET}`);

  shell.save('compose.yaml', SERVICES.replace('[a, b]', '[a]'));
  t.match(await shell.run(PS), { status: 0, stdout: BOTH }, 'the files name only a');
  t.match(await withTop(shell, 'x-ssh: { b: b }'), { status: 0, stdout: BOTH }, 'b has a destination');
  t.match(await withTop(shell, ''), { status: 0, stdout: BOTH }, 'its own cluster lacks a');

  await bed.startSshd('laptop');
  const { status, stderr } = await withTop(shell, `x-ssh: { b: ${laptop.host.ipv4} }`);
  t.equal(status, 1);
  t.match(stderr, /of host b leads to a host "b" of another cluster/);
}

deployTest('the commands of a project reach its hosts through SSH', async (t) => {
  const bed = await DeployBed.start(t, { hosts: 2 });
  const shell = bed.shell();
  const onHost = bed.shell({ on: 'a', compose: COMPOSE_2 });
  t.match(await withTop(shell, 'x-ssh: { a: admin@a, b: admin@b }', 'overlayd deploy --yes'), { status: 0 });

  await t.test('the host on which the command runs needs no SSH', async (t) => {
    await bed.stopSshd('a');
    t.teardown(() => bed.startSshd('a'));
    t.match(await withTop(onHost, ''), { status: 0, stdout: BOTH });
    t.match((await withTop(onHost, 'x-ssh: { a: a }')).stderr, /cannot log in to host a: .*refused/);
    onHost.save('compose.yaml', SERVICES.replace('[a, b]', '[a, bb]'));
    t.match((await onHost.run(PS)).stderr, /this machine has no host "bb" \(did you mean "b"/);
    onHost.save('compose.yaml', SERVICES.replace('[a, b]', '[b]'));
    t.match(await onHost.run(PS), { status: 0, stdout: BOTH });
  });
  await t.test('x-ssh and the files, with Compose 2', (t) => testFiles(t, bed, onHost));
  await t.test('a generated override', (t) => testGenerated(t, onHost));
  await t.test('logins that fail', (t) => testFailures(t, bed, shell));
  await t.test("a host's sockets", (t) => testSockets(t, bed, shell));
  await t.test("the user's SSH configuration, and a talkative shell", (t) =>
    testConfiguration(t, bed, shell),
  );
  await t.test('prompts come one at a time', (t) => testPrompts(t, bed, shell));
  await t.test('a signal and a lost connection leave nothing behind', (t) => testEnds(t, bed, shell));
  await t.test('a daemon of another cluster', (t) => testOtherCluster(t, bed, shell));
});
