/** `overlayd invite`: creates, lists and cancels join tokens. */
import type { Command } from 'commander';
import { NEVER_MS } from '../../../../proto/enrolment/invitation.ts';
import { NO_SERVER_FIX } from '../../../platform/base/routers.ts';
import { clientVerb, withClient } from '../../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../../platform/cli/client-command.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { parseDuration } from '../../../platform/cli/duration.ts';
import { humanDuration, printJson, printRows, printable } from '../../../platform/cli/output.ts';
import type { Column } from '../../../platform/cli/output.ts';
import { clusterApi } from '../api.ts';
import { DEFAULT_TTL_SECONDS } from '../schemas.ts';
import type { Invitation, NewInvitation } from '../schemas.ts';
import { roleText } from '../summary.ts';
import { allowedNetworksOf, roleColumns, withNetworksOptions } from './roles.ts';
import type { NetworksOptions } from './roles.ts';

interface InviteOptions extends ClientOptions, NetworksOptions {
  readonly ttl?: number;
  readonly reusable?: true;
  readonly ephemeral?: true;
  readonly addr?: string;
  readonly replace?: string;
  readonly worker?: true;
  readonly admin?: true;
  readonly quiet?: true;
}

function lanOnlyText({ noServer }: NewInvitation): string {
  const elsewhere =
    noServer === true
      ? `No member with a public address is up. ${NO_SERVER_FIX}`
      : 'For a host elsewhere, create the token on an administrator with a public address.';
  return `This host is behind a router, so the token works only in its own LAN. ${elsewhere}`;
}

export function inviteCommand(context: CliContext): Command {
  const invite = clientVerb('invite', 'create a token with which another host joins this cluster', [
    'overlayd invite                         for one host, within an hour',
    'overlayd invite --reusable --ttl 7d -q  for any number of workers; prints only the token',
    'overlayd invite --replace host-c        for a host that was reinstalled',
    'overlayd invite --worker --networks web    for a host that cannot change the cluster',
    'overlayd invite --reusable --ephemeral  for an autoscaling group',
    'overlayd invite ls',
  ])
    .option('--ttl <TIME>', 'how long the token is valid, at most 90d (default: 1h)', parseDuration)
    .option('--reusable', 'admit any number of hosts, by default as workers; needs --ttl or --ephemeral')
    .option(
      '--ephemeral',
      'remove the hosts automatically when they are gone; the token expires only with --ttl, which has no limit',
    )
    .option(
      '--addr <HOST[:PORT]>',
      'address at which the new host reaches this one (default: the announced one)',
    )
    .option('--replace <HOST>', 'admit only a host with the name of this member, and revoke the old key then')
    .option(
      '--worker',
      "admit workers, which cannot change the cluster; a replacement keeps the worker's networks",
    )
    .option('--admin', 'admit administrators, as a token without --reusable does by default')
    .option('-q, --quiet', 'print only the token')
    .addCommand(listCommand(context))
    .addCommand(removeCommand(context));
  return withNetworksOptions(invite).action(async (options: InviteOptions) => {
    const { ttl, reusable, ephemeral, addr, replace, worker, admin } = options;
    const body = {
      ttlSeconds: ttl === undefined ? undefined : ttl / 1000,
      reusable,
      ephemeral,
      addr,
      replace,
      worker,
      admin,
      allowedNetworks: allowedNetworksOf(options),
    };
    const invitation = await withClient(options.socket, (client) => client.ask(clusterApi.invite, { body }));
    if (options.output === 'json') printJson(context, invitation);
    else
      context.out(options.quiet === true ? `${invitation.token}\n` : joinInstructions(invitation, options));
    for (const warning of invitation.warnings ?? []) context.err(`warning: ${printable(warning)}\n`);
    if (invitation.lanOnly && options.quiet) context.err(`warning: ${lanOnlyText(invitation)}\n`);
  });
}

/**
 * `typed` has the options of `overlayd invite`, if that was the command. The lifetime is not derived from the
 * expiry, because this host's date may differ from the cluster's.
 */
