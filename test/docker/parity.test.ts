/**
 * Runs each scenario of `parity/table.ts` on overlayd with all containers on one host, and across two hosts.
 * Each run must give the results that the table states. OVERLAYD_PARITY selects rows (parity/run.ts).
 *
 * A third run, on a Docker bridge network, checks the table against Docker. The run across two hosts gates a
 * change, and the soak suite has all three. Use `OVERLAYD_PARITY=.` after a change of the table.
 */
import { DriverHosts, dockerTest } from './driver-hosts.ts';
import { runScenario, startOutsideDns } from './parity/run.ts';
import { PLACEMENTS, Site } from './parity/site.ts';
import type { Lab } from './parity/site.ts';
import { TABLE } from './parity/table.ts';

/** The other subjects do not depend on the version of Docker, so they run on the newer engine only. */
const SUBJECTS_ON_DOCKER_20 = new Set(['names', 'events', 'application ports']);

dockerTest('overlayd behaves like a bridge network', async (t) => {
  const hosts = await DriverHosts.start(t, { hosts: 2, dockerd: { liveRestore: true } });
  await startOutsideDns(t, hosts.engines);
  const version = Number.parseInt((await hosts.engine(0).query<{ Version: string }>('/version')).Version, 10);
  const lab: Lab = { hosts, outside: hosts.testbed.addHost(), dnsServersOf: async () => ['127.0.0.11'] };
  let checked = 0;
  for (const [subject, scenarios] of Object.entries(TABLE)) {
    if (version === 20 && !SUBJECTS_ON_DOCKER_20.has(subject)) continue;
    for (const scenario of scenarios) {
      const rows = scenario.rows.filter(
        ({ docker: { from = 0, below = Infinity } = {} }) => version >= from && version < below,
      );
      for (const placement of PLACEMENTS)
        checked += await runScenario(t, new Site(lab, placement), subject, { ...scenario, rows });
    }
  }
  t.ok(checked > 0, `${checked} results were checked`);
});
