/** `overlayd compose ps`, `logs`, `exec` and `down` on two hosts, through SSH. */
import tap from 'tap';
import type { Test } from 'tap';
import { until } from '../../agent/clients/demo/process.ts';
import { COMPOSE_2, printed } from '../netns/support/commands/compose-shell.ts';
import { DeployBed, deployTest } from './deploy-bed.ts';
import type { DeployShell } from './deploy-bed.ts';
import { STORE } from './deploy-mounts.ts';
import { untilDown } from './driver-hosts.ts';
import { IMAGE } from './engine.ts';

tap.setTimeout(900_000);

const WAIT_MS = 60_000;
const SECRET = 'swordfish';
const START = String.raw`printf "up \033[1m\n"; echo oops >&2; busybox head -c 20000 /dev/zero | busybox tr '\0' x; echo`;

function project(webHosts: string, more = ''): string {
  return `x-common: &common { image: '${IMAGE}', stop_signal: SIGKILL }
services:
  db:
    <<: *common
    x-hosts: [a]
    command: [sh, -c, 'exec httpd -f -h /data']
    healthcheck: { test: [CMD, sh, -c, 'exit 0'], interval: 1s }
    volumes: ['data:/data', '/cache', 'theirs:/theirs', '/run/bound:/bound']
  web:
    <<: *common
    x-hosts: ${webHosts}
    depends_on: [db]
    secrets: [key]
    command: [sh, -c, ${JSON.stringify(`${START}; exec sleep 3600`)}]
${more}
secrets: { key: { file: ./key } }
volumes:
  data:
  theirs: { external: true }
`;
}

interface Row {
  readonly host: string;
  readonly name: string;
  readonly state: string;
  readonly health?: string;
}

async function listing(shell: DeployShell, flags = ''): Promise<string[]> {
  const rows = JSON.parse((await shell.must(`overlayd compose ps -o json ${flags}`)).stdout) as Row[];
  return rows.map(({ host, name, state, health = '' }) => `${host} ${name} ${state} ${health}`.trim());
}

async function testPs(t: Test, shell: DeployShell): Promise<void> {
  t.strictSame(await listing(shell), ['a shop-db-1 running healthy', 'b shop-web-1 running']);
  const table = await shell.must('overlayd compose -f compose.yaml ps web');
  t.match(table.stdout, /^SERVICE +HOST +NAME +STATE +HEALTH .*\nweb +b +shop-web-1 +running .*\n$/);
  t.match(await shell.run('overlayd compose ps wep'), { status: 2, stderr: /did you mean "web"/ });
  t.match(await shell.run('overlayd compose up'), { status: 2, stderr: /overlayd deploy/ });
  t.match(await shell.run('overlayd compose -o json logs'), { status: 2, stderr: /does not apply/ });
}

async function testExec(t: Test, shell: DeployShell): Promise<void> {
  const script = `'busybox id -u; pwd; echo "$A" "$@"; busybox cat; exit 7'`;
  const line = `overlayd compose exec -u 12 -w /tmp -e 'A=$x y' web sh -c ${script} sh --version '; $(id)'`;
  const { status, stdout, stderr } = await shell.run(line, 'input\n');
  t.strictSame(
    { status, stdout, stderr },
    {
      status: 7,
      stdout: '12\n/tmp\n$x y --version ; $(id)\ninput\n',
      stderr: 'overlayd: running in shop-web-1 on host b\n',
    },
  );
  const typed = await shell.must(`/usr/bin/script -qec 'overlayd compose exec web busybox tty' /dev/null`);
  t.match(typed.stdout, /\/dev\/pts\/\d/);
}

async function testLogs(t: Test, shell: DeployShell): Promise<void> {
  const lines = (await shell.must('overlayd compose logs web')).stdout.trimEnd().split('\n');
  const texts = ['oops', 'up \u001b[1m', 'x'.repeat(20_000)];
  t.strictSame(
    lines.sort(),
    texts.map((text) => `b shop-web-1 | ${text}`),
  );
  const last = await shell.must('overlayd compose logs -t --tail 1 --since 1h');
  t.match(last.stdout, /^b shop-web-1 \| \d{4}-\S+Z \w+\n$/);
  t.equal((await shell.must('overlayd compose logs --since 2999-01-01')).stdout, '');
}

