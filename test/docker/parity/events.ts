/** How names and backends follow the events and states of containers. */
import { scenario } from './scenario.ts';
import type { Scenario } from './scenario.ts';

const oneContainer = scenario(
  'one container',
  async (site) => {
    const blue = await site.network('blue');
    const [client, shop] = await Promise.all([
      site.run('client', blue),
      site.run('shop', blue, { far: true, args: ['--network-alias', 'store'] }),
    ]);
    return { blue, client, shop };
  },
  [
    {
      name: 'start',
      observe: ({ client }, site) => site.lookUpAll(client, 'shop', 'store'),
      expected: ['shop', 'shop'],
    },
    {
      name: 'destroy',
      act: (_, site) => site.far.docker('rm', '-f', 'shop'),
      observe: ({ client }, site) => site.lookUpAll(client, 'shop', 'store'),
      expected: ['forwarded', 'forwarded'],
    },
  ],
);

export const EVENTS: readonly Scenario[] = [oneContainer];
