/** Runs the real command line against a simulated daemon. */
import type { Test } from 'tap';
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import type { Route, RouteSpec } from '../../agent/platform/api/route.ts';
import { startApi } from '../../agent/platform/api/server.ts';
import { OverlaydError } from '../../agent/platform/base/errors.ts';
import { directoryOf } from '../agent/overlay/networks/local-host.ts';
import { silentLog } from '../agent/platform/api/fake-view.ts';
import { inProcess } from '../agent/platform/cli/overlayd.ts';
import type { Host } from './host.ts';
import type { Operator } from './operator.ts';

/** Returns a function that runs `overlayd networks …` on the host. */
export async function shellOn(test: Test, user: Operator, host: Host) {
  const socket = `${directoryOf(test)}/api.sock`;
  const routes = (Object.values(networksApi) as RouteSpec[]).map((spec): Route => ({
    spec,
    async handle({ body, parameters }) {
      const [result] = await user.on(host, (daemon) =>
        Promise.allSettled([daemon.api(spec, body, parameters['name'])]),
      );
      if (result.status === 'fulfilled') return result.value;
      // A simulated daemon has its own copy of the class.
      const { code, message, hint, exitCode } = result.reason as OverlaydError;
      throw new OverlaydError(code, message, { ...(hint && { hint }), exitCode });
    },
  }));
  const api = await startApi(routes, socket, silentLog);
  test.teardown(() => api.close());

  return (line: string) => inProcess(['networks', ...line.split(' '), '--socket', socket]);
}
