import t from 'tap';
import { vniResolverOf } from '../../../proto/networks/vni-resolver.ts';
import { configuredId, resolveNetworks } from '../../../proto/networks/resolve.ts';
import { encodeInterest } from '../../../proto/state/values/interest.ts';
import type { MadeNetwork, NetworkValue } from '../../../proto/state/values/network.ts';

const BLUE: NetworkValue = { name: 'blue', vni: 7, subnet: '', gateway: '', mtu: 1_450, encrypted: false };
const RED = 'cc'.repeat(16);
const made: MadeNetwork = {
  ...BLUE,
  name: 'red',
  made: {
    id: RED,
    creator: 'a',
    hlc: 9n,
    revision: 0,
    subnet6: '',
    gateway6: '',
    internal: false,
    labels: {},
    chosen: { vni: false, subnet: false, mtu: true },
  },
};
const says = (id: string | undefined): Uint8Array =>
  id === undefined ? new Uint8Array(0) : encodeInterest({ id, isAttached: false, endpoints: 1, names: [] });

void t.test('resolves the VNIs of hosts to networks', async (test) => {
  const configured = [
    { owner: 'b', hlc: 1n, value: BLUE },
    { owner: 'c', hlc: 2n, value: { ...BLUE, name: 'navy' } },
    { owner: 'd', hlc: 3n, value: { ...BLUE, subnet: '10.9.0.0/24' } },
  ];
  const resolve = vniResolverOf(resolveNetworks({ made: [made], configured, uses: [] }));
  test.equal(resolve(7, 'b', says(undefined)), resolve(7, 'c', says(undefined)), 'configurations go by VNI');
  test.equal(
    resolve(7, 'd', says(undefined)),
    undefined,
    'one whose definition does not stand means the VNI',
  );
  test.equal(
    resolve(7, 'x', says(configuredId(BLUE))),
    resolve(7, 'b', says(undefined)),
    'an endpoint elsewhere',
  );
  test.equal(resolve(7, 'a', says(RED)), RED);
  test.not(resolve(7, 'a', says(RED)), resolve(7, 'b', says(undefined)), 'a made one is another');
  test.equal(resolve(7, 'z', says('ee'.repeat(16))), 'ee'.repeat(16), 'not heard of yet: nobody else');
  test.equal(resolve(7, 'z', says(undefined)), undefined);
  test.equal(resolve(7, 'z', Uint8Array.of(1, 2)), undefined, 'what does not decode says nothing');
});

void t.test('a network that was created and configured alike is one network', async (test) => {
  const value = { ...BLUE, name: 'red' };
  const resolve = vniResolverOf(
    resolveNetworks({ made: [made], configured: [{ owner: 'b', hlc: 1n, value }], uses: [] }),
  );
  test.equal(resolve(7, 'b', says(undefined)), resolve(7, 'a', says(RED)));
  test.equal(resolve(7, 'x', says(configuredId(value))), RED);
});
