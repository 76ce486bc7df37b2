/**
 * A cluster without a required gossip key is open. The log and the doctor warn of that unless `open` is set.
 */
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import tap from 'tap';
import type { Finding } from '../../agent/platform/base/findings/finding.ts';
import type { Daemon } from '../../agent/demo/hosts.ts';
import { until } from '../../agent/demo/process.ts';
import { loadConfig } from '../../agent/platform/config/load.ts';
import type { Sources } from '../../agent/platform/config/load.ts';
import { thisMachine } from '../../agent/platform/config/underlay.ts';
import { checkOpenCluster } from '../../agent/cluster/keyring/open-cluster.ts';
import { testbedFor } from './cluster.ts';
import { netnsTest } from './guard.ts';

tap.setTimeout(600_000);

const WARNING = /any machine that reaches port 7946 can join and control the cluster/;

async function doctor(daemon: Daemon): Promise<{ status: number | undefined; problems: Finding[] }> {
  const { status, stdout } = await daemon.client('doctor', '--docker-socket', 'none', '-o', 'json');
  return {
    status,
    problems: (JSON.parse(stdout) as Finding[]).filter(({ severity }) => severity !== 'info'),
  };
}

netnsTest('without a keyring, log and doctor warn until the cluster is declared open', [], async (t) => {
  const { testbed, daemons } = testbedFor(t);
  const host = testbed.addHost();
  const file = join(host.scratch, 'overlayd.yaml');
  writeFileSync(file, 'open: false\n');
  const daemon = host.startDaemon({ open: false, args: ['--config', file, '--log-format', 'json'] });
  daemons.push(daemon);
  await daemon.ready();
  const logged = (): string[] => daemon.log().match(/^\{"level":"warn".*this cluster is open.*$/gm) ?? [];
  await until('the log has the warning', 20_000, () => logged().length > 0);
  t.match(logged(), [WARNING]);
  const { status, problems } = await doctor(daemon);
  t.equal(status, 1, 'the doctor exits with 1, as for every warning');
  t.match(problems, [
    { check: 'open-cluster', severity: 'warn', what: WARNING, cure: `set "open: true" in ${file}` },
  ]);
  t.equal(problems.length, 1);
  t.equal((await daemon.client('status')).status, 0, 'the host is ready all the same');

  writeFileSync(file, 'open: true\n');
  process.kill(daemon.process.pid, 'SIGHUP');
  await until('the file is reloaded', 20_000, () => daemon.log().includes('reloaded: open'));
  t.strictSame(await doctor(daemon), { status: 0, problems: [] });
  t.equal(logged().length, 1, 'the log does not repeat the warning');
});

void tap.test('which configurations count as open', async (t) => {
  const keyring = join(t.testdir({}), 'keyring');
  writeFileSync(keyring, `${randomBytes(32).toString('base64')}\n`, { mode: 0o600 });
  const check = async (flags: Sources['flags'], environment = {}): Promise<Finding[]> => {
    const sources = {
      flags: { 'advertise-addr': '127.0.0.1', ...flags },
      environment,
      configFile: undefined,
    };
    return checkOpenCluster((await loadConfig(sources, thisMachine)).config);
  };
  t.match(await check({ 'gossip-port': '7956' }), [{ what: /no keyring.*port 7956/ }]);
  t.match(await check({ keyring, 'gossip-encryption': 'transition' }), [
    { what: WARNING, cure: /remove gossip-encryption in / },
  ]);
  t.match(await check({ identities: '/etc/overlayd/identities' }), [{ what: /disrupt the cluster/ }]);
  t.strictSame(await check({ keyring }), []);
  t.strictSame(await check({ open: true }), []);
  t.strictSame(await check({}, { OVERLAYD_OPEN: 'true' }), []);
});
