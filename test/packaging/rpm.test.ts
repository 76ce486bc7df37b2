/**
 * The RPM with the real dnf, systemd and Docker: installed, upgraded under running containers, and erased.
 * The hosts run Debian, so an empty package stands for the dependencies that a distribution would provide.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import tap from 'tap';
import { run, until } from '../../agent/clients/demo/process.ts';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { VERSION } from '../../agent/platform/base/version.ts';
import {
  bareHostsProblem,
  outputOf,
  promptedCommands,
  save,
  shell,
  shellOf,
  startBareHosts,
  untilPrinted,
} from '../docker/bare-hosts.ts';
import { prepareDeploying, sshProblem } from '../docker/bare-ssh.ts';
import { DocumentedCommands } from '../docker/documented.ts';
import { typed } from '../docker/terminal.ts';
import { NEWEST_COMPOSE, composeProblem } from '../netns/support/commands/compose-shell.ts';
import { missing, rootTest } from '../netns/support/guard.ts';
import { WAIT_MS, tokenIn } from '../netns/support/cluster/tokens.ts';
import { filesAndUnits, kernelObjects } from './leftovers.ts';

tap.setTimeout(1_200_000);

const PACKAGING = fileURLToPath(new URL('packaging/', PROGRAM_ROOT));
const DROP_IN = '/etc/systemd/system/overlayd.service.d';
const HOLD = `ExecStartPre=/bin/sh -c 'while [ -e /run/hold ]; do sleep 0.1; done'`;
const SYSTEM = ['/bin/sh', '/usr/bin/setsid', 'bash', 'glibc = 2.28', 'libatomic', 'libstdc++'];
/** Debian gives dnf no release, and rpm a database in each user's home directory. */
const SET_UP_DNF = `mkdir -p /etc/dnf/vars /etc/rpm && echo 1 >/etc/dnf/vars/releasever &&
  echo '%_dbpath /var/lib/rpm' >/etc/rpm/macros && dnf install -y stubs/noarch/*.rpm && dnf mark remove iptables-nft`;

async function must(...argv: string[]): Promise<void> {
  const { status, stderr } = await run(argv, 600_000);
  if (status !== 0) throw new Error(`${argv.join(' ')}: ${stderr}`);
}

async function buildStub(directory: string, name: string, provides: string[]): Promise<void> {
  const spec = join(directory, `${name}.spec`);
  const tags = [
    `Name: ${name}`,
    'Version: 1',
    'Release: 1',
    'Summary: none',
    'License: none',
    'BuildArch: noarch',
  ];
  writeFileSync(
    spec,
    [...tags, ...provides.map((each) => `Provides: ${each}`), '%description', '%files'].join('\n'),
  );
  const places = [
    `_topdir ${directory}/top`,
    `_dbpath ${directory}/top/database`,
    `_rpmdir ${directory}/stubs`,
  ];
  await must('rpmbuild', '-bb', ...places.flatMap((place) => ['--define', place]), spec);
}

async function buildPackages(directory: string): Promise<void> {
  for (const release of [1, 2])
    await must('env', 'RPM_PAYLOAD=w.ufdio', `RPM_RELEASE=${release}`, `${PACKAGING}rpm.sh`, directory);
  await buildStub(directory, 'system', SYSTEM);
  await buildStub(directory, 'iptables-nft', []);
}

function printedIn(document: string, command: RegExp): string {
  return command.exec(readFileSync(new URL(document, PROGRAM_ROOT), 'utf8'))![0];
}

