/** A correct installation has no findings: the README's steps, then the installed unit, with real systemd and Docker. */
import { writeFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import tap from 'tap';
import type { Finding } from '../../agent/base/finding.ts';
import { run, until } from '../../agent/demo/process.ts';
import { testbedProblem } from '../../agent/demo/testbed.ts';
import { testbedFor } from '../netns/cluster.ts';
import { missing, rootTest } from '../netns/guard.ts';
import { findProgram } from '../programs.ts';
import { SystemdHost, systemdProblem } from '../netns/systemd-host.ts';
import { IMAGE, engineProblem } from './engine.ts';

tap.setTimeout(600_000);

const INSTALL = fileURLToPath(new URL('../../../packaging/install.sh', import.meta.url));
const DOCKER = process.env['OVERLAYD_TEST_DOCKER'] ?? '/usr/bin/docker';

/** Docker with its default sockets and network settings. The test's systemd has no D-Bus for Docker's systemd cgroup driver. */
const dockerUnit = (): string => `[Service]
Type=notify
Delegate=yes
TimeoutStartSec=0
Environment=PATH=${process.env['PATH']}
ExecStart=${findProgram('dockerd')} --data-root /run/docker-data --storage-driver vfs --exec-opt native.cgroupdriver=cgroupfs
`;

rootTest(
  'the doctor finds nothing after the steps of the README, nor under the installed unit',
  testbedProblem()?.message ?? engineProblem() ?? systemdProblem() ?? missing(['findmnt']),
  async (t) => {
    const { testbed, daemons } = testbedFor(t);
    const [other, host] = [testbed.addHost(), testbed.addHost()];
    daemons.push(other.startDaemon());
    const units = { 'network-online.target': '', 'docker.service': dockerUnit() };
    const systemd = await SystemdHost.start(host, () => units, true);
    t.teardown(() => systemd.close());
    const must = async (...argv: readonly string[]): Promise<string> => {
      const { status, stdout, stderr } = await run(systemd.inside(argv), 180_000);
      if (status !== 0) throw new Error(`${argv.join(' ')}: ${stdout}${stderr}\n${systemd.log()}`);
      return stdout.trim();
    };
    /** Leaves out notes about what this machine's kernel lacks, which no installation can change. */
    const doctor = async (): Promise<Finding[]> => {
      const { stdout } = await run(systemd.inside(['overlayd', 'doctor', '-o', 'json']), 60_000);
      return (JSON.parse(stdout) as Finding[]).filter(
        ({ check, severity }) => check !== 'kernel' || severity !== 'info',
      );
    };
    /** A daemon that has just started needs a moment to measure its peers. */
    const settlesTo = async (cures: readonly string[], what: string): Promise<void> => {
      let findings: Finding[] = [];
      await until(what, 15_000, async () => (findings = await doctor()).length === cures.length).catch(
        () => undefined,
      );
      t.strictSame(
        findings.map(({ cure }) => cure),
        cures,
        what,
        { findings },
      );
    };
    const startContainer = (name: string): Promise<string> =>
      must(
        DOCKER,
        'run',
        '-d',
        '--init',
        '--network',
        'blue',
        '--name',
        name,
        IMAGE,
        '/busybox',
        'sleep',
        '600',
      );
    const joined = (): Promise<string> => must('overlayd', 'wait', '--for', 'peers=1', '--timeout', '120s');

    await Promise.all([must('systemctl', 'start', 'docker'), must(INSTALL)]);
    const image = 'tar -C "$(dirname "$1")" -ch busybox | "$0" import - "$2"';
    await must('sh', '-c', image, DOCKER, findProgram('busybox') ?? '', IMAGE);
    const foreground = `echo $$ >/run/foreground.pid; exec overlayd run --open --join ${other.ipv4}`;
    const terminal = host.spawn(systemd.inside(['sh', '-c', foreground]));
    await joined();
    await must(
      DOCKER,
      ...'network create -d overlayd --ipam-driver overlayd --subnet 10.55.0.0/16 blue'.split(' '),
    );
    await startContainer('one');
    await settlesTo([], 'no findings after the steps of the README');

    await must('sh', '-c', 'kill -INT "$(cat /run/foreground.pid)"');
    await until('the foreground daemon ends', 30_000, () => !terminal.running);
    writeFileSync(systemd.path('/etc/overlayd/overlayd.yaml'), `open: true\njoin: [${other.ipv4}]\n`);
    await must('systemctl', 'start', 'overlayd');
    await joined();
    await settlesTo(['systemctl enable overlayd'], 'a unit that is started but not enabled');
    await must('systemctl', 'enable', 'overlayd');
    await startContainer('two');
    await settlesTo([], 'no findings under the installed unit');
  },
);
