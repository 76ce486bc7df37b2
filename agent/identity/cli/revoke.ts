/** `overlayd revoke`: revokes a host's key everywhere, or undoes that. */
import type { Command } from 'commander';
import type { RevokeResult } from '../schemas.ts';
import { clientVerb, withClient } from '../../cli/client-command.ts';
import type { ClientOptions } from '../../cli/client-command.ts';
import type { CliContext } from '../../cli/context.ts';
import { printJson, printable } from '../../cli/output.ts';
import { identityApi } from '../api.ts';

interface RevokeOptions extends ClientOptions {
  readonly fingerprint?: string;
  readonly undo?: true;
}

export function revokeCommand(context: CliContext): Command {
  return clientVerb(
    'revoke',
    'permanently exclude a host from the cluster; takes effect on all hosts within seconds',
    [
      'overlayd revoke host-c',
      'overlayd revoke host-c --fingerprint 3f1c9a02    if several keys were seen under that name',
      'overlayd revoke --undo host-c                    undo a mistake: accept the same key again',
      'overlayd identities forget host-c                after a reinstallation: accept its next key',
    ],
  )
    .argument('<HOST>', 'name of the host')
    .option('--fingerprint <FINGERPRINT>', 'which of its keys: "overlayd identities ls", 8 digits or more')
    .option('--undo', 'undo the revocation')
    .action(async (node: string, options: RevokeOptions) => {
      const { fingerprint, undo } = options;
      const result = await withClient(options.socket, (client) =>
        client.ask(identityApi.revoke, { body: { node, fingerprint, undo } }),
      );
      tellRevoked(context, options, result, undo === true ? 'is no longer revoked' : 'is revoked');
    });
}

export function tellRevoked(
  context: CliContext,
  options: ClientOptions,
  result: RevokeResult,
  what: string,
): void {
  if (options.output === 'json') {
    printJson(context, result);
    return;
  }
  const { name, fingerprint, state } = result.identity;
  context.out(`${printable(name)} (${fingerprint}) ${what}\n`);
  if (state !== 'revoked') return;
  const still = 'the revoked host still has the keys of the keyring files and could join under another name';
  const replace = 'replace them with overlayd keyring add, use, remove';
  if (result.gossipKey === 'rotating')
    context.err(`the cluster switches to a new gossip key; ${still}; ${replace}\n`);
  else if (result.gossipKey === 'kept') context.err(`automatic rotation of gossip keys is off; ${replace}\n`);
  else context.err('gossip is not encrypted, so the host could join again under another name\n');
}