rootTest(
  'an RPM, from its installation until it is erased',
  bareHostsProblem() ??
    missing(['dnf', 'rpmbuild', 'script']) ??
    composeProblem([NEWEST_COMPOSE]) ??
    sshProblem(),
  async (t) => {
    const hosts = await startBareHosts(t, buildPackages);
    const { a, b } = hosts;
    const isReached = async (): Promise<boolean> =>
      (await outputOf(a, 'docker exec client ping -c1 -W2 server')).includes('1 packets received');
    const install = printedIn('docs/guides/install.md', /dnf install \S+/).replace('x86_64', '$(uname -m)');
    const remove = printedIn('docs/guides/upgrading.md', /rpm -e [^`]+/);

    await t.test("the README's first commands", async (sub) => {
      await Promise.all([a, b].map((host) => shell(host, SET_UP_DNF)));
      await prepareDeploying(hosts, NEWEST_COMPOSE);
      save(a, 'compose.yaml', new DocumentedCommands('README.md', 'Start').code('yaml'));
      let output = '';
      for (const [name, line] of promptedCommands('README.md')) {
        const command = line
          .replace(/apt install \S+/, () => install)
          .replace('ovd1.…', () => tokenIn(output));
        output = await typed(shellOf(hosts[name]), command);
      }
      sub.match(output, '3 packets received');
      await shell(a, 'overlayd compose down');
      sub.match(await shell(b, 'rpm -q overlayd'), `overlayd-${VERSION}-1.`);
      sub.equal(await shell(b, 'rpm --verify overlayd'), '', 'running has changed no file');
      sub.equal(await shell(b, 'stat -c %a /etc/overlayd /etc/overlayd/overlayd.yaml'), '700\n600\n');
      sub.equal(
        await shell(b, 'systemctl is-active overlayd-standby.socket overlayd-names.socket'),
        'active\nactive\n',
      );
      await untilPrinted(b, 'overlayd doctor', /no problems found/);
    });

    await t.test("the archive's scripts leave the package alone", async (sub) => {
      sub.match(await outputOf(b, `${PACKAGING}install.sh; echo $?`), /installed as an RPM.*\n1\n$/);
      sub.match(await outputOf(b, `${PACKAGING}uninstall.sh --purge; echo $?`), /rpm -e overlayd.*\n1\n$/);
      sub.equal(await shell(b, 'rpm --verify overlayd && test -e /var/lib/overlayd/identity'), '');
    });

    await t.test('a refused upgrade leaves the package and the service as they are', async (sub) => {
      const state = 'rpm -q overlayd && rpm --verify overlayd && systemctl show -p InvocationID overlayd';
      const before = await shell(b, state);
      const script = readFileSync(`${PACKAGING}upgrade-check.sh`, 'utf8').replace(/.*\n/, '');
      sub.ok(
        (await shell(b, 'rpm -q --scripts overlayd')).includes(script),
        'rpmbuild keeps the check intact',
      );

      await shell(b, "echo 'wire-version: 2' >>/etc/overlayd/overlayd.yaml");
      const refusal = await outputOf(b, `dnf install -y ./overlayd-${VERSION}-2.*.rpm; echo exit $?`);
      sub.match(refusal, /"wire-version" was removed[^]*exit 1\n$/);
      sub.equal(await shell(b, state), before);
      await shell(b, `sed -i /^wire-version/d ${/Delete it from (\S+)\./.exec(refusal)![1]}`);
    });

    await t.test('the old daemon forwards during an upgrade', async (sub) => {
      await shell(a, 'docker run -d --name client --network hello busybox sleep 1d');
      await shell(b, 'docker run -d --name server --network hello busybox sleep 1d');
      await until('the server is reached', WAIT_MS, isReached);
      await shell(
        b,
        `printf '[Service]\\n%s\\n' "${HOLD}" | install -D -m 644 /dev/stdin ${DROP_IN}/hold.conf`,
      );
      await shell(b, 'systemctl disable overlayd-standby.socket');

      const upgraded = shell(b, `exec 2>&1; touch /run/hold && dnf install -y ./overlayd-${VERSION}-2.*.rpm`);
      await untilPrinted(b, 'systemctl show -p SubState overlayd', /start-pre/);
      sub.ok(await isReached(), 'the server is reached while the start of the new daemon is held');
      await shell(b, `rm -r /run/hold ${DROP_IN}`);
      sub.match(await upgraded, 'overlayd was upgraded and restarted');
      await until('the server is reached after the upgrade', WAIT_MS, isReached);
      sub.match(await shell(b, 'rpm -q overlayd'), new RegExp(`^overlayd-${VERSION}-2\\.\\w+\\n$`));
      sub.equal(await outputOf(b, 'systemctl is-enabled overlayd-standby.socket'), 'disabled\n');
    });

    await t.test('erasing refuses under containers, and leaves nothing when it is forced', async (sub) => {
      const refusal = await outputOf(b, remove);
      sub.match(refusal, /server[^]*overlayd was not removed/);
      sub.equal(
        await shell(b, 'rpm --verify overlayd'),
        '',
        'the package still has its files and dependencies',
      );
      sub.ok(await isReached());

      const erased = await shell(b, `exec 2>&1; ${/OVERLAYD_FORCE=1 .*/.exec(refusal)![0]}`);
      sub.equal(await kernelObjects(b.host), '');
      await shell(b, `test -e /var/lib/overlayd/identity && ${/rm -rf .*/.exec(erased)![0]}`);
      const left = await filesAndUnits(b);
      sub.strictSame(
        left.filter((path) => !path.includes('/docker/')),
        [],
      );
    });
  },
);
