/** Drills for the further fixes of unrelated containers under one name. */
import { until } from '../../agent/demo/process.ts';
import { SHOP, compose, composeTest, createNetwork, startShop } from '../drills/compose-hosts.ts';
import type { Project } from '../drills/compose-hosts.ts';
import { runDrill } from '../drills/drill.ts';

const WAIT_MS = 45_000;
const STAGING: Project = { name: 'staging', services: { db: { container_name: 'postgres' } } };

composeTest('the other fixes', async (t) => {
  const { hosts, h1, h2, works } = await startShop(t);
  const onH2 = { at: h2, others: [h1], works };

  await t.test('a project renames its service, after both daemons have restarted', (sub) =>
    runDrill(sub, {
      check: 'duplicate-name',
      what: /"postgres" on h1 \(project staging\)/,
      ...onH2,
      mishap: async () => {
        await compose(h1, STAGING, 'up -d');
        for (const index of [0, 1]) {
          await hosts.stopDaemon(index);
          await hosts.restartDaemon(index);
        }
        await until('the new daemon warns', WAIT_MS, () => hosts.daemon(1).log().includes('project staging'));
      },
      follow: (fix) =>
        fix.do(/rename the service in one of them/, async () => {
          await compose(h1, STAGING, 'down');
          await compose(h1, { ...STAGING, services: { 'staging-db': {} } }, 'up -d');
        }),
    }),
  );

  await t.test('a second copy moves to another network', (sub) =>
    runDrill(sub, {
      check: 'duplicate-name',
      what: /"shop.db.1" on h2/,
      ...onH2,
      mishap: () => compose(h2, SHOP, 'up -d db'),
      follow: async (fix) => {
        await createNetwork(fix, h2, 'second');
        await fix.do(/move one of them there/, () => compose(h2, { ...SHOP, network: 'second' }, 'up -d db'));
      },
    }),
  );

  await t.test('replicas are declared', (sub) => {
    const start = (labels: readonly string[]): Promise<unknown> =>
      Promise.all(
        [h1, h2].map((at) => compose(at, { name: 'pool', services: { api: { labels } } }, 'up -d')),
      );
    return runDrill(sub, {
      check: 'duplicate-name',
      what: /"pool.api.1" on h1, "pool.api.1" on h2/,
      ...onH2,
      mishap: () => start([]),
      works: () => h2.succeeds('overlayd doctor'),
      follow: (fix) => fix.do(/the label (\S+)NAME,/, ([, key]) => start([`${key}api`])),
    });
  });

  const recreation = { isOver: false, checks: new Set<string>() };
  const recreated = compose(h1, SHOP, 'up -d --force-recreate db').finally(() => (recreation.isOver = true));
  while (!recreation.isOver) for (const { check } of await h2.doctor()) recreation.checks.add(check);
  await recreated;
  t.notOk(recreation.checks.has('duplicate-name'), 'a container that Compose recreates is not reported');
});
