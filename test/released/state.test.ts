/**
 * Two current daemons open the state directories that a crash of a released cluster has left. They must show the networks,
 * address ranges, keys and containers that the release printed just before.
 */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import type { Test } from 'tap';
import { ApiClient } from '../../agent/platform/api/client.ts';
import type { Daemon } from '../../agent/demo/daemon.ts';
import type { Host } from '../../agent/demo/hosts.ts';
import { runNow, until } from '../../agent/demo/process.ts';
import { identityApi } from '../../agent/cluster/identity/api.ts';
import { ipamApi } from '../../agent/overlay/ipam/api.ts';
import { keyringApi } from '../../agent/cluster/keyring/api.ts';
import { networksApi } from '../../agent/overlay/networks/api.ts';
import type { FdbEntry } from '../../agent/overlay/networks/schemas.ts';
import { allKnown, testbedFor } from '../netns/cluster.ts';
import { netnsTest } from '../netns/guard.ts';
import { RELEASES, sample, samplePath } from './samples.ts';
import type { Release } from './samples.ts';

const NETWORK = 'name=overlay,vni=4096,subnet=10.42.0.0/16,tap=tap0';
/** A minute after each crash. The daemons' clocks are set to it, so that the result does not depend on today's date. */
const RESTARTED_MS: Readonly<Record<Release, number>> = {
  b89a200: Date.parse('2026-12-18T03:44:00Z'),
  '44cb0b2': Date.parse('2026-12-25T20:21:30Z'),
};

function start(release: Release, host: Host, offsetMs: number): Daemon {
  const [state, keyring, clock] = ['state', 'keyring', 'clock.cjs'].map((name) =>
    join(host.scratch, name),
  ) as [string, string, string];
  mkdirSync(state);
  runNow(['tar', '-xzf', samplePath(release, `state-${host.name}.tgz`), '-C', state]);
  // Docker turns this on.
  runNow(host.inside(['sysctl', '-qw', 'net.ipv4.ip_forward=1']));
  writeFileSync(keyring, sample(release, 'keyring'), { mode: 0o600 });
  writeFileSync(clock, `const { now } = Date; Date.now = () => now() + ${offsetMs};`);
  return host.startDaemon({
    args: ['--keyring', keyring, '--network', NETWORK],
    wrapper: ['env', `NODE_OPTIONS=--require=${clock}`],
  });
}

/** Waits for the answer to contain all that was expected. A later version may add fields, but no list items. */
async function shows(t: Test, what: string, ask: () => Promise<object>, expected: object): Promise<void> {
  const known = async (): Promise<unknown> => withFieldsOf(expected, await ask());
  await until(what, 20_000, async () => isDeepStrictEqual(await known(), expected)).catch(() => undefined);
  t.strictSame(await known(), expected, what);
}

function withFieldsOf(model: unknown, value: unknown): unknown {
  if (typeof value !== 'object' || value === null || typeof model !== 'object' || model === null)
    return value;
  const at = (object: object, key: string | number): unknown => (object as Record<string, unknown>)[key];
  if (Array.isArray(value)) return value.map((item, index) => withFieldsOf(at(model, index), item));
  return Object.fromEntries(
    Object.keys(model).map((key) => [key, withFieldsOf(at(model, key), at(value, key))]),
  );
}

async function checkHost(t: Test, release: Release, daemon: Daemon): Promise<void> {
  const api = new ApiClient(daemon.socket);
  const { name } = daemon.host;
  const printed = (command: string): object[] =>
    JSON.parse(sample(release, `${command}-${name}.json`)) as object[];
  // The MACs of the host's own TAPs are new after a reboot, and the releases did not store the names of containers.
  const containers = (entries: readonly FdbEntry[]): object[] =>
    entries.filter(({ ips }) => ips.length > 0).map((entry) => ({ ...entry, name: '' }));
  const networks = (list: readonly object[]): object[] => list.map((network) => ({ ...network, macs: 0 }));

  await shows(
    t,
    'networks',
    async () => networks(await api.ask(networksApi.list)),
    networks(printed('networks')),
  );
  const ranges = async (): Promise<object> => [
    await api.ask(ipamApi.ranges, { parameters: { name: 'green' } }),
  ];
  await shows(t, 'address ranges', ranges, printed('ranges-green'));
  await shows(t, 'identities', () => api.ask(identityApi.list), printed('identities'));
  await shows(t, 'gossip keys', () => api.ask(keyringApi.list), printed('keyring'));
  await shows(
    t,
    'containers',
    async () => containers(await daemon.fdb()),
    containers(printed('fdb') as FdbEntry[]),
  );
  if (release === '44cb0b2') {
    // A port of one host stays closed after a reboot, until Docker starts its container.
    const ports = ['tcp 8080', 'tcp 8081', 'udp 5353'];
    const forwarded = async (): Promise<string[]> => {
      const { stdout } = await daemon.host.exec(['iptables-save', '-t', 'nat']);
      const rules = [...stdout.matchAll(/-m (tcp|udp) --dport (\d+) .*-j DNAT/g)];
      return [...new Set(rules.map(([, protocol, port]) => `${protocol} ${port}`))].sort();
    };
    await shows(t, 'mesh ports', forwarded, ports);
  }
  t.notMatch(daemon.log(), /"level":"(error|fatal)"|"level":"warn".*\/state\//, 'no file was refused');
}

for (const release of RELEASES) {
  netnsTest(`the state directories of ${release}`, ['iptables', 'sysctl'], async (t) => {
    const { testbed, daemons } = testbedFor(t);
    const offsetMs = RESTARTED_MS[release] - Date.now();
    daemons.push(...[testbed.addHost(), testbed.addHost()].map((host) => start(release, host, offsetMs)));
    await Promise.all(daemons.map((daemon) => allKnown(daemon, 2)));
    for (const daemon of daemons) await t.test(daemon.host.name, (sub) => checkHost(sub, release, daemon));
  });
}
