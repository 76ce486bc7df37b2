/** `overlayd peers rm`: removes a host permanently, and reports each step when it is complete. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Command } from 'commander';
import type { ApiClient } from '../../platform/api/client.ts';
import { listedHosts } from '../../platform/base/findings/limits.ts';
import { clientVerb, withClient } from '../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../platform/cli/client-command.ts';
import { EXIT } from '../../platform/cli/context.ts';
import type { CliContext } from '../../platform/cli/context.ts';
import { parseDuration } from '../../platform/cli/duration.ts';
import { printJson, printable } from '../../platform/cli/output.ts';
import {
  AND_INVITED,
  invitedText,
  revocationLimit,
  warnOfGroups,
} from '../../cluster/identity/cli/revoke.ts';
import { removalApi } from './api.ts';
import type { Removal } from './api.ts';

interface RemoveOptions extends ClientOptions {
  readonly andInvited?: true;
  readonly force?: true;
  readonly timeout?: number;
}

const TIMEOUT = '90s';
const POLL_MS = 500;

export function removeCommand(context: CliContext): Command {
  const what = 'remove a host permanently: revoke its key, free its addresses, and replace the gossip key';
  return clientVerb('rm', what, ['overlayd peers rm host-c', 'overlayd peers rm host-c --and-invited'])
    .argument('<HOST>', 'name of the host; it may be running or down')
    .option('--and-invited', AND_INVITED)
    .option('--force', 'also remove the last permanent host, after which no host can join')
    .option(
      '--timeout <DURATION>',
      `how long to wait for the other hosts (default: ${TIMEOUT})`,
      parseDuration,
    )
    .action(async (name: string, _: unknown, command: Command) => {
      const options: RemoveOptions = command.optsWithGlobals();
      await withClient(options.socket, (client) => remove(context, client, name, options));
    });
}

async function remove(
  context: CliContext,
  client: ApiClient,
  name: string,
  options: RemoveOptions,
): Promise<void> {
  const print = options.output === 'json' ? (): void => undefined : context.out;
  const result = await client.ask(removalApi.remove, {
    body: { name, andInvited: options.andInvited, force: options.force },
  });
  print(`${printable(name)} (${result.identity.fingerprint}) is revoked\n${invitedText(result)}`);
  warnOfGroups(context, result);
  const others = (result.invited ?? []).filter(({ state }) => state === 'revoked');
  const names = [name, ...others.map((host) => host.name)];
  const left = await wait(client, names, options.timeout ?? parseDuration(TIMEOUT), print);
  for (const warning of left.warnings ?? []) context.err(`warning: ${printable(warning)}\n`);
  const problems = problemsOf(left);
  if (problems.length > 0) context.exitCode = EXIT.failed;
  if (options.output === 'json') return printJson(context, { ...result, ...left });
  if (problems.length === 0) print(`${printable(name)} is removed\n`);
  for (const { network, waitsFor } of left.ranges) {
    if (waitsFor === undefined) continue;
    const note = `its addresses in network ${network} become free when these hosts are up or removed: ${listedHosts(waitsFor)}. To free them now, run "overlayd networks reclaim ${name}".`;
    print(`${printable(note)}\n`);
  }
  for (const problem of problems) context.err(`${printable(problem)}\n`);
  const limit = revocationLimit(result);
  if (limit !== undefined) context.err(`warning: ${limit}\n`);
}

/** Returns what remains to be done at the end. */
async function wait(
  client: ApiClient,
  names: readonly string[],
  timeoutMs: number,
  print: (text: string) => void,
): Promise<Removal> {
  const endMs = performance.now() + timeoutMs;
  let before: Removal | undefined;
  for (;;) {
    let now: Removal = { ranges: [] };
    for (const name of names) {
      const next = await client.ask(removalApi.progress, {
        parameters: { name },
        waitMs: endMs - performance.now(),
      });
      const warnings = now.warnings?.concat(next.warnings ?? []);
      now = { ...next, ranges: [...now.ranges, ...next.ranges], ...(warnings && { warnings }) };
    }
    for (const line of stepsOf(before, now)) print(`${printable(line)}\n`);
    before = now;
    if (problemsOf(now).length === 0 || performance.now() >= endMs) return now;
    await sleep(POLL_MS);
  }
}

function stepsOf(before: Removal | undefined, now: Removal): string[] {
  const networks = networksOf(now);
  const isKeyPending = hasOldKey(now);
  if (before === undefined) {
    return [
      ...(networks.length > 0 ? [`freeing its addresses in ${networks.join(', ')} ...`] : []),
      ...(isKeyPending ? ['replacing the gossip key ...'] : []),
    ];
  }
  const freed = networksOf(before).filter((network) => !networks.includes(network));
  return [
    ...freed.map((network) => `its addresses in network ${network} are free`),
    ...(hasOldKey(before) && !isKeyPending ? ['all live hosts have replaced the gossip key'] : []),
  ];
}

function problemsOf(left: Removal): string[] {
  const pending = left.ranges.filter(({ waitsFor }) => waitsFor === undefined);
  const ranges = pending.map(({ network, backupHost }) => {
    if (backupHost === undefined)
      return `its addresses in network ${network} are not free yet. "overlayd doctor" shows the cause.`;
    return `its addresses in network ${network} are not free yet: ${backupHost} has to take them over. Start that host, or run "overlayd networks reclaim HOST" there to see the cause.`;
  });
  if (!hasOldKey(left)) return [...new Set(ranges)];
  const key = `the old gossip key is still accepted on ${listedHosts(left.oldKeyOn ?? [])}. Run "overlayd doctor" there.`;
  return [...new Set(ranges), key];
}

const networksOf = ({ ranges }: Removal): string[] => [...new Set(ranges.map(({ network }) => network))];
const hasOldKey = ({ oldKeyOn = [] }: Removal): boolean => oldKeyOn.length > 0;
