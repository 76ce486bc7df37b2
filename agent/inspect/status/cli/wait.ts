/**
 * `overlayd wait`: blocks until a condition holds, for scripts. Also waits for a daemon that is not up yet.
 */
import { InvalidArgumentError } from 'commander';
import type { Command } from 'commander';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ApiClient } from '../../../platform/api/client.ts';
import { canonicalMac } from '../../../platform/config/address.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { clientVerb, withClient } from '../../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../../platform/cli/client-command.ts';
import { EXIT } from '../../../platform/cli/context.ts';
import { parseDuration } from '../../../platform/cli/duration.ts';
import { networksApi } from '../../../overlay/networks/commands/api.ts';
import { statusApi } from '../api.ts';
import type { Condition } from './condition.ts';
import { serviceCondition } from './service-condition.ts';

const POLL_INTERVAL_MS = 100;
const DEFAULT_TIMEOUT = '30s';
const USUAL_ADVICE = 'See "overlayd status" and "overlayd peers", or use a longer --timeout.';
const SERVICE_NAME = /^[\w.-]{1,255}$/;

interface WaitOptions extends ClientOptions {
  readonly for: Condition;
  readonly network?: string;
  readonly timeout?: number;
}

export function waitCommand(): Command {
  return clientVerb('wait', 'wait until a condition holds; exit code 1 on timeout', [
    'overlayd wait --for ready',
    'overlayd wait --for peers=2 --timeout 1m',
    'overlayd wait --for mac=02:42:0a:2a:00:02',
    'overlayd wait --for service=db --network shop',
  ])
    .requiredOption(
      '--for <CONDITION>',
      'ready, peers=N (at least N alive), mac=MAC, or service=NAME (a container of that name on any host is healthy, or runs without a health check; one replica is enough, even an old one during an update)',
      parseCondition,
    )
    .option('--network <NAME>', 'with service=NAME: only this network')
    .option('--timeout <DURATION>', `such as 500ms, 30s or 2m (default: ${DEFAULT_TIMEOUT})`, parseDuration)
    .action(async (options: WaitOptions) => {
      const condition = options.network === undefined ? options.for : onNetwork(options.for, options.network);
      await withClient(options.socket, (client) =>
        waitFor(client, condition, options.timeout ?? parseDuration(DEFAULT_TIMEOUT)),
      );
    });
}

function parseCondition(text: string): Condition {
  const [, name, value] = /^(ready|peers|mac|service)(?:=(.+))?$/.exec(text) ?? [];
  const mac = canonicalMac(value ?? '');
  if (name === 'ready' && value === undefined) {
    return { text, holds: async (client) => (await client.ask(statusApi.status)).ready };
  }
  if (name === 'peers' && /^\d{1,6}$/.test(value ?? '')) return peersCondition(text, Number(value));
  if (name === 'mac' && mac !== undefined) {
    return {
      text,
      holds: async (client) => (await client.ask(networksApi.fdb)).some((entry) => entry.mac === mac),
    };
  }
  if (name === 'service' && value !== undefined && SERVICE_NAME.test(value)) return serviceCondition(value);
  throw new InvalidArgumentError('Expected ready, peers=N, mac=MAC or service=NAME.');
}

function peersCondition(text: string, count: number): Condition {
  let runsAlone = false;
  return {
    text,
    async holds(client) {
      const { peers, cluster } = await client.ask(statusApi.status);
      runsAlone = cluster.access === 'alone';
      return peers.alive >= count;
    },
    advice: () =>
      runsAlone
        ? 'This host runs alone until you run "overlayd init" or "overlayd join TOKEN".'
        : USUAL_ADVICE,
  };
}

function onNetwork(condition: Condition, network: string): Condition {
  if (condition.onNetwork !== undefined) return condition.onNetwork(network);
  throw new OverlaydError('OVL_USAGE', `--network does not apply to "${condition.text}"`, {
    hint: 'Omit the flag, or wait for service=NAME.',
    exitCode: EXIT.usage,
  });
}

async function waitFor(client: ApiClient, condition: Condition, timeoutMs: number): Promise<void> {
  const deadline = performance.now() + timeoutMs;
  let isReceived = false;
  for (;;) {
    let unreachable: OverlaydError | undefined;
    try {
      // A hanging request must not exceed the remaining time.
      if (await condition.holds(client.within(deadline - performance.now()))) return;
      isReceived = true;
    } catch (error) {
      // An unreachable daemon may still come up. Other errors are final.
      if (!(error instanceof OverlaydError) || error.exitCode !== EXIT.unreachable) throw error;
      // A request cut off by our own deadline does not mean that the daemon was unreachable.
      const isCut = (error.cause as NodeJS.ErrnoException | undefined)?.code === 'ETIMEDOUT';
      unreachable = isCut && isReceived ? undefined : error;
    }
    if (performance.now() >= deadline) {
      throw unreachable ?? timedOut(condition, timeoutMs);
    }
    await sleep(
      Math.min(condition.intervalMs ?? POLL_INTERVAL_MS, Math.max(1, deadline - performance.now())),
    );
  }
}

function timedOut({ text, advice }: Condition, timeoutMs: number): OverlaydError {
  return new OverlaydError('OVL_WAIT_TIMEOUT', `"${text}" was not reached within ${timeoutMs / 1000} s`, {
    hint: advice?.() ?? USUAL_ADVICE,
  });
}
