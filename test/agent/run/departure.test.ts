/** A daemon that stops leaves the cluster only if nothing depends on its return. */
import t from 'tap';
import type { JoinedNetwork } from '../../../agent/overlay/networks/local/joined.ts';
import { announceDeparture } from '../../../agent/run/layers/overlay.ts';

const TAP_MAC = 1;

async function stop({
  macs = [TAP_MAC],
  hasMeshPorts = false,
  isCopy = false,
  removeTaps = false,
}): Promise<string | undefined> {
  let announced: string | undefined;
  await announceDeparture({
    gossip: {
      leave: async (keepsRecords) => void (announced = keepsRecords ? 'leave, keep records' : 'leave'),
      announceStop: async () => void (announced = 'stop'),
    },
    joined: { list: () => [{ vni: 7, tapMac: TAP_MAC } as JoinedNetwork] },
    reconciler: {
      locals: (_vni, _most, except) => ({ count: macs.filter((mac) => mac !== except).length, first: [] }),
    },
    hasMeshPorts: () => hasMeshPorts,
    isCopy: () => isCopy,
  }).close?.({ removeTaps });
  return announced;
}

void t.test('what a daemon announces when it stops', async (test) => {
  const macs = [TAP_MAC, 2];
  test.equal(await stop({}), 'leave', "the host's own MAC is no container");
  test.equal(await stop({ macs }), 'stop');
  test.equal(await stop({ hasMeshPorts: true }), 'stop', 'an ingress host without containers');
  test.equal(await stop({ macs, removeTaps: true }), 'leave', 'the containers lose their interfaces');
  test.equal(await stop({ macs, isCopy: true }), 'leave, keep records');
});
