/** `overlayd identities`: lists the keys of hosts, how they became known, and which are revoked. */
import type { Command } from 'commander';
import { OverlaydError } from '../../../platform/base/errors.ts';
import type { Identity } from '../schemas.ts';
import { clientVerb, withClient } from '../../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../../platform/cli/client-command.ts';
import { EXIT } from '../../../platform/cli/context.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { printFields, printJson, printRows, printable } from '../../../platform/cli/output.ts';
import type { Column } from '../../../platform/cli/output.ts';
import { FINGERPRINT, reportRevoked } from './revoke.ts';
import { identityApi } from '../api.ts';

export function identitiesCommand(context: CliContext): Command {
  const examples = [
    'overlayd identities ls',
    'overlayd identities ls -o lines > identities     as a file for the setting "identities"',
    'overlayd identities show host-c',
    'overlayd identities forget host-c                after a reinstallation: accept its next key',
  ];
  const what = 'show the keys of hosts and which are revoked';
  const identities = clientVerb('identities', what, examples, ['lines']);
  identities.addCommand(listCommand(context), { isDefault: true });
  identities.addCommand(showCommand(context));
  identities.addCommand(forgetCommand(context));
  return identities;
}

function listCommand(context: CliContext): Command {
  const examples = [
    'overlayd identities ls',
    'overlayd identities ls -o json',
    'overlayd identities ls -o lines',
  ];
  return clientVerb(
    'ls',
    'list all keys; with -o lines, the accepted ones in the format of the identities file',
    examples,
    ['lines'],
  ).action(async (_: unknown, command: Command) => {
    const options: ClientOptions = command.optsWithGlobals();
    const entries = await withClient(options.socket, (client) => client.ask(identityApi.list));
    if (options.output === 'lines') context.out(linesOf(entries), 'verbatim');
    else printRows(context, options, entries, COLUMNS);
  });
}

function showCommand(context: CliContext): Command {
  return clientVerb('show', 'show the keys of hosts; without a name, of this host', [
    'overlayd identities show',
    'overlayd identities show host-c',
  ])
    .argument('[HOST...]', 'name of the host, or the first digits of a fingerprint')
    .action(async (hosts: string[], _: unknown, command: Command) => {
      const options: ClientOptions = command.optsWithGlobals();
      const all = await withClient(options.socket, (client) => client.ask(identityApi.list));
      const entries =
        hosts.length === 0
          ? all.filter(({ known }) => known === 'self')
          : [...new Set(hosts.flatMap((host) => identitiesOf(all, host)))];
      if (options.output === 'json') printJson(context, entries);
      else printFields(context, entries.map(textOf).join('\n'));
    });
}

/** By name, else by fingerprint. Throws OverlaydError. */
function identitiesOf(all: readonly Identity[], host: string): readonly Identity[] {
  const named = all.filter(({ name }) => name === host);
  const found = named.length > 0 ? named : all.filter(({ fingerprint }) => fingerprint.startsWith(host));
  if (found.length > 0) return found;
  throw new OverlaydError('OVL_IDENTITY_NOT_FOUND', `no key is known for host ${JSON.stringify(host)}`, {
    hint: 'List the known hosts with "overlayd identities ls".',
    exitCode: EXIT.notFound,
  });
}

function forgetCommand(context: CliContext): Command {
  return clientVerb(
    'forget',
    'revoke the key of a host everywhere, and accept the next key seen under its name',
    ['overlayd identities forget host-c'],
  )
    .argument('<HOST>', 'name of the host')
    .option('--fingerprint <FINGERPRINT>', FINGERPRINT)
    .action(async (name: string, { fingerprint }: { fingerprint?: string }, command: Command) => {
      const options: ClientOptions = command.optsWithGlobals();
      const result = await withClient(options.socket, (client) =>
        client.ask(identityApi.forget, { body: { name, fingerprint } }),
      );
      reportRevoked(context, options, result, 'is revoked; the next key seen under this name is accepted');
    });
}

/** Lines in the format of `--identities`. */
function linesOf(entries: readonly Identity[]): string {
  const pinned = entries.filter(({ state }) => state === 'pinned');
  const lines = pinned.map(
    ({ name, key, admin }) => `${printable(name)} ${key}${admin === true ? ' admin' : ''}\n`,
  );
  return lines.join('');
}

function textOf(identity: Identity): string {
  const { name, fingerprint, key, known, state, admin, invitedBy, revoked, disputed = [] } = identity;
  return [
    `node         ${printable(name)}`,
    `fingerprint  ${fingerprint}`,
    `key          ${key}`,
    `known by     ${known}`,
    `state        ${state}${admin === true ? ', admin' : ''}`,
    ...(invitedBy === undefined ? [] : [`invited by   ${printable(invitedBy)}`]),
    ...(revoked === undefined ? [] : [`${revoked.as.padEnd(11)}  ${wordOf(revoked)}`]),
    ...disputed.map((word) => `ignored      ${word.as} ${wordOf(word)}, which is revoked itself`),
    '',
  ].join('\n');
}

const wordOf = ({ by, at }: NonNullable<Identity['revoked']>): string => `by ${printable(by)}, ${at}`;

const COLUMNS: readonly Column<Identity>[] = [
  { title: 'NODE', value: ({ name }) => printable(name) },
  { title: 'FINGERPRINT', value: ({ fingerprint }) => fingerprint },
  { title: 'KNOWN BY', spare: true, value: ({ known }) => known },
  { title: 'STATE', value: ({ state, disputed }) => (disputed === undefined ? state : `${state}, disputed`) },
  { title: 'REVOKED BY', value: ({ revoked }) => revoked && printable(revoked.by) },
  { title: 'AT', spare: true, value: ({ revoked }) => revoked?.at },
  { title: 'INVITED BY', value: ({ invitedBy }) => invitedBy && printable(invitedBy) },
  { title: 'KEY', wide: true, value: ({ key }) => key },
];
