/** Hosts with routing rules, firewall rules and conntrack entries of their own. */
import { fileURLToPath } from 'node:url';
import type { Host } from '../../../agent/demo/hosts.ts';
import { until } from '../../../agent/demo/process.ts';
import type { Background } from '../../../agent/demo/process.ts';
import { holdConnection } from './connection.ts';
import { scenario } from './scenario.ts';
import type { Scenario } from './scenario.ts';

const UDP_PEER = [process.execPath, fileURLToPath(new URL('../udp-peer-child.js', import.meta.url))];
const PORTS = ['-p', '8080:80', '-p', '51820:51820/udp'];

async function shell(host: Host, script: string): Promise<string> {
  const { status, stdout, stderr } = await host.exec(['sh', '-ec', script]);
  if (status !== 0) throw new Error(`${script}: ${stderr}`);
  return stdout;
}

const unusualHost = scenario(
  'unusual host',
  async (site) => {
    const blue = await site.network('blue');
    const web = await site.run('web', blue, { far: true, args: [...PORTS, `--ip=${blue.ipv4}0.10`] });
    const outbound = await holdConnection(site, web, site.lab.outside);
    return { blue, web, outbound, host: site.far.host, listeners: [] as Background[] };
  },
  [
    {
      name: "outbound connections have the host's address",
      observe: async ({ outbound, host }) => outbound.source === host.ipv4,
      expected: true,
    },
    {
      name: 'an outbound connection outlives conntrack -F',
      act: ({ host }) => shell(host, 'conntrack -F'),
      observe: ({ outbound }) => outbound.state(),
      expected: 'open',
    },
    {
      name: 'a host with a routing rule for its own address reaches its containers',
      async act({ host }, site) {
        site.atEnd(() => shell(host, 'ip rule del lookup 8; ip route flush table 8'));
        await shell(host, `ip route add default dev eth0 table 8; ip rule add from ${host.ipv4} lookup 8`);
      },
      observe: ({ host, web }, site) =>
        Promise.all([web.ipv4, '127.0.0.1:8080', `${host.ipv4}:8080`].map((to) => site.fetchFrom(host, to))),
      expected: ['web', 'web', 'web'],
    },
    {
      name: 'a container with another address takes over the UDP peer of its predecessor',
      async act({ blue, web, host, listeners }, site) {
        const { outside } = site.lab;
        const old = site.keep(web.spawn([...UDP_PEER, 'old', '51820', '5000', outside.ipv4]));
        await until('the container has sent first', 20_000, async () => {
          return (await shell(host, `conntrack -L -p udp -s ${web.ipv4} --dport 5000`)) !== '';
        });
        site.keep(outside.spawn([...UDP_PEER, 'peer', '5000', '51820', host.ipv4]));
        await until('the container hears its peer', 20_000, () => old.log().includes('peer from'));
        await old.stop();
        await site.far.docker('rm', '-f', 'web');
        const next = await site.run('next', blue, { far: true, args: [...PORTS, `--ip=${blue.ipv4}0.11`] });
        listeners.push(site.keep(next.spawn([...UDP_PEER, 'next', '51820'])));
      },
      observe: async ({ listeners }, site) => site.plain(listeners[0]?.log().split('\n')[0] ?? ''),
      expected: 'peer from outside',
    },
    {
      name: 'the port of a removed container closes although iptables cannot list the nat table',
      async act({ blue, host }, site) {
        const rule = 'ip nat POSTROUTING';
        const added = await shell(host, `nft -ae add rule ${rule} oifname '{ "wg0", "wg1" }' masquerade`);
        site.atEnd(() => shell(host, `nft delete rule ${rule} handle ${/handle (\d+)/.exec(added)?.[1]}`));
        await site.far.docker('rm', '-f', 'next');
        await site.run('private', blue, { far: true, args: [`--ip=${blue.ipv4}0.11`] });
      },
      observe: async ({ blue, host }, site) => [
        await site.fetchFrom(host, `${blue.ipv4}0.11`),
        await site.fetchFrom(site.lab.outside, `${host.ipv4}:8080`),
      ],
      expected: ['private', 'failed'],
    },
  ],
);

export const HOST: readonly Scenario[] = [unusualHost];
