/** Endpoints over ports that only remember: what is in use elsewhere is not forgotten. */
import tap from 'tap';
import type { LocalEndpointOptions } from '../../../agent/endpoints/links.ts';
import { LocalEndpoints } from '../../../agent/endpoints/links.ts';

const SPEC = {
  id: 'e1',
  network: 'n1',
  ifName: 'ovl1',
  mac: '02:42:0a:37:00:02',
  ips: ['10.55.0.2'],
  netns: '/proc/self/ns/net',
};

void tap.test('an endpoint whose TAP somebody else has stays until that can be taken away', async (t) => {
  let isBusy = true;
  const fail = (): never => {
    throw new Error('it is in use');
  };
  const network = { id: 'n1', index: 1, vni: 7, name: 'blue' };
  const endpoints = new LocalEndpoints({
    joined: { byIndex: () => network } as unknown as LocalEndpointOptions['joined'],
    kept: { setFloating: fail },
    ports: {
      open: fail,
      close: fail,
      bind: fail,
      isHeld: () => true,
      sweep: () => Promise.resolve(!isBusy),
    },
    described: () => undefined,
    reconciler: { announce: fail, withdraw: () => undefined, restoreIp: fail },
  });
  t.throws(() => endpoints.retake(network as never, SPEC), { message: 'it is in use' });
  await t.rejects(endpoints.remove(SPEC.id), { code: 'OVL_TAP_BUSY', hint: /Stop the process/ });
  t.match(endpoints.specs(), [{ id: SPEC.id }]);
  isBusy = false;
  await endpoints.remove(SPEC.id);
  t.equal(endpoints.specs().length, 0);

  endpoints.waiting = [SPEC];
  isBusy = true;
  await t.rejects(endpoints.remove(SPEC.id), { code: 'OVL_TAP_BUSY' }, 'its network may be unknown yet');
  t.equal(endpoints.waiting.length, 1);
  isBusy = false;
  await endpoints.remove(SPEC.id);
  t.equal(endpoints.specs().length, 0);
});
