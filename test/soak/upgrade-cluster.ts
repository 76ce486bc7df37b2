/**
 * The closed cluster of rolling-upgrade.test.ts, installed from the Debian package of the previous release.
 * The server and an ephemeral instance have public addresses. The hosts home and cabin are behind two
 * routers, so their traffic is relayed. The instance and the cabin are workers.
 */
import { mkdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from 'tap';
import { until } from '../../agent/clients/demo/process.ts';
import type { Peer } from '../../agent/inspect/status/schemas.ts';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { bareHostStarter, buildPackage, save, shell } from '../docker/bare-hosts.ts';
import { Home, makePublic } from '../netns/support/cluster/homes.ts';
import { ECHO_PORT } from '../netns/support/traffic/steady-connections.ts';
import type { SystemdHost } from '../netns/support/hosts/systemd-host.ts';
import { WAIT_MS, tokenIn } from '../netns/support/cluster/tokens.ts';
import { buildRelease } from '../released/build.ts';
import { PREVIOUS } from '../released/samples.ts';

export const PUBLIC_HOSTS = ['server', 'instance'] as const;
export const HOSTS = [...PUBLIC_HOSTS, 'home', 'cabin'] as const;
export const NETWORKS = {
  plain: { flags: '', hosts: PUBLIC_HOSTS },
  guarded: { flags: '--opt policy=deny', hosts: PUBLIC_HOSTS },
  web: { flags: '--encrypted --opt mesh', hosts: HOSTS },
  vault: { flags: '--encrypted --opt policy=deny', hosts: HOSTS },
};
/** The name of the Compose project, and of its network. */
export const PROJECT = 'shop';
export const POLICED = ['guarded', 'vault'];
export const RULES = `app:80, app:${ECHO_PORT}, app:${ECHO_PORT}/udp`;
/** The hosts have no journal, so a drop-in sends the daemon's log to this file. */
export const LOG_FILE = '/run/overlayd.log';
const LOG_DROP_IN = '/etc/systemd/system/overlayd.service.d/log.conf';

export type HostName = (typeof HOSTS)[number];
export type Hosts = Readonly<Record<HostName, SystemdHost>>;

export interface Cluster {
  readonly hosts: Hosts;
  /** The LAN of the host home. */
  readonly lan: Home;
}

export async function formCluster(t: Test, fastPath: string): Promise<Cluster> {
  const cluster = await startHosts(t);
  const { hosts } = cluster;
  await Promise.all(
    Object.values(hosts).map(async (host) => {
      save(host, 'log.conf', `[Service]\nStandardOutput=append:${LOG_FILE}\nStandardError=inherit\n`);
      await shell(host, `install -D -m 644 log.conf ${LOG_DROP_IN}`);
      await install(host, 'released');
      await addSetting(host, `fast-path: "${fastPath}"`);
      await shell(host, 'systemctl restart overlayd');
    }),
  );

  const admit = async (name: HostName, command: string): Promise<string> =>
    shell(hosts[name], `overlayd join ${tokenIn(await shell(hosts.server, `overlayd ${command}`))}`);
  await shell(hosts.server, 'overlayd init');
  await admit('instance', 'invite --reusable --ephemeral --worker');

  // The release encrypts networks by default as soon as a host is behind a router.
  for (const [network, { flags }] of Object.entries(NETWORKS))
    await shell(hosts.server, `overlayd networks create ${network} ${flags}`);
  await shell(hosts.server, `overlayd networks create ${PROJECT}`);
  await admit('home', 'invite');
  await admit('cabin', 'invite --worker --networks web,vault');
  await untilAllAlive(hosts);

  for (const network of POLICED) await applyRules(hosts.server, network, RULES);
  return cluster;
}

async function startHosts(t: Test): Promise<Cluster> {
  const start = await bareHostStarter(t, async (directory) => {
    for (const name of ['released', 'current']) mkdirSync(join(directory, name));
    const releasedScript = join(buildRelease(PREVIOUS), '../../../packaging/deb.sh');
    await buildPackage(join(directory, 'released'), releasedScript);
    await buildPackage(join(directory, 'current'));
  });
  const [server, instance] = [await start('server'), await start('instance')];
  const [home, cabin] = [await start('home'), await start('cabin')];

  for (const { host } of [server, instance]) makePublic(host);
  const lan = await putBehindRouter(home);
  await putBehindRouter(cabin);
  return { hosts: { server, instance, home, cabin }, lan };
}

async function putBehindRouter({ host }: SystemdHost): Promise<Home> {
  const lan = await Home.create(host.testbed, { hasRandomPorts: true });
  lan.plugIn(host, 10);
  return lan;
}

/** Types the guide's command for a Debian package. */
export function install(host: SystemdHost, which: 'released' | 'current'): Promise<string> {
  const guide = readFileSync(new URL('docs/guides/upgrading.md', PROGRAM_ROOT), 'utf8');
  const [, command] = /`sudo (apt install [^`]+)`/.exec(guide)!;
  return shell(host, `cd ${which} && ${command!.replace('VERSION_amd64', '*')} 2>&1`);
}

export async function addSetting(host: SystemdHost, line: string): Promise<void> {
  await shell(host, `echo '${line}' >>/etc/overlayd/overlayd.yaml`);
}

/** The doctor exits with 1 if it finds an error. */
export async function json<T>(host: SystemdHost, command: string): Promise<T> {
  return JSON.parse(await shell(host, `overlayd ${command} -o json || true`)) as T;
}

export async function untilAllAlive(hosts: Hosts): Promise<void> {
  for (const name of HOSTS)
    await until(`${name} sees all hosts`, WAIT_MS, async () => {
      const peers = await json<Peer[]>(hosts[name], 'peers');
      return HOSTS.every(
        (other) => other === name || peers.some((p) => p.name === other && p.state === 'alive'),
      );
    });
}

export async function applyRules(host: SystemdHost, network: string, allow: string): Promise<void> {
  save(host, 'rules.yaml', `services:\n  app:\n    labels: { overlayd.allow: '${allow}' }\n`);
  await shell(host, `overlayd policy apply ${network} rules.yaml`);
}
