/** Names that several containers share. */
import { DIFFERENCES } from './differences.ts';
import { scenario } from './scenario.ts';
import type { Scenario } from './scenario.ts';

const replicas = scenario(
  'replicas',
  async (site) => {
    const blue = await site.network('blue');
    const args = ['--network-alias', 'web'];
    const [client, web1, web2] = await Promise.all([
      site.run('client', blue),
      site.run('web1', blue, { args }),
      site.run('web2', blue, { far: true, args }),
    ]);
    return { blue, client, web1, web2 };
  },
  [
    {
      name: 'the shared name resolves',
      observe: ({ client }, site) => site.lookUpAll(client, 'web', 'tasks.web'),
      expected: ['web1 web2', 'forwarded'],
      differs: { by: DIFFERENCES.virtualIp, overlayd: ['virtual IP', 'web1 web2'] },
    },
    {
      name: 'requests reach every replica',
      observe: ({ client }, site) => site.fetch(client, 'web'),
      expected: 'web1 web2',
    },
  ],
);

export const SERVICES: readonly Scenario[] = [replicas];