/** Leaves "web" on host a, and a stopped container of it on b. */
async function testFollow(t: Test, bed: DeployBed, shell: DeployShell): Promise<void> {
  const { process: follower, kill } = shell.spawn('overlayd compose logs -f web');
  const count = (host: string): number =>
    follower.log().split(new RegExp(`^${host} \\S+ +\\| oops$`, 'm')).length - 1;
  await until('the log is shown', WAIT_MS, () => count('b') === 1);
  await bed.engine('b').docker('restart', 'shop-web-1');
  await until('the restart is shown', WAIT_MS, () => count('b') >= 2);
  await bed.engine('b').docker('exec', 'shop-web-1', 'sh', '-c', 'echo last >/proc/1/fd/2');
  await until('the last line is shown', WAIT_MS, () => follower.log().includes('last\n'));
  t.equal(count('b'), 2, 'no line is repeated');

  shell.save('compose.yaml', project('[a, b]'));
  await shell.must('overlayd deploy --yes web');
  await until('the new container is shown', WAIT_MS, () => count('a') === 1);
  await kill('INT');
  t.strictSame(await follower.exited, { status: undefined, signal: 'SIGINT' });
  t.equal((await shell.must('ls $TMPDIR')).stdout, '');

  const chatter = `while sleep 0.2; do echo more; done >/proc/1/fd/1`;
  const [{ name }] = (await bed.engine('b').running()) as [{ id: string; name: string }];
  await bed.engine('b').docker('exec', '-d', name, 'sh', '-c', chatter);
  const piped = await shell.must('(overlayd compose logs -f --tail 0; echo "status $?" >&2) | head -1');
  t.match(piped, { stdout: /^b shop-web-\d +\| more\n$/, stderr: /^status 0\n$/ });

  t.match((await shell.must('overlayd compose exec --host b web sh -c :')).stderr, /on host b/);
  t.match(await shell.run('overlayd compose exec --index 99 web sh'), {
    status: 5,
    stderr: /It has .* on a/,
  });
  await bed.engine('b').docker('stop', name);
  shell.save('compose.yaml', project('[a]'));
  t.equal((await listing(shell, 'web')).length, 1);
  t.equal((await listing(shell, '-a web')).at(-1), `b ${name} exited`, 'the files no longer name b');
  await bed.engine('b').docker('start', name);
}

/** Returns the name of the anonymous volume that is left. */
async function testDown(t: Test, bed: DeployBed, shell: DeployShell): Promise<string> {
  const volumes = async (): Promise<string[]> =>
    (await bed.engine('a').docker('volume', 'ls', '-q')).split('\n').sort();
  const before = await volumes();

  await bed.stopSshd('b');
  t.match(await shell.run('overlayd compose ps'), {
    status: 1,
    stdout: /shop-db-1/,
    stderr: /host b are left out/,
  });
  t.match(await shell.run('overlayd compose down'), { status: 3, stderr: /cannot log in to host b/ });
  t.equal((await bed.engine('a').running()).length, 2, 'nothing was removed');
  await bed.startSshd('b');

  const hook = (script: string): string => `    pre_stop: [{ command: [sh, -c, '${script}'] }]`;
  shell.save('compose.yaml', project('[a]', hook('until [ -d /tmp/go ]; do sleep 0.1; done; exit 1')));
  const { process: first } = shell.spawn('overlayd compose down');
  await until('the hooks run', WAIT_MS, () => first.log().includes('removing'));
  t.match(await shell.run('overlayd deploy --yes'), { status: 1, stderr: /on host a, another command is/ });
  for (const engine of bed.hosts.engines)
    for (const { id } of await engine.running()) await engine.docker('exec', id, 'mkdir', '/tmp/go');
  t.equal((await first.exited).status, 1);
  t.match(first.log(), /Compose cannot remove web on host a/);

  // This hook succeeds only while the database is running, also on the other host.
  await bed.engine('a').docker('exec', 'shop-db-1', 'sh', '-c', 'echo page >/data/page; mkdir /cache/old');
  shell.save('compose.yaml', project('[a]', hook('sleep 1; file=page; wget -q -O- http://db/$$file')));
  const secrets = (host: string): Promise<string> =>
    bed.sh(host, `grep -rl ${SECRET} /run/home/*/${STORE} | wc -l`);
  t.strictSame([await secrets('a'), await secrets('b')], ['1', '1']);
  const { stdout, stderr } = await shell.must('overlayd compose down');
  t.strictSame([await secrets('a'), await secrets('b')], ['0', '0'], 'no host keeps the secret');
  t.equal(stdout, 'Removed 3 containers of project shop.\n');
  t.strictSame(await listing(shell, '-a'), []);
  t.strictSame(await volumes(), before);
  await bed.hosts.inDocker('shop');
  return printed(stderr, /anonymous volume (\w+) on host a keeps \/cache of shop-db-1/);
}

