/** Published ports, the gateway and outbound access. */
import { DIFFERENCES } from './differences.ts';
import { GATEWAY } from './gateway.ts';
import { scenario } from './scenario.ts';
import type { Scenario } from './scenario.ts';

const published = scenario(
  'published port',
  async (site) => {
    const blue = await site.network('blue');
    const [client, web] = await Promise.all([
      site.run('client', blue),
      site.run('web', blue, { far: true, args: ['-p', '8080:80', '-p', '127.0.0.1:8081:80'] }),
    ]);
    return { blue, client, web, host: site.far.host };
  },
  [
    {
      name: 'the port answers another machine, the host, another container and the container itself',
      observe: ({ client, web, host }, site) =>
        Promise.all([
          site.fetchFrom(site.lab.outside, `${host.ipv4}:8080`),
          site.fetchFrom(host, `${host.ipv4}:8080`),
          site.fetchFrom(host, '127.0.0.1:8080'),
          site.fetch(client, `${host.ipv4}:8080`, 1),
          site.fetch(web, `${host.ipv4}:8080`, 1),
        ]),
      expected: ['web', 'web', 'web', 'web', 'web'],
    },
    {
      name: 'a port on 127.0.0.1 answers the host only',
      observe: ({ host }, site) =>
        Promise.all([
          site.fetchFrom(host, '127.0.0.1:8081'),
          site.fetchFrom(site.lab.outside, `${host.ipv4}:8081`),
        ]),
      expected: ['web', 'failed'],
    },
    {
      name: 'docker port lists the port',
      observe: async (_, site) => (await site.far.docker('port', 'web')).includes(':8080'),
      expected: true,
      differs: { by: DIFFERENCES.reportedPorts, overlayd: false },
    },
    {
      name: 'a network is created with --ip-range',
      observe: (_, site) =>
        site.network('ranged', { args: ({ ipv4 }) => [`--ip-range=${ipv4}5.0/24`] }).then(
          () => 'created',
          (error: Error) =>
            /docker network create .*: .*--ip-range/.test(error.message) ? 'refused' : error,
        ),
      expected: 'created',
      differs: { by: DIFFERENCES.ipRange, overlayd: 'refused' },
    },
  ],
);

export const PORTS: readonly Scenario[] = [published, ...GATEWAY];
