/** The interfaces of containers, and who reaches whom. */
import type { DockerContainer } from '../engine.ts';
import { IMAGE } from '../engine.ts';
import { holdConnection } from './connection.ts';
import { DIFFERENCES } from './differences.ts';
import { scenario } from './scenario.ts';
import type { Scenario } from './scenario.ts';
import type { Site } from './site.ts';

/**
 * In the upper half of the subnet. A host cannot hand over an IPv6 address next to one that it uses
 * (docs/reference/docker.md).
 */
const HOST_ID = '8000:0:0:9';
const MAC = '02:00:00:00:00:09';

/** The label of the address that answered first, or `failed`. */
async function ping(
  site: Site,
  from: Pick<DockerContainer, 'exec'>,
  ...args: readonly string[]
): Promise<string> {
  const { stdout } = await from.exec(['ping', '-n', '-c1', '-W2', ...args]);
  const [, address] = / bytes from (\S+): /.exec(stdout) ?? [];
  return address === undefined ? 'failed' : site.plain(address);
}

const reach = scenario(
  'reach',
  async (site) => {
    const blue = await site.network('blue', { ipv6: true });
    const vault = await site.network('vault', { args: () => ['--internal'] });
    const fixed = [`--ip=${blue.ipv4}0.9`, `--ip6=${blue.ipv6}${HOST_ID}`, `--mac-address=${MAC}`];
    const [client, db, safe] = await Promise.all([
      site.run('client', blue),
      site.run('db', blue, {
        far: true,
        args: [...fixed, '--sysctl=net.ipv4.icmp_echo_ignore_broadcasts=0'],
      }),
      site.run('safe', vault, { far: true }),
    ]);
    return { blue, client, db, safe };
  },
  [
    {
      name: '--ip, --ip6 and --mac-address',
      observe: async ({ client, blue }, site) => [
        await site.fetch(client, `${blue.ipv4}0.9`, 1),
        await site.fetch(client, `[${blue.ipv6}${HOST_ID}]`, 1),
        (await client.exec(['ip', 'neighbour', 'show', `${blue.ipv4}0.9`])).stdout.includes(MAC),
      ],
      expected: ['db', 'db', true],
    },
    {
      name: 'broadcasts, multicasts and fragments arrive',
      observe: ({ client, db, blue }, site) =>
        Promise.all([
          ping(site, client, '-b', `${blue.ipv4}255.255`),
          ping(site, client, '-I', 'eth0', '224.0.0.1'),
          ping(site, client, '-s', '9000', db.ipv4),
          ping(site, client, '-s', '9000', db.ipv6),
        ]),
      expected: ['db', 'db', 'db', 'db'],
    },
    {
      name: "the host receives a container's multicast",
      // The host forwards IPv6, so it is the only member of the group of all routers.
      observe: async ({ client }) =>
        (await client.exec(['ping', '-n', '-c1', '-w2', 'ff02::2%eth0'])).status === 0,
      expected: true,
      differs: { by: DIFFERENCES.hostMulticast, overlayd: false },
    },
    {
      name: 'a host reaches a container by its address',
      observe: ({ db }, site) => site.fetchFrom(site.near.host, db.ipv4),
      expected: 'db',
    },
    {
      name: 'a host reaches a container on an internal network',
      observe: ({ safe }, site) => site.fetchFrom(site.far.host, safe.ipv4),
      expected: 'safe',
    },
    {
      name: 'other networks are unreachable and nameless, and an internal one has no outbound access',
      observe: ({ client, db, safe }, site) =>
        Promise.all([
          ping(site, client, site.lab.outside.ipv4),
          ping(site, safe, site.lab.outside.ipv4),
          ping(site, client, safe.ipv4),
          ping(site, safe, db.ipv4),
          site.lookUp(client, 'safe'),
        ]),
      expected: ['outside', 'failed', 'failed', 'failed', 'forwarded'],
    },
    {
      name: "a container in another container's network namespace resolves names",
      observe: (_, site) =>
        site.near.docker('run', '--rm', '--network=container:client', IMAGE, 'wget', '-qO-', 'http://db/'),
      expected: 'db',
    },
    {
      name: 'the MTU',
      observe: async ({ client }) =>
        /mtu (\d+)/.exec((await client.exec(['ip', 'link', 'show', 'eth0'])).stdout)?.[1],
      expected: '1500',
      differs: { by: DIFFERENCES.mtu, overlayd: '1418' },
    },
    {
      name: 'a container without NET_ADMIN sends from an address that it was not given',
      act: ({ client, blue }) => client.exec(['ip', 'address', 'add', `${blue.ipv4}0.77/32`, 'dev', 'eth0']),
      observe: ({ client, db, blue }, site) => ping(site, client, '-I', `${blue.ipv4}0.77`, db.ipv4),
      expected: 'db',
      differs: { by: DIFFERENCES.guard, overlayd: 'failed' },
    },
    {
      name: 'the bridge option host_binding_ipv4',
      observe: (_, site) =>
        site
          .network('bound', { args: () => ['--opt=com.docker.network.bridge.host_binding_ipv4=127.0.0.1'] })
          .then(
            () => 'created',
            (error: Error) =>
              /would have no effect.*-p 127\.0\.0\.1:/.test(error.message) ? 'refused' : error,
          ),
      expected: 'created',
      differs: { by: DIFFERENCES.bridgeOptions, overlayd: 'refused' },
    },
  ],
);

/** A fixed source port makes all queries one flow for conntrack, as with nginx and HAProxy. */
const FROM_ONE_SOCKET = 'db -b 0.0.0.0#5353';

const restarts = scenario(
  'restarts',
  async (site) => {
    const blue = await site.network('blue', { ipv6: true, isIpv4Chosen: true });
    const [client, db] = await Promise.all([site.run('client', blue), site.run('db', blue, { far: true })]);
    const connection = await holdConnection(site, client, db);
    const working = async (): Promise<string[]> => [
      await site.lookUp(client, FROM_ONE_SOCKET),
      await connection.state(),
    ];
    return { client, db, connection, working, meanwhile: [] as string[] };
  },
  [
    {
      name: 'a network that was given only an IPv6 subnet has outbound access over IPv4',
      observe: ({ client }, site) => ping(site, client, site.lab.outside.ipv4),
      expected: 'outside',
    },
    {
      name: "a server sees its client's address",
      observe: async ({ connection, working }, site) => [site.plain(connection.source), ...(await working())],
      expected: ['client', 'db', 'open'],
    },
    {
      name: 'traffic and names while overlayd is down',
      act: ({ client, db, meanwhile }, site) =>
        site.withoutOverlayd(site.near, async () => {
          meanwhile.push(await ping(site, client, db.ipv4), await site.lookUp(client, FROM_ONE_SOCKET));
        }),
      observe: async ({ meanwhile }) => meanwhile,
      expected: ['db', 'db'],
      differs: { by: DIFFERENCES.daemonDown, overlayd: ['failed', 'db'], twoHosts: ['failed', 'forwarded'] },
    },
    {
      name: 'a DNS socket and a connection outlive a restart of overlayd',
      observe: ({ working }) => working(),
      expected: ['db', 'open'],
    },
    {
      name: 'names and a connection outlive a restart of dockerd with live-restore',
      async act(_, { near }) {
        await near.stopDockerd();
        await near.startDockerd();
      },
      observe: async ({ client, connection }, site) => [
        ...(await site.lookUpAll(client, 'db', 'nobody')),
        await connection.state(),
      ],
      expected: ['db', 'forwarded', 'open'],
    },
  ],
);

export const CONTAINERS: readonly Scenario[] = [reach, restarts];