async function testVolumes(t: Test, bed: DeployBed, shell: DeployShell, left: string): Promise<void> {
  const a = bed.engine('a');
  const before = (await a.docker('volume', 'ls', '-q')).split('\n');
  const old = `  old: { <<: *common, x-hosts: [a], command: [sleep, '3600'], networks: [own] }
networks: { own: { driver: bridge } }`;
  const text = project('[b]', old)
    .replace('theirs: {', `rescued: { external: true, name: '${left}' }\n  theirs: {`)
    .replace("'/cache'", "'/cache', 'rescued:/rescued'");
  shell.save('compose.yaml', text);
  await shell.must('overlayd deploy --yes');
  await a.docker(
    'exec',
    'shop-db-1',
    'sh',
    '-c',
    'test -f /data/page -a -d /rescued/old && mkdir /bound/kept',
  );

  shell.save('compose.yaml', text.replace('  old:', '  new:'));
  await bed.hosts.stopDaemon(1);
  await untilDown(bed.hosts.daemon(0), bed.hosts.host(1));
  const { status, stderr } = await shell.run('overlayd compose down --volumes');
  t.equal(status, 1);
  t.match(stderr, /containers of host b are left out: host b is down/);
  t.strictSame(
    (await a.docker('volume', 'ls', '-q')).split('\n').sort(),
    before.filter((name) => name !== 'shop_data').sort(),
  );
  t.equal(await bed.sh('a', 'ls /run/bound'), 'kept');

  await shell.run(printed(stderr, /shop-old-1 on a\. To remove them, run "(.+?)"/));
  t.equal(await a.docker('ps', '-aq'), '');
  t.strictSame((await a.docker('network', 'ls', '--format={{.Name}}')).match(/^shop.*/gm), ['shop']);
}

deployTest('the commands of a project cover all its hosts', async (t) => {
  const bed = await DeployBed.start(t, { hosts: 2 });
  const outside = bed.shell();
  const onHost = bed.shell({ on: 'a', compose: COMPOSE_2 });
  for (const shell of [outside, onHost]) {
    shell.save('compose.yaml', project('[b]'));
    shell.save('key', SECRET);
  }
  // The label shows that Compose has created the volume before it became external.
  await bed.engine('a').docker('volume', 'create', '--label=com.docker.compose.project=shop', 'theirs');
  await bed.sh('a', 'mkdir /run/bound');
  await outside.must('overlayd deploy --yes');

  await t.test('ps', (t) => testPs(t, outside));
  await t.test('exec with the newest Compose', (t) => testExec(t, outside));
  await t.test('exec with Compose 2', (t) => testExec(t, onHost));
  await t.test('logs', (t) => testLogs(t, onHost));
  await t.test('logs --follow', (t) => testFollow(t, bed, outside));
  let left = '';
  await t.test('down', async (t) => void (left = await testDown(t, bed, outside)));
  await t.test('down --volumes, with a host that is down', (t) => testVolumes(t, bed, onHost, left));
});
