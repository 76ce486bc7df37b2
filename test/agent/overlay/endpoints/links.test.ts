/** An endpoint whose TAP another process uses is kept until the TAP can be removed. */
import tap from 'tap';
import { Links } from '../../../../agent/overlay/endpoints/links.ts';
import type { LinksOptions } from '../../../../agent/overlay/endpoints/links.ts';
import { WEB } from '../networks/local-host.ts';
import { recordingLog } from '../../recording-log.ts';

for (const isNetworkKnown of [true, false]) {
  void tap.test(
    `a busy TAP on a network that is ${isNetworkKnown ? 'known' : 'still unknown'}`,
    async (t) => {
      const world = { isBusy: true, sweeps: 0, isJoined: false };
      const network = isNetworkKnown ? { id: 'n1', index: 1, vni: 7, name: 'blue' } : undefined;
      const changed = { watch: () => () => undefined };
      const { log, lines } = recordingLog();
      const links = new Links({
        portPolicy: () => undefined,
        networks: {
          joined: { changed, byIndex: () => network },
          local: {
            changed,
            isGone: () => false,
            find: () => network,
            joinedAs: () => network,
            join: () => {
              world.isJoined = true;
              return network;
            },
            leave: () => (world.isJoined = false),
          },
          ports: {
            open: () => {
              throw new Error('it is in use');
            },
            isHeld: () => true,
            removeLeftover: async () => ++world.sweeps > 0 && !world.isBusy,
          },
        },
        dataplane: { events: { watch: () => () => undefined } },
        reconciler: { withdraw: () => undefined },
        log,
      } as unknown as LinksOptions);
      links.restore([{ ...WEB, sinceMs: 0 }]);
      t.equal(lines.length, isNetworkKnown ? 1 : 0);
      if (isNetworkKnown) t.match(lines[0], { fields: { err: { message: 'it is in use' } } });
      await t.rejects(links.close(WEB.id), { code: 'OVL_TAP_BUSY', hint: /Stop the process/ });
      t.equal(world.isJoined, isNetworkKnown, 'the host stays attached');
      world.isBusy = false;
      await links.close(WEB.id);
      t.strictSame([world.sweeps, world.isJoined], [2, false], 'the endpoint was kept, so it is tried again');
      await links.close(WEB.id);
      t.equal(world.sweeps, 2, 'the endpoint is forgotten');
    },
  );
}
