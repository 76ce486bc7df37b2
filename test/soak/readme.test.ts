/** Runs the README's commands on two hosts that have only systemd and Docker, and reports the seconds of each. */
import { readFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { fileURLToPath } from 'node:url';
import tap from 'tap';
import { run } from '../../agent/demo/process.ts';
import { testbedProblem } from '../../agent/demo/testbed.ts';
import { DOCKER, dockerUnit } from '../docker/docker-unit.ts';
import { engineProblem } from '../docker/engine.ts';
import { testbedFor } from '../netns/cluster.ts';
import { missing, rootTest } from '../netns/guard.ts';
import { SystemdHost, systemdProblem } from '../netns/systemd-host.ts';
import { tokenIn } from '../netns/tokens.ts';
import { findProgram } from '../programs.ts';

tap.setTimeout(900_000);

const ROOT = fileURLToPath(new URL('../../..', import.meta.url));
const IMPORT_BUSYBOX = `cd "$(mktemp -d)" && mkdir bin && cp ${findProgram('busybox')} bin &&
  ln -s busybox bin/ping && ln -s busybox bin/sleep && tar -c bin | docker import - busybox`;

async function shell(host: SystemdHost, line: string): Promise<string> {
  const script = `PATH=${dirname(DOCKER)}:$PATH; cd ${host.directory}; ${line}`;
  const { status, stdout, stderr } = await run(host.inside(['sh', '-c', script]), 300_000, 'y\n');
  if (status !== 0) throw new Error(`${line}: ${stdout}${stderr}`);
  return stdout;
}

rootTest(
  'from two bare hosts to a ping by name over an encrypted network',
  testbedProblem()?.message ?? engineProblem() ?? systemdProblem() ?? missing(['apt', 'dpkg-deb', 'busybox']),
  async (t) => {
    const { testbed } = testbedFor(t);
    const packages = t.testdir();
    t.match(await run([`${ROOT}packaging/deb.sh`, packages], 600_000), { status: 0 });
    const hosts = new Map<string, SystemdHost>();
    for (const name of ['a', 'b']) {
      const units = { 'network-online.target': '', 'docker.service': dockerUnit() };
      const host = await SystemdHost.start(testbed.addHost(), () => units, true);
      t.teardown(() => host.close());
      await run(['cp', '-r', `${packages}/.`, host.directory]);
      await shell(host, `nsenter -t 1 -u hostname ${name} && systemctl start docker && ${IMPORT_BUSYBOX}`);
      hosts.set(name, host);
    }

    let output = '';
    for (const [, name = '', line = ''] of readFileSync(`${ROOT}README.md`, 'utf8').matchAll(
      /^([ab])# (.*)/gm,
    )) {
      const command = line.includes('ovd1.') ? line.replace('ovd1.…', tokenIn(output)) : line;
      const startMs = performance.now();
      output = await shell(hosts.get(name)!, command);
      t.comment(`${((performance.now() - startMs) / 1000).toFixed(1)} s: ${name}# ${line}`);
    }
    t.match(output, /3 packets received/);
    t.match(await shell(hosts.get('b')!, 'overlayd networks inspect blue'), /^encrypted +yes/m);
    for (const host of hosts.values()) t.comment(await shell(host, 'overlayd doctor'));
  },
);
