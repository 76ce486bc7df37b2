/** The gateway address, and published ports of a container with two gateways. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { DIFFERENCES } from './differences.ts';
import { scenario } from './scenario.ts';
import type { Scenario } from './scenario.ts';

const given = scenario(
  'given gateway',
  async (site) => {
    const { host } = site.far;
    const shop = await site.network('shop', {
      ipv6: true,
      args: ({ ipv4, ipv6 }) => [`--gateway=${ipv4}255.254`, `--gateway=${ipv6}fe`],
    });
    writeFileSync(join(host.scratch, 'index.html'), 'host\n');
    site.keep(host.spawn(['busybox', 'httpd', '-f', '-p', '8090', '-h', host.scratch]));
    const web = await site.run('web', shop, { far: true, args: ['-p', '8080:80'] });
    return { web, host, gateway: `${shop.ipv4}255.254`, gateway6: `[${shop.ipv6}fe]` };
  },
  [
    {
      name: 'the container has outbound access, and its port is open',
      observe: async ({ web, host }, site) => [
        (await web.exec(['ping', '-n', '-c1', '-W3', site.lab.outside.ipv4])).status,
        await site.fetchFrom(site.lab.outside, `${host.ipv4}:8080`),
      ],
      expected: [0, 'web'],
    },
    {
      name: 'the gateway address reaches the host and its published ports',
      observe: ({ web, gateway, gateway6 }, site) =>
        Promise.all(
          [gateway, gateway6].flatMap((to) =>
            [8090, 8080].map((port) => site.fetch(web, `${to}:${port}`, 1)),
          ),
        ),
      expected: ['host', 'web', 'host', 'web'],
    },
    {
      name: 'the host has the gateway address',
      observe: async ({ host, gateway }) => host.ip('-4', 'addr').includes(` ${gateway}/`),
      expected: true,
      differs: { by: DIFFERENCES.gatewayAddress, overlayd: false },
    },
  ],
);

const split = scenario(
  'two gateways',
  async (site) => {
    const blue = await site.network('blue');
    const dual = await site.network('dual', { ipv6: true });
    const web = await site.run('web', blue, { args: ['-p', '8080:80'] });
    return { web, dual, host: site.near.host };
  },
  [
    {
      name: 'a port answers over IPv4 and IPv6 when a network with lower priority provides IPv6',
      docker: { from: 28 },
      act: ({ web, dual }, site) => site.connect(web, dual, '--gw-priority=-1'),
      observe: ({ host }, site) =>
        Promise.all(
          [host.ipv4, `[${host.ipv6}]`].map((to) => site.fetchFrom(site.lab.outside, `${to}:8080`)),
        ),
      expected: ['web', 'web'],
    },
    {
      name: 'and after that network is disconnected',
      docker: { from: 28 },
      act: ({ web, dual }) => web.engine.docker('network', 'disconnect', dual.name, web.name),
      observe: ({ host }, site) =>
        Promise.all(
          [host.ipv4, `[${host.ipv6}]`].map((to) => site.fetchFrom(site.lab.outside, `${to}:8080`)),
        ),
      expected: ['web', 'web'],
    },
  ],
);

export const GATEWAY: readonly Scenario[] = [given, split];
