/** `overlayd revoke`: revokes a host's key everywhere, or undoes that. */
import { Option } from 'commander';
import type { Command } from 'commander';
import type { RevokeResult } from '../schemas.ts';
import { clientVerb, withClient } from '../../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../../platform/cli/client-command.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { printJson, printable } from '../../../platform/cli/output.ts';
import { identityApi } from '../api.ts';
import { newGroupToken } from '../../../platform/base/invite-advice.ts';

interface RevokeOptions extends ClientOptions {
  readonly fingerprint?: string;
  readonly undo?: true;
  readonly andInvited?: true;
}

export const FINGERPRINT =
  'the key to revoke: at least 8 digits of its fingerprint from "overlayd identities ls"';
export const AND_INVITED = 'in a closed cluster: also the hosts that it invited, and those that they invited';

export function revokeCommand(context: CliContext): Command {
  return clientVerb(
    'revoke',
    'permanently exclude a host from the cluster; takes effect on all hosts within seconds',
    [
      'overlayd revoke host-c',
      'overlayd revoke host-c --fingerprint 3f1c9a02    if several keys were seen under that name',
      'overlayd revoke --undo host-c                    undo a mistake: accept the same key again',
      'overlayd identities forget host-c                after a reinstallation: accept its next key',
      'overlayd peers rm host-c                         revoke it, and also free its addresses',
    ],
  )
    .argument('<HOST>', 'name of the host')
    .option('--fingerprint <FINGERPRINT>', FINGERPRINT)
    .option('--undo', 'undo the revocation')
    .addOption(new Option('--and-invited', AND_INVITED).conflicts('undo'))
    .action(async (node: string, options: RevokeOptions) => {
      const { fingerprint, undo, andInvited } = options;
      const result = await withClient(options.socket, (client) =>
        client.ask(identityApi.revoke, { body: { node, fingerprint, undo, andInvited } }),
      );
      reportRevoked(context, options, result, undo === true ? 'is no longer revoked' : 'is revoked');
      // With a fingerprint, the name may belong to another host.
      if (undo !== true && fingerprint === undefined && options.output !== 'json')
        context.err(
          `if it is permanently gone, free its addresses with: overlayd peers rm ${printable(node)}\n`,
        );
    });
}

export function reportRevoked(
  context: CliContext,
  options: ClientOptions,
  result: RevokeResult,
  what: string,
): void {
  if (options.output === 'json') return printJson(context, result);
  const { name, fingerprint, state } = result.identity;
  context.out(`${printable(name)} (${fingerprint}) ${what}\n`);
  if (state !== 'revoked') return;
  context.out(invitedText(result));
  warnOfGroups(context, result);
  const limit = revocationLimit(result);
  if (limit !== undefined) context.err(`${limit}\n`);
}

/**
 * Output lines about the hosts that a revoked host of a closed cluster had invited, and about its cancelled
 * invitations.
 */
export function invitedText({ invited = [], cancelledInvitations = [] }: RevokeResult): string {
  const namesOf = (isRevoked: boolean): string[] =>
    invited.flatMap(({ name, state }) => ((state === 'revoked') === isRevoked ? name : []));
  const lines: [string, readonly string[]][] = [
    ['also revoked, because it invited them', namesOf(true)],
    ['it invited these hosts, which stay members', namesOf(false)],
    ['cancelled invitations', cancelledInvitations],
  ];
  return lines
    .map(([what, list]) => (list.length === 0 ? '' : `${what}: ${printable(list.join(', '))}\n`))
    .join('');
}

export function warnOfGroups(context: CliContext, { cancelledEphemeral = [] }: RevokeResult): void {
  for (const id of cancelledEphemeral)
    context.err(
      `warning: the ephemeral token ${printable(id)} is cancelled, because a revoked host knew its secret. A launch template with that token stops working, and its instances cannot return after a removal. ${newGroupToken()}\n`,
    );
}

/** Why the revoked machine could still return; undefined in a closed cluster without open invitations. */
export function revocationLimit({
  gossipKey,
  invited,
  openInvitations = [],
}: RevokeResult): string | undefined {
  if (openInvitations.length > 0)
    return `these invitations stay open: ${printable(openInvitations.join(', '))}. Anyone who reads one of their tokens on the revoked machine can join with it. Cancel such a token with: overlayd invite rm ID`;
  if (invited !== undefined) return undefined;
  const still = 'the revoked host still has the keys of the keyring files and could join under another name';
  const replace = 'replace them (see "overlayd keyring --help")';
  const close = 'close the cluster with "overlayd init --adopt"';
  if (gossipKey === 'rotating')
    return `the cluster switches to a new gossip key; ${still}; ${replace}, or ${close}`;
  if (gossipKey === 'kept') return `automatic rotation of gossip keys is off; ${replace}, or ${close}`;
  return `gossip is not encrypted, so the host could join again under another name; ${close}`;
}
