/** After an upgrade, the new commands work with the old daemon until it is restarted. */
import { join } from 'node:path';
import tap from 'tap';
import { startApi } from '../../../../agent/platform/api/server.ts';
import { fakeView, routesOf, scratchDirectory } from '../../platform/api/fake-view.ts';
import { inProcess } from '../../platform/cli/overlayd.ts';
import { recordingLog } from '../../recording-log.ts';
import { rmSync } from 'node:fs';

void tap.test(
  'a daemon without the cluster-wide routes lists what it knows, and the command says so',
  async (t) => {
    const directory = scratchDirectory();
    const socket = join(directory, 'overlayd.sock');
    const routes = routesOf(fakeView()).filter(({ spec }) => !spec.path.startsWith('/v1/cluster/'));
    const api = await startApi(routes, socket, recordingLog().log);
    t.teardown(async () => {
      await api.close();
      rmSync(directory, { recursive: true });
    });
    for (const words of [['containers'], ['services'], ['services', 'inspect', 'web']])
      t.match(await inProcess([...words, '--socket', socket]), {
        status: 0,
        stdout: /overlay/,
        stderr: /not listed.*Restart overlayd/,
      });
  },
);
