/** `overlayd services drain`: moves the clients of this host's backends to the other backends. */
import { Option } from 'commander';
import type { Command } from 'commander';
import type { ApiClient } from '../../platform/api/client.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { listed, listedHosts } from '../../platform/base/findings/limits.ts';
import { clientVerb, withClient } from '../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../platform/cli/client-command.ts';
import { EXIT } from '../../platform/cli/context.ts';
import type { CliContext } from '../../platform/cli/context.ts';
import { parseDuration } from '../../platform/cli/duration.ts';
import { printJson, printNotes, printable } from '../../platform/cli/output.ts';
import { servicesApi } from '../../overlay/services/api.ts';
import { listingsApi } from '../../inspect/listings/api.ts';
import { queryOf } from '../../inspect/listings/cli/listing.ts';
import {
  DRAIN_TIMEOUT_MS,
  LAST_BACKEND,
  drainContainers,
  drainWarnings,
  resumeContainers,
} from './client.ts';
import type { DrainResult } from './client.ts';

interface DrainFlags extends ClientOptions {
  readonly network?: string;
  readonly timeout?: number;
  readonly force?: true;
  readonly undo?: true;
}

export function drainCommand(context: CliContext): Command {
  const what = "move the clients of this host's backends to the other backends, before you stop them";
  return clientVerb('drain', what, [
    'overlayd services drain web',
    'overlayd services drain shop-web-1 --timeout 2m',
    'overlayd services drain web --undo',
  ])
    .argument('<NAME>', 'name of a service or container')
    .option('--network <NAME>', 'only the containers that have the name on this network')
    .option(
      '--timeout <DURATION>',
      `how long to wait for connections (default: ${DRAIN_TIMEOUT_MS / 1_000}s)`,
      parseDuration,
    )
    .option('--force', 'also drain the last serving backend, after which clients are refused')
    .addOption(
      new Option('--undo', 'give the backends new connections again').conflicts(['timeout', 'force']),
    )
    .action(async (name: string, _: unknown, command: Command) => {
      const flags: DrainFlags = command.optsWithGlobals();
      await withClient(flags.socket, (client) => run(context, client, name, flags));
    });
}

async function run(context: CliContext, client: ApiClient, name: string, flags: DrainFlags): Promise<void> {
  const { network, undo, output } = flags;
  const backends = await client.ask(servicesApi.localBackends, {
    parameters: { name },
    query: queryOf({ network }),
  });
  if (backends.length === 0) throw await absenceError(client, name, network);

  const endpoints = backends.map(({ endpoint }) => endpoint);
  const containers = [...new Set(backends.map(({ container }) => container))].sort();
  const result = undo
    ? await resumeContainers(client, endpoints)
    : await drain(context, client, endpoints, flags);

  const warnings = drainWarnings(result);
  printNotes(context, warnings);
  if (warnings.length > 0) context.exitCode = EXIT.failed;
  if (output === 'json') return printJson(context, { containers, ...result });

  const drained = warnings.length === 0 ? 'drained' : 'still draining';
  const state = `${containers.length === 1 ? 'is' : 'are'} ${undo ? 'no longer drained' : drained}`;
  context.out(`${printable(listed(containers))} ${state}\n`);
}

async function drain(
  context: CliContext,
  client: ApiClient,
  endpoints: readonly string[],
  { timeout = DRAIN_TIMEOUT_MS, force }: DrainFlags,
): Promise<DrainResult> {
  try {
    return await drainContainers(client, endpoints, {
      timeoutMs: timeout,
      keepsServing: () => force !== true,
      onProgress: (text) => context.err(`${printable(text)}\n`),
    });
  } catch (error) {
    if (!(error instanceof OverlaydError) || error.code !== LAST_BACKEND) throw error;
    const hint = `${error.hint} With --force, new clients are refused instead.`;
    throw new OverlaydError(error.code, printable(error.message), { hint });
  }
}

async function absenceError(
  client: ApiClient,
  name: string,
  network: string | undefined,
): Promise<OverlaydError> {
  const { rows } = await client.ask(listingsApi.services, { query: queryOf({ network, name }) });
  const hosts = new Set(rows.flatMap(({ members }) => members.map(({ host }) => host)));
  const where = network === undefined ? '' : ` in network "${network}"`;

  return new OverlaydError('OVL_SERVICE_UNKNOWN', `no container of this host is named "${name}"${where}`, {
    hint:
      hosts.size === 0
        ? '"overlayd services" lists the names.'
        : `Run this command on the host of the container: ${printable(listedHosts(hosts))}.`,
  });
}
