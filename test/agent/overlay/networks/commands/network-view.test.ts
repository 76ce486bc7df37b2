/** What is seen of networks, and of what is not known: nothing made up. */
import tap from 'tap';
import { FdbView } from '../../../../../agent/overlay/networks/commands/fdb-view.ts';
import type { FdbViewParts } from '../../../../../agent/overlay/networks/commands/fdb-view.ts';
import { NetworkView } from '../../../../../agent/overlay/networks/commands/network-view.ts';
import type { NetworkViewParts } from '../../../../../agent/overlay/networks/commands/network-view.ts';
import { localHost } from '../local-host.ts';

void tap.test('MACs of a network that this host takes no part in are not known', async (t) => {
  const host = await localHost(t, t.testdir({}));
  host.definitions.creation.create({ name: 'blue' });
  const parts = {
    definitions: host.definitions,
    state: host.state,
    swim: { self: { name: 'a' } },
    joined: () => host.joined.list(),
    networks: () => host.joined.list(),
    reconciler: { view: { endpoints: () => [] } },
    dataplane: host.dataplane,
    running: { now: { nodeName: 'a', staticPeers: [] } },
  };
  const fdb = new FdbView(parts as unknown as FdbViewParts);
  const view = new NetworkView({ ...parts, macs: () => fdb.countsByVni() } as unknown as NetworkViewParts);
  const networks = new Map(view.list().map((network) => [network.name, network]));
  t.match(networks.get('blue'), { name: 'blue', peers: 0, macs: undefined });
  networks.delete('blue');
  t.strictSame(
    [...networks.values()].map(({ macs }) => macs),
    [0],
    'of this one it is',
  );
});
