/** `overlayd leave`: leaves the cluster, and with `--forget` deletes this host's membership and keys. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Command } from 'commander';
import { ApiClient } from '../../../platform/api/client.ts';
import { clientVerb, withClient } from '../../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../../platform/cli/client-command.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { printJson } from '../../../platform/cli/output.ts';
import { gossipApi } from '../../gossip/api.ts';
import { clusterApi } from '../api.ts';
import { forgetCluster } from '../forget.ts';
import { absenceOf, stateDirOption, untilAnswers, withStoppedState } from './daemon-access.ts';
import type { DaemonPlace } from './daemon-access.ts';

const POLL_MS = 100;

interface LeaveOptions extends ClientOptions, DaemonPlace {
  readonly forget?: true;
  readonly force?: true;
}

export function leaveCommand(context: CliContext): Command {
  return clientVerb('leave', 'leave the cluster; the daemon keeps running on its own', [
    'overlayd leave',
    'overlayd leave && overlayd join 192.0.2.1',
    'overlayd leave --forget',
  ])
    .option('--forget', 'also delete the membership and all keys; the host then needs a token or "init"')
    .option('--force', 'with --forget: also on the last permanent administrator of a cluster with workers')
    .addOption(stateDirOption())
    .action(async (options: LeaveOptions) => {
      if (options.forget === true) await forget(context, options);
      else await withClient(options.socket, (client) => client.ask(gossipApi.leave));
      const more = options.forget === true ? ', and deleted the membership and the keys of this host' : '';
      if (options.output === 'json') printJson(context, { left: true });
      else context.out(`left the cluster${more}\n`);
    });
}

async function forget(context: CliContext, place: LeaveOptions): Promise<void> {
  const forgetStopped = async (stateDir: string): Promise<void> => {
    // Loaded on demand, because it needs the cryptography.
    if (place.force !== true) await (await import('../last-administrator.ts')).checkStoppedHost(stateDir);
    forgetCluster(stateDir);
  };
  const client = new ApiClient(place.socket);
  const absence = await absenceOf(client);
  if (absence !== undefined && (await withStoppedState(context, place, absence, forgetStopped))) return;
  await untilAnswers(client);
  await client.ask(clusterApi.forget, place.force && { query: { force: 'true' } });
  // The daemon restarts. The next command must reach the new run.
  while (await isRestartPending(client)) await sleep(POLL_MS);
  await untilAnswers(client);
}

function isRestartPending(client: ApiClient): Promise<boolean> {
  return client.ask(clusterApi.show).then(
    ({ restarting }) => restarting === true,
    () => false,
  );
}
