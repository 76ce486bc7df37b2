/** One row of the table in test/soak/home-layouts.test.ts. */
import tap from 'tap';
import { netnsTest } from './guard.ts';
import { HomeCluster } from './home-layouts.ts';
import { HOME_PROGRAMS } from './homes.ts';

tap.setTimeout(900_000);

netnsTest(
  'the neighbour of a host with forwarded ports uses the LAN after a restart',
  HOME_PROGRAMS,
  async (t) => {
    const cluster = await HomeCluster.form(t, { roles: ['s', 'a', 'b'], forwarded: 'a' });
    await cluster.check('joining');
    await cluster.restart('b');
    await cluster.check('a restart');
  },
);
