/**
 * `overlayd init --adopt`: lists the hosts of a running cluster, asks the operator, and closes the cluster.
 */
import { createInterface } from 'node:readline/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Command } from 'commander';
import type { ApiClient } from '../../../platform/api/client.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { listedHosts } from '../../../platform/base/findings/limits.ts';
import { collect, withClient } from '../../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../../platform/cli/client-command.ts';
import { EXIT } from '../../../platform/cli/context.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { printJson, printable, renderTable } from '../../../platform/cli/output.ts';
import type { Column } from '../../../platform/cli/output.ts';
import { adoptionApi } from '../adoption-api.ts';
import type { AdoptedHost, Adoption } from '../adoption-api.ts';
import { hostsToAdopt } from '../adoption-checks.ts';

export interface AdoptOptions extends ClientOptions {
  readonly adopt?: true;
  readonly without?: readonly string[];
  readonly yes?: true;
  readonly encrypted?: boolean;
}

/** Hosts wait for each other for 60 s, and accept the old gossip for 10 s more. */
const WAIT_MS = 90_000;
const POLL_MS = 500;

const COLUMNS: readonly Column<AdoptedHost>[] = [
  { title: 'NAME', value: ({ name }) => printable(name) },
  { title: 'ADDRESS', value: ({ addr }) => addr && printable(addr) },
  { title: 'FINGERPRINT', value: ({ fingerprint }) => fingerprint },
];

export function addAdoptOptions(init: Command): Command {
  return init
    .option('--adopt', 'close the running cluster of this host, and admit its hosts')
    .option('--without <HOST>', 'with --adopt: exclude this host (repeatable)', collect)
    .option('--yes', 'with --adopt: do not ask for confirmation')
    .hook('preAction', (command) => {
      const { adopt: isAdopting, without, yes } = command.opts<AdoptOptions>();
      if (isAdopting === undefined && (without ?? yes) !== undefined)
        command.error('--without and --yes need --adopt');
    });
}

export function adopt(context: CliContext, options: AdoptOptions): Promise<void> {
  const isJson = options.output === 'json';
  const print = isJson ? context.err : context.out;
  return withClient(options.socket, async (client) => {
    let adoption = await client.ask(adoptionApi.show);
    if (adoption.clusterId === undefined) adoption = await start(context, client, adoption, options, print);
    adoption = await wait(client, adoption, print);
    const late = adoption.hosts.filter(({ state }) => state !== 'closed').map(({ name }) => name);
    if (isJson) printJson(context, adoption);
    if (late.length > 0) {
      throw new OverlaydError(
        'OVL_ADOPTION_INCOMPLETE',
        `these hosts have not switched to the closed cluster: ${listedHosts(late)}`,
        {
          hint: 'The other hosts have switched. Run "overlayd doctor" on the listed hosts. A host that does not rejoin by itself needs a token from "overlayd invite".',
        },
      );
    }
    print(`Cluster ${adoption.clusterId} is closed. To add a host, run "overlayd invite".\n`);
  });
}

async function start(
  context: CliContext,
  client: ApiClient,
  { hosts: known }: Adoption,
  options: AdoptOptions,
  print: (text: string) => void,
): Promise<Adoption> {
  const without = [...(options.without ?? [])];
  const listed = hostsToAdopt(known, without);
  print(renderTable(listed, COLUMNS, options, context.width));
  if (without.length > 0) print(`Excluded: ${printable(without.join(', '))}\n`);
  if (options.yes !== true) await confirm(context);
  const hosts = listed.map(({ name, fingerprint = '' }) => ({ name, fingerprint }));
  return client.ask(adoptionApi.start, { body: { hosts, without, encrypted: options.encrypted } });
}

/** Throws OverlaydError unless the operator agrees. */
async function confirm(context: CliContext): Promise<void> {
  const check =
    'Each listed host becomes a member. Compare the fingerprints with "overlayd identities show" there.';
  if (!process.stdin.isTTY) {
    throw new OverlaydError('OVL_USAGE', 'the list of hosts has not been confirmed, so nothing was changed', {
      hint: `${check} Then repeat the command with --yes.`,
      exitCode: EXIT.usage,
    });
  }
  context.err(`${check}\n`);
  const terminal = createInterface({ input: process.stdin, output: process.stderr });
  const closed = new Promise<string>((resolve) => terminal.once('close', () => resolve('')));
  const asked = terminal.question('Close the cluster with these hosts? [y/N] ').catch(() => '');
  const answer = await Promise.race([asked, closed]);
  terminal.close();
  if (/^y(es)?$/i.test(answer.trim())) return;
  throw new OverlaydError('OVL_ADOPTION_REFUSED', 'cancelled; nothing was changed', {
    hint: 'Exclude a host that you do not know with --without HOST.',
  });
}

async function wait(client: ApiClient, first: Adoption, print: (text: string) => void): Promise<Adoption> {
  const endMs = performance.now() + WAIT_MS;
  const isDone = ({ hosts }: Adoption): boolean => hosts.every(({ state }) => state === 'closed');
  let adoption = first;
  if (!isDone(adoption)) print('Waiting until all hosts have changed to the new gossip key ...\n');
  while (!isDone(adoption) && performance.now() < endMs) {
    await sleep(POLL_MS);
    adoption = await client.ask(adoptionApi.show);
  }
  return adoption;
}
