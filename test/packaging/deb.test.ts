/** The Debian package on a host with a real systemd: installed, upgraded, removed, purged; and the same of an install from a clone. */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import tap from 'tap';
import { ApiClient } from '../../agent/api/client.ts';
import { networksApi } from '../../agent/networks/api.ts';
import type { Host } from '../../agent/demo/hosts.ts';
import { run, runNow, until } from '../../agent/demo/process.ts';
import { Testbed, testbedProblem } from '../../agent/demo/testbed.ts';
import { missing, rootTest } from '../netns/guard.ts';
import { SystemdHost, WRITTEN, systemdProblem } from '../netns/systemd-host.ts';

tap.setTimeout(600_000);

const PACKAGING = fileURLToPath(new URL('../../../packaging/', import.meta.url));
const CONFIG = '/etc/overlayd/overlayd.yaml';

/** Both versions, of one tree. */
async function packages(folder: string): Promise<[string, string]> {
  const fast = ['env', 'DPKG_DEB_COMPRESSOR_TYPE=gzip', 'DPKG_DEB_COMPRESSOR_LEVEL=1'];
  runNow([...fast, `${PACKAGING}deb.sh`, folder]);
  const [first = ''] = runNow(['sh', '-c', `ls ${folder}/*.deb`]).split('\n');
  const tree = join(folder, 'tree');
  runNow(['dpkg-deb', '-R', first, tree]);
  for (const [file, field] of [
    ['DEBIAN/control', /^(Version: ).*$/m],
    ['opt/overlayd/package.json', /("version": ")[^"]*/],
  ] as const) {
    const path = join(tree, file);
    writeFileSync(path, readFileSync(path, 'utf8').replace(field, '$1999.0.0'));
  }
  const second = join(folder, 'next.deb');
  runNow([...fast, 'dpkg-deb', '--root-owner-group', '-b', tree, second]);
  return [first, second];
}

/** What overlayd makes on a host, besides files. */
async function made(host: Host): Promise<string> {
  const rules = await host.exec(['sh', '-c', 'iptables-save; ip6tables-save']);
  const lines = [
    ...host.ip('-o', 'link').split('\n'),
    ...host.ip('route').split('\n'),
    ...rules.stdout.split('\n'),
  ];
  return lines.filter((line) => /^\d+: (tap|ov)| dev (tap|ov)|OVERLAYD/.test(line)).join('\n');
}

rootTest(
  'a Debian package, from its installation until it is purged',
  testbedProblem()?.message ?? systemdProblem() ?? missing(['dpkg-deb', 'iptables', 'findmnt']),
  async (t) => {
    const testbed = new Testbed();
    t.teardown(() => testbed.close());
    const host = testbed.addHost();
    const folder = join(host.scratch, 'systemd');
    mkdirSync(folder);
    const [first, second] = await packages(folder);
    const systemd = await SystemdHost.start(host, () => ({ 'network-online.target': '' }), true);
    t.teardown(() => systemd.close());
    const must = async (...argv: readonly string[]): Promise<string> => {
      const { status, stdout, stderr } = await run(systemd.inside(argv), 120_000);
      if (status !== 0) throw new Error(`${argv.join(' ')}: ${stdout}${stderr}\n${systemd.log()}`);
      return stdout.trim();
    };
    const isActive = (unit: string): Promise<string> => systemd.run('systemctl', 'is-active', unit);
    const files = async (): Promise<string[]> => {
      const written = await must('find', WRITTEN, '!', '-type', 'd', '-path', '*overlayd*');
      return written
        .split('\n')
        .filter((file) => file !== '' && !/\/var\/(lib\/dpkg|log|cache)\//.test(file));
    };
    /** A host that is a gateway, with a route and firewall rules. */
    const work = async (): Promise<void> => {
      await must('systemctl', 'enable', '--now', 'overlayd');
      const api = new ApiClient(systemd.path('/run/overlayd/overlayd.sock'));
      const labels = { 'overlayd.idle-gateway': 'true' };
      const body = { name: 'blue', subnets: ['10.65.0.0/16'], gateways: ['10.65.0.1'], labels };
      await api.ask(networksApi.create, { body });
      await api.ask(networksApi.attach, { parameters: { name: 'blue' }, body: {} });
      await until('it is a gateway', 20_000, async () =>
        /tap0[^]*overlayd0[^]*OVERLAYD/.test(await made(host)),
      );
    };

    await must('dpkg', '-i', first);
    t.match(await isActive('overlayd-standby.socket'), /^active/);
    t.match(await isActive('overlayd'), /^inactive/, 'the operator starts it');
    const config = `node-name: ${host.name}\nadvertise-addr: ${host.ipv4}\ndocker-socket: none\n`;
    writeFileSync(systemd.path(CONFIG), config);
    await work();

    const version = async (): Promise<string> =>
      (JSON.parse(await must('overlayd', 'status', '-o', 'json')) as { version: string }).version;
    t.not(await version(), '999.0.0');
    await must('dpkg', '-i', second);
    t.equal(await version(), '999.0.0', 'the new version runs');
    t.equal(await must('cat', CONFIG), config.trim(), 'with the configuration that was there');

    await must('dpkg', '-r', 'overlayd');
    t.equal(await made(host), '', 'nothing is left in interfaces, routes and firewall');
    t.equal(await must('cat', CONFIG), config.trim());
    await must('dpkg', '-P', 'overlayd');
    t.strictSame(await files(), []);

    await must(`${PACKAGING}install.sh`);
    writeFileSync(systemd.path(CONFIG), config);
    await work();
    await must('/opt/overlayd/uninstall', '--purge');
    t.equal(await made(host), '');
    t.strictSame(await files(), [], 'an install from a clone leaves nothing either');
  },
);
