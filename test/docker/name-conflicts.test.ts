/** The log, the doctor and `explain` report unrelated containers of Compose under one name. */
import { until } from '../../agent/demo/process.ts';
import { SHOP, compose, composeTest, createNetwork, startShop } from '../drills/compose-hosts.ts';
import type { Project } from '../drills/compose-hosts.ts';
import { runDrill } from '../drills/drill.ts';

const WAIT_MS = 45_000;
/** The container's name does not show its project. */
const STAGING: Project = { name: 'staging', services: { db: { container_name: 'postgres' } } };

composeTest('unrelated containers under one name', async (t) => {
  const { hosts, h1, h2, works } = await startShop(t);
  const explain = (from = 'web'): Promise<string> => h1.type(`overlayd explain ${from} db --port 80`);
  const logged = (text: RegExp): Promise<unknown> =>
    until(`both hosts log ${text}`, WAIT_MS, () => hosts.daemons.every((daemon) => text.test(daemon.log())));

  await t.test('Compose starts a second database on the host of its client', (sub) =>
    runDrill(sub, {
      check: 'duplicate-name',
      what: /"db".*: "shop.db.1" on h1, "shop.db.1" on h2$/,
      at: h2,
      others: [h1],
      works,
      mishap: async () => {
        await compose(h2, SHOP, 'up -d web');
        await logged(/warn.*have the same name.*shop.db.1/i);
        const warning = /^Warning: .*"db" .*: "shop.db.1" on h1, "shop.db.1" on h2\.\nFix: /m;
        for (const from of ['web', '203.0.113.7']) sub.match(await explain(from), warning, from);
      },
      follow: (fix) => fix.type(/^docker rm/),
    }),
  );

  await t.test('another project has a service of the same name', (sub) =>
    runDrill(sub, {
      check: 'duplicate-name',
      what: /"postgres" on h1 \(project staging\), "shop.db.1" on h1 \(project shop\)$/,
      at: h2,
      others: [h1],
      works,
      mishap: async () => {
        await compose(h1, STAGING, 'up -d');
        await logged(/warn.*different projects.*postgres/i);
        sub.match(await explain(), /^Warning: .* different projects: .*"postgres" on h1/m);
      },
      follow: async (fix) => {
        await createNetwork(fix, h1, 'staging');
        await fix.do(/name it in the Compose file of one project, and start that project again/, () =>
          compose(h1, { ...STAGING, network: 'staging' }, 'up -d'),
        );
      },
    }),
  );
  t.notMatch(await explain(), /Warning/);
});
