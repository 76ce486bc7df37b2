/** A command returns when its change holds on the other hosts, so that a script can rely on the change. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Host } from '../../../../agent/clients/demo/hosts.ts';
import { allKnown, testbedFor } from '../../support/cluster.ts';
import { netnsTest } from '../../support/guard.ts';
import { startServer, tracesOf } from '../../support/overlay/mesh-owners.ts';

const args = ['--ip-forward', 'on'];
const CONNECT = `require('net').connect(process.argv[2], process.argv[1], function () { this.destroy(); console.log('open'); })
  .on('error', ({ code }) => console.log(code));`;

/** Returns the wrapper of a daemon whose firewall rules take a second to change. */
function withSlowFirewall(host: Host): string[] {
  const bin = join(host.scratch, 'bin');
  mkdirSync(bin);
  const script = `#!/bin/sh\nsleep 1\nPATH='${process.env['PATH']}' exec iptables-restore "$@"`;
  writeFileSync(join(bin, 'iptables-restore'), script, { mode: 0o755 });
  return ['env', `PATH=${bin}:${process.env['PATH']}`];
}

netnsTest('commands wait for a slow host', ['iptables', 'ss'], async (t) => {
  const { testbed, daemons } = testbedFor(t);
  const [own, slow, client] = [testbed.addHost(), testbed.addHost(), testbed.addHost()];
  const [a, b] = [own.startDaemon({ args }), slow.startDaemon({ args, wrapper: withSlowFirewall(slow) })];
  daemons.push(a, b);
  await Promise.all(daemons.map((daemon) => allKnown(daemon, 2)));

  const namespace = testbed.addNamespace('web');
  await a.json('networks', 'create', 'blue');
  await a.json('attach', 'blue', '--netns', `/run/netns/${namespace}`, '--name', 'web');
  await startServer(own, 'web', 81, namespace);

  const succeed = async (...words: string[]): Promise<void> => {
    const { status, stderr } = await a.client(...words);
    t.strictSame({ status, stderr }, { status: 0, stderr: '' }, words.join(' '));
  };
  const expectOpen = async (port: number): Promise<void> => {
    t.match((await slow.exec(['iptables-save'])).stdout, `--dport ${port} `, 'the slow host has the rule');
    const { stdout } = await client.exec([process.execPath, '-e', CONNECT, slow.ipv4, `${port}`]);
    t.equal(stdout, 'open\n', 'the first connection arrives');
  };
  const apply = (ports: string): Promise<void> => {
    const file = join(own.scratch, 'cluster.yaml');
    writeFileSync(file, `networks:\n  blue:\n    publish: { ${ports} }\n`);
    return succeed('apply', file);
  };

  await succeed('services', 'publish', 'web', '8080:81');
  await expectOpen(8080);
  await succeed('services', 'unpublish', 'web', '8080');
  t.strictSame(await tracesOf(slow, 8080), [], 'the slow host has closed the port');

  await apply(`web: ['8081:81']`);
  await expectOpen(8081);
  await apply('');
  t.strictSame(await tracesOf(slow, 8081), [], 'the slow host has closed the port of the file');
});
