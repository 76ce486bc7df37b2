/** How software learns who it and its peers are, and how it falls back from a port that no replica serves. */
import { IS_SOAK } from '../../soak.ts';
import { IMAGE } from '../engine.ts';
import type { DockerContainer } from '../engine.ts';
import { DIFFERENCES } from './differences.ts';
import { scenario } from './scenario.ts';
import type { Scenario } from './scenario.ts';
import type { Network, Site } from './site.ts';

const NEVER_CHECKED = ['--health-cmd=sleep 600', '--health-interval=1h', '--health-timeout=1h'];
/** Half of the time after which Linux repeats an unanswered SYN. */
const AT_ONCE_SECONDS = 0.5;
const CURL_REFUSED = '7';

/** Like Compose, this numbers the replicas of each host from 1. Results show `label`. */
async function runReplica(
  site: Site,
  network: Network,
  label: string,
  isFar: boolean,
  args: string[],
): Promise<DockerContainer> {
  const engine = isFar ? site.far : site.near;
  const name = isFar && engine === site.near ? 'ring-2' : 'ring-1';
  await engine.run(name, network.name, {
    says: label,
    args: ['--network-alias=ring', '--label=overlayd.service=ring', ...args],
  });
  return site.inspect({ engine, name }, network, label);
}

async function reverseNameOf(site: Site, from: DockerContainer, { ipv4 }: DockerContainer): Promise<string> {
  return (await site.dig(from, '+short', '-x', ipv4))[0]!;
}

const members = scenario(
  'cluster members',
  async (site) => {
    const blue = await site.network('blue');
    const [client, first, second] = await Promise.all([
      site.run('client', blue),
      runReplica(site, blue, 'first', false, NEVER_CHECKED),
      runReplica(site, blue, 'second', true, NEVER_CHECKED),
    ]);
    return { blue, client, first, second };
  },
  [
    {
      name: 'replicas find each other by their name before their first health check',
      observe: async ({ first, second }, site) => [
        ...(await site.lookUpAll(first, 'ring', 'ring +tcp')),
        await site.lookUp(second, 'ring'),
      ],
      expected: ['first second', 'first second', 'first second'],
    },
    {
      name: 'the first address that a replica gets',
      async observe({ second }, site) {
        const addresses = await site.dig(second, '+short', ...Array.from({ length: 20 }, () => 'ring'));
        const firsts = addresses.filter((_, i) => i % 2 === 0).map((ip) => site.plain(ip));
        return [...new Set(firsts)].sort().join(' ');
      },
      expected: 'first second',
      differs: { by: DIFFERENCES.ownAddressFirst, overlayd: 'second' },
    },
    {
      name: 'a replica resolves the host name of another',
      observe: async ({ first, second }, site) =>
        site.lookUp(first, await second.docker('busybox', 'hostname')),
      expected: 'second',
    },
    {
      name: "the reverse name of a replica's address resolves to that replica alone",
      observe: ({ client, first, second }, site) =>
        Promise.all(
          [client, first].flatMap((from) =>
            [first, second].map(async (peer) => site.lookUp(from, await reverseNameOf(site, from, peer))),
          ),
        ),
      expected: ['first', 'second', 'first', 'second'],
    },
    {
      name: 'the reverse name of a replica',
      observe: async ({ client, first }, site) =>
        site.plain(await reverseNameOf(site, client, first)).replace(/^[\da-f]{12}\b/, 'ID'),
      expected: 'ring-1.blue.',
      differs: { by: DIFFERENCES.reverseName, overlayd: 'ring-1.blue.', twoHosts: 'ID.blue.' },
    },
    {
      name: "the form of a container's own address in /etc/hosts",
      docker: { from: 28, below: 29 },
      observe: async ({ first }) =>
        (await first.docker('busybox', 'cat', '/etc/hosts')).includes(`::ffff:${first.ipv4}`),
      expected: false,
      differs: { by: DIFFERENCES.mappedAddress, overlayd: true },
    },
    {
      name: "a replica's calls to its own name work while another one is replaced",
      async act({ blue, second }) {
        await second.engine.docker('rm', '-f', second.name);
        const notListening = [IMAGE, 'sleep', '600'];
        await second.engine.docker(
          'run',
          '-d',
          `--network=${blue.name}`,
          '--network-alias=ring',
          ...notListening,
        );
      },
      observe: ({ first }, site) => site.fetch(first, 'ring'),
      expected: 'first',
    },
    {
      name: 'a server binds to the name of its declared service as it starts',
      async act({ blue }, { far }) {
        const args = [`--network=${blue.name}`, '--network-alias=broker', '--label=overlayd.service=broker'];
        // This server takes only an address, so ping resolves the name for it.
        const address = `$(ping -c1 -W1 broker | busybox awk -F '[()]' 'NR == 1 { print $2 }')`;
        const server = `mkdir -p /www && echo broker >/www/index.html && exec httpd -f -p ${address}:80 -h /www`;
        await far.docker('run', '-d', '--init', ...args, IMAGE, 'sh', '-c', server);
      },
      observe: ({ client }, site) => site.fetch(client, 'broker', 1),
      expected: 'broker',
    },
  ],
);

const onlyIpv4 = scenario(
  'replicas that listen on IPv4 only',
  async (site) => {
    const blue = await site.network('blue', { ipv6: true });
    const [client, first, second] = await Promise.all([
      site.run('client', blue),
      runReplica(site, blue, 'first', false, []),
      runReplica(site, blue, 'second', true, []),
    ]);
    for (const replica of [first, second]) await replica.docker('httpd', '-p', '0.0.0.0:81', '-h', '/www');
    await second.docker('httpd', '-p', '0.0.0.0:82', '-h', '/www');
    return { client };
  },
  [
    {
      name: 'IPv6 is refused at once, and IPv4 reaches a replica',
      async observe({ client }, site) {
        const [address] = await site.dig(client, '+short', 'ring', 'AAAA');
        const [ipv4] = await site.dig(client, '+short', 'ring');
        const curl = ['curl', '-gs', '--noproxy', '*', '-m', '5', '-w', '%{exitcode} %{time_total}'];
        const [status, seconds] = (await client.exec([...curl, `http://[${address}]:81/`])).stdout.split(' ');
        const isLate = IS_SOAK && Number(seconds) > AT_ONCE_SECONDS;
        return [status === CURL_REFUSED && !isLate, (await site.fetch(client, `${ipv4}:81`, 1)) !== 'failed'];
      },
      expected: [true, true],
    },
    {
      name: 'a port that only one replica serves takes every connection',
      async observe({ client }, site) {
        const addresses = await site.dig(client, '+short', 'ring');
        // On a bridge, it is the client that tries the next address.
        const resolve = `ring:82:${addresses.join(',')}`;
        const { stdout } = await client.exec([
          'curl',
          '-s',
          '--noproxy',
          '*',
          '--resolve',
          resolve,
          'http://ring:82/?[1-20]',
        ]);
        return stdout.match(/second/g)?.length;
      },
      expected: 20,
    },
  ],
);

export const IDENTITY: readonly Scenario[] = [members, onlyIpv4];
