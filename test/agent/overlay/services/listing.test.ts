/** The rows of `overlayd services`. */
import tap from 'tap';
import { listServices } from '../../../../agent/overlay/services/listing.ts';
import type { Winner } from '../../../../proto/view/network-table.ts';

const replicaOn = (owner: string): Winner => ({ owner, name: 'shop-web-1', held: false, ips: [] });

void tap.test('replicas with one name are sorted by host, whichever was learnt first', async (t) => {
  for (const learnt of [
    ['a', 'b'],
    ['b', 'a'],
  ]) {
    const [service] = listServices('shop', learnt.map(replicaOn), new Map(), undefined);
    const hosts = service?.members.map(({ host }) => host);
    t.strictSame(hosts, ['a', 'b']);
  }
});