export function joinInstructions(
  invitation: NewInvitation,
  typed?: Pick<InviteOptions, 'ttl' | 'worker' | 'networks'>,
): string {
  const ttlMs = typed?.ttl;
  const { token, reusable, ephemeral, addresses, lanOnly, seed } = invitation;
  const seconds = ttlMs === undefined ? DEFAULT_TTL_SECONDS : Math.ceil(ttlMs / 1000);
  const within = ephemeral === true && ttlMs === undefined ? '' : ` within ${humanDuration(seconds)}`;
  const hosts = ephemeral === true ? 'ephemeral hosts' : 'hosts';
  const what = reusable ? `To add ${hosts}, run this on each` : 'To add a host, run this on it';
  const rights = rightsText(invitation, typed);
  const other = typed ? 'repeat this command with --addr HOST' : 'run "overlayd invite --addr HOST"';
  const where = `The token leads to ${addresses.join(' or ')}. ${lanOnly ? lanOnlyText(invitation) : `For another address, ${other}.`}`;
  const follow =
    seed === undefined
      ? ''
      : `The token does not contain the name. To follow a change of its address, a host needs this line in /etc/overlayd/overlayd.yaml:\n  join: [${seed}]\n`;
  return `${what}${within}:\n  overlayd join ${token}\n${rights}${where}\n${follow}`;
}

function rightsText(
  { role = 'admin', allowedNetworks, reusable }: NewInvitation,
  typed?: Pick<InviteOptions, 'worker' | 'networks'>,
): string {
  if (role === 'admin')
    return reusable
      ? 'The token admits administrators, so anyone who reads it can change the cluster.\n'
      : '';
  const isDefault = typed?.worker === undefined && typed?.networks === undefined;
  const choices = isDefault
    ? ' To limit its networks, add --networks NAMES. For administrators, add --admin.'
    : '';
  return `The token admits ${roleText({ role, allowedNetworks })}.${choices}\n`;
}

function listCommand(context: CliContext): Command {
  return clientVerb('ls', 'list the invitations of all members; tokens are never shown again', [
    'overlayd invite ls',
  ]).action(async (_: unknown, command: Command) => {
    const options: ClientOptions = command.optsWithGlobals();
    const invitations = await withClient(options.socket, (client) => client.ask(clusterApi.invitations));
    printRows(context, options, invitations, [...COLUMNS, ...roleColumns(invitations)]);
  });
}

function removeCommand(context: CliContext): Command {
  return clientVerb('rm', 'cancel an invitation; hosts that joined with it stay', [
    'overlayd invite rm 5d41402a',
  ])
    .argument('<ID>', 'ID from "overlayd invite ls"')
    .action(async (id: string, _: unknown, command: Command) => {
      const options: ClientOptions = command.optsWithGlobals();
      const invitation = await withClient(options.socket, (client) =>
        client.ask(clusterApi.cancel, { parameters: { id } }),
      );
      if (options.output === 'json') printJson(context, invitation);
      else context.out(`invitation ${invitation.id} is ${invitation.state}\n`);
      for (const host of invitation.unconfirmed)
        context.err(
          `warning: ${printable(host)} does not respond, and accepts the token until it receives the cancellation\n`,
        );
    });
}

const COLUMNS: readonly Column<Invitation>[] = [
  { title: 'ID', value: ({ id }) => id },
  { title: 'INVITER', value: ({ inviter }) => printable(inviter) },
  { title: 'REUSABLE', value: ({ reusable }) => reusable },
  { title: 'STATE', value: ({ state }) => state },
  { title: 'EXPIRES', value: ({ expires }) => (Date.parse(expires) === NEVER_MS ? 'never' : expires) },
  {
    title: 'USED BY',
    value: ({ usedBy, ephemeral }) => (ephemeral === true ? 'ephemeral hosts' : printable(usedBy.join(', '))),
  },
  { title: 'ISSUERS', wide: true, value: ({ issuers }) => printable(issuers.join(', ')) },
];
