/**
 * A decision is reported only after it is stored, and it reaches the other hosts. test/soak has all
 * combinations of faults.
 */
import tap from 'tap';
import { ROUTE_SPECS } from '../../../agent/run/routes.ts';
import { KEYRING, MEMBERSHIP, NETWORKS, checkDecisions } from '../support/commands/decision-table.ts';
import { netnsTest } from '../support/guard.ts';

tap.setTimeout(1_200_000);

/** The routes that write, but make no lasting decision of their own. */
const EXEMPT = {
  'POST /v1/join': 'lasts until a restart',
  'POST /v1/leave': 'lasts until a restart',
  'POST /v1/peers/:name/ping': 'changes nothing',
  'DELETE /v1/docker/networks': 'changes only Docker on this host',
  'POST /v1/doctor/others': 'changes nothing',
  'POST /v1/mesh-ports/check': 'changes nothing',
  'POST /v1/mesh-ports/confirm': 'changes nothing',
  'POST /v1/previews/create': 'changes nothing',
  'POST /v1/previews/update/:name': 'changes nothing',
  'POST /v1/previews/publish/:name': 'changes nothing',
  'POST /v1/mesh-ports/claim': 'concerns only this host; occupied-ports.test.ts has its failed write',
  'POST /v1/draining/replacements': 'changes nothing',
  'POST /v1/draining/confirm': 'changes nothing',
  'POST /v1/draining/connections': 'only resets connections',
  'POST /v1/cni': 'calls the attach API',
  'POST /v1/netavark': 'calls the attach API',
};

void tap.test('the table has every route that changes the cluster', async (t) => {
  const textOf = ({ method, path }: { method: string; path: string }): string => `${method} ${path}`;
  const tested = [...MEMBERSHIP, ...KEYRING, ...NETWORKS].map(({ route }) => textOf(route));
  const writing = ROUTE_SPECS.filter(({ method }) => method !== 'GET').map(textOf);
  t.same([...new Set([...tested, ...Object.keys(EXEMPT)])].sort(), writing.sort());
});

netnsTest(
  'each command with a full disk, some with a crash, on a host that is years ahead',
  ['ping', 'unshare'],
  (t) => checkDecisions(t, { years: 5, fullDisk: true, kill: 'every third' }),
);
