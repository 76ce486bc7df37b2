/** The age of the heartbeat, which /healthz and the watchdog use. */
import t from 'tap';
import type { PacketThread } from '../../../../agent/datapath/dataplane/supervisor/thread-handle.ts';
import { ThreadKeeper } from '../../../../agent/datapath/dataplane/supervisor/thread-keeper.ts';
import { silentLog } from '../../platform/api/fake-view.ts';

void t.test('a dead packet thread counts as stalled until its replacement runs', async (test) => {
  const thread = { commands: { push: () => undefined }, control: { heartbeatAgeMs: () => 30 } };
  let onReplaced = (): void => undefined;
  const replaced = new Promise<void>((resolve) => (onReplaced = resolve));
  const keeper = new ThreadKeeper({
    start: async () => thread as unknown as PacketThread,
    rows: () => [],
    onReplaced,
    onFailure: (error) => test.error(error),
    log: silentLog,
  });
  await keeper.start();
  test.equal(keeper.heartbeatAgeMs(1_000), 30);
  keeper.replace(1_000);
  test.equal(keeper.heartbeatAgeMs(7_000), 6_000);
  await replaced;
  test.equal(keeper.heartbeatAgeMs(7_100), 30);
});
