/** A restarted host can tell whether the records of other hosts have arrived. */
import t from 'tap';
import { TABLE } from '../../../../proto/state/interface.ts';
import { encodeEndpoint } from '../../../../proto/state/values/endpoint.ts';
import { macKey, macKeyHex } from '../../../../proto/state/values/mac.ts';
import { testSeed } from '../../../seed.ts';
import { Cluster } from '../cluster.ts';

const VNI = 4096;
const MAC = 0x02_00_00_00_00_01;

void t.test('records count as received only when they are visible, or when there are none', async (test) => {
  const cluster = new Cluster(testSeed(), {});
  for (const name of ['a', 'b', 'c']) cluster.start(name, [VNI]);
  cluster.meet();
  const value = encodeEndpoint({ mobility: 0, ips: [], flags: 0, name: 'web' });
  cluster.state('b').put(cluster.now, VNI, TABLE.endpoint, macKey(MAC), value);
  cluster.run(3_000);
  cluster.crash('a');
  cluster.start('a', [VNI]);
  const a = cluster.state('a');
  test.notOk(a.hasRecordsOf(VNI, 'b'));
  cluster.meet();
  let wasEarly = false;
  for (let step = 0; step < 1_000 && !a.hasAllRecords(); step++) {
    cluster.run(10);
    wasEarly ||= a.hasRecordsOf(VNI, 'b') && a.claims(VNI, TABLE.endpoint, macKeyHex(MAC)).length === 0;
  }
  test.notOk(wasEarly);
  test.ok(a.hasAllRecords(), 'although c has no endpoint to send');
  test.equal(a.claims(VNI, TABLE.endpoint, macKeyHex(MAC)).length, 1);
  test.notOk(a.hasRecordsOf(VNI, 'unknown'));
});
