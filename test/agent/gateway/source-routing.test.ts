/** Whose containers get rules of their own, and what the doctor says when one cannot have them. */
import { mock } from 'node:test';
import t from 'tap';
import { until } from '../../../agent/demo/process.ts';
import type { EndpointRecord } from '../../../agent/docker/driver/driver-store.ts';
import { SourceRouting } from '../../../agent/gateway/source-routing.ts';
import type { NamedContainer } from '../../../agent/names/feature.ts';
import { SocketSource } from '../../../agent/io/socket-source.ts';
import type { NetworkDefinition } from '../../../agent/networks/interface.ts';

const NETWORK: NetworkDefinition = {
  id: 'front',
  name: 'front',
  vni: 5000,
  subnet: '10.55.0.0/16',
  gateway: '10.55.0.1',
  mtu: 1450,
  encrypted: false,
  internal: false,
  labels: { 'overlayd.mesh': 'true' },
  createdBy: 'a',
};

const container = (name: string, isElsewhere: boolean): NamedContainer => ({
  id: name,
  name,
  // There is none: what tries to enter it fails.
  namespace: `${t.testdirName}/${name}`,
  run: 1,
  networks: [{ overlay: 'front', name: 'front', endpoint: 'e1' }],
  searchOrder: [],
  isElsewhere,
});

void t.test('containers on several networks', async (sub) => {
  const endpoint: EndpointRecord = {
    id: 'e1',
    network: 'n1',
    overlay: 'front',
    ifName: 'ovle1',
    mac: '02:42:0a:37:00:02',
    ips: ['10.55.0.2'],
    claimed: [],
    sinceMs: 0,
  };
  mock.timers.enable({ apis: ['setInterval'] });
  sub.teardown(() => mock.timers.reset());
  let exits: (4 | 6)[] = [];
  const routing = new SourceRouting(
    { endpoints: new Map([['e1', endpoint]]), network: () => NETWORK, exitsOf: () => exits },
    new SocketSource(`${t.testdirName}/no-helper.sock`),
  );
  routing.setContainers([container('single', false), container('web', true)]);
  exits = [4];
  sub.strictSame(routing.findings(), [], 'without a way out there is nothing to set');
  mock.timers.tick(10_000);
  await until('it was tried', 5_000, () => routing.findings().length > 0);
  const [finding, ...others] = routing.findings();
  sub.match(finding, { check: 'published-ports', severity: 'warn', what: /container "web" is on several/ });
  sub.match(finding?.cure, /overlayd-names\.socket/);
  sub.strictSame(others, [], 'one on a single network is left alone');
  routing.setContainers([]);
  sub.strictSame(routing.findings(), []);
  routing.close();
});
