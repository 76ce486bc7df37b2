/** Networks that a host reads without taking part. */
import t from 'tap';
import { toHex } from '../../../../proto/bytes.ts';
import { TABLE } from '../../../../proto/state/interface.ts';
import { decodeInterest, interestKey } from '../../../../proto/state/values/interest.ts';
import { WEB, directoryOf, localHost } from './local-host.ts';

void t.test('a host on a routed network reads the others, as long as it is there', async (test) => {
  const host = await localHost(test, directoryOf(test));
  const { endpoints, networks, dataplane, joined } = host;
  const labels = { 'overlayd.routed': 'true' };
  const [blue, red] = [
    await networks.create({ name: 'blue', subnet: '10.43.0.0/24', labels }),
    await networks.create({ name: 'red', subnet: '10.44.0.0/24', labels }),
  ];
  await networks.create({ name: 'plain', subnet: '10.45.0.0/24' });
  test.same(host.interests(), [4_096], 'nothing is here');
  const isReading = ({ vni }: { readonly vni: number }): boolean | undefined => {
    const [own] = host.state.claims(0, TABLE.interest, toHex(interestKey(vni)));
    return own && decodeInterest(own.value).isReading === true;
  };
  const state = (): unknown => [isReading(blue), isReading(red), dataplane.networks.size];
  await endpoints.create(WEB);
  test.same(state(), [false, true, 3]);
  test.same(joined.list().length, 2, 'it takes part in blue');
  const [read] = joined.passive();
  test.equal(read?.definition.name, 'red');
  await endpoints.create({
    ...WEB,
    id: 'e2',
    network: 'red',
    link: { tap: 'ovd-test-e2' },
    ips: ['10.44.0.2'],
  });
  test.same(state(), [false, false, 3]);
  test.equal(joined.get(red.id)?.index, read?.index, 'nothing was interrupted');
  await endpoints.remove('e1');
  test.same(state(), [true, false, 3]);
  test.same(host.records(blue.vni), [], 'what it had there is withdrawn');
  const late = await networks.create({ name: 'late', subnet: '10.46.0.0/24', labels });
  test.equal(isReading(late), undefined, 'half of the room is for networks to join');
  await networks.remove('blue', { force: false });
  test.same([isReading(blue), isReading(late)], [undefined, true], 'readers keep no network alive');
  await endpoints.remove('e2');
  test.same([host.interests(), [...dataplane.networks.values()]], [[4_096], [4_096]]);
});

void t.test('a host reads the networks whose ports it opens, without a container there', async (test) => {
  const labels = { 'overlayd.mesh': 'true' };
  const reads = async (encrypted: boolean, more: Parameters<typeof localHost>[2]): Promise<boolean> => {
    const { networks, joined } = await localHost(test, directoryOf(test), more);
    await networks.create({ name: 'plain' });
    await networks.create({ name: 'front', labels, encrypted });
    joined.updateTracked();
    return joined.passive().length === 1;
  };
  test.ok(await reads(false, { isIngress: true }));
  test.ok(await reads(true, { isIngress: true, seals: true }));
  test.notOk(await reads(true, { isIngress: true }), 'it has no keys for an encrypted one');
  test.notOk(await reads(false, {}), '--ingress off');
});
