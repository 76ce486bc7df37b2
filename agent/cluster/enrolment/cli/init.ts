/** `overlayd init`: creates a closed cluster, and prints the command that adds the next host. */
import type { Command } from 'commander';
import { clientVerb } from '../../../platform/cli/client-command.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { printJson } from '../../../platform/cli/output.ts';
import { ipKind, parseHostPort } from '../../../platform/config/address.ts';
import { clusterApi } from '../api.ts';
import type { ClusterChange, NewInvitation } from '../schemas.ts';
import { addAdoptOptions, adopt } from './adopt.ts';
import type { AdoptOptions } from './adopt.ts';
import {
  advertiseOption,
  firewallFindings,
  printFindings,
  requestUnlessMember,
  stateDirOption,
  reportStored,
  withDaemon,
} from './daemon-access.ts';
import type { EntryOptions } from './daemon-access.ts';
import { joinInstructions } from './invite.ts';

type InitOptions = AdoptOptions & EntryOptions;

interface InitResult extends ClusterChange {
  readonly invitation: NewInvitation;
}

export function initCommand(context: CliContext): Command {
  const command = clientVerb('init', 'create a closed cluster, start the service, and print a join token', [
    'overlayd init',
    'overlayd init --encrypted',
    'overlayd init --encrypted --advertise-addr 203.0.113.1    on a cloud machine with this public address',
    'overlayd init --adopt    close the running cluster of this host',
  ])
    .option('--encrypted', 'encrypt new networks by default')
    .addOption(advertiseOption().conflicts('adopt'))
    .addOption(stateDirOption())
    .action((options: InitOptions) => (options.adopt ? adopt : init)(context, options));
  return addAdoptOptions(command);
}

async function init(context: CliContext, options: InitOptions): Promise<void> {
  const encrypted = options.encrypted === true;
  let isRequested = false;
  const prepare = requestUnlessMember({ type: 'init', encrypted }, () => {
    isRequested = true;
  });
  const result = await withDaemon(context, options, prepare, async (client): Promise<InitResult> => {
    const { cluster, wasMember } = await client.ask(clusterApi.init, {
      body: { encrypted, advertiseAddr: options.advertiseAddr },
    });
    const invitation = await client.ask(clusterApi.invite, { body: {} });
    return { cluster, wasMember: wasMember && !isRequested, invitation };
  });
  if (result === undefined) {
    const what = isRequested ? 'The cluster is created at the next start.' : 'This host is a member already.';
    return reportStored(context, options, `${what} Now run "overlayd run", and then "overlayd invite".`);
  }
  if (options.output === 'json') printJson(context, result);
  else {
    const what = result.wasMember ? 'This host is already a member of cluster' : 'Created cluster';
    context.out(`${what} ${result.cluster.id}. ${joinInstructions(result.invitation)}`);
  }
  const note = encryptionNote(result, encrypted);
  if (note !== undefined) context.err(`warning: ${note}\n`);
  printFindings(context, await firewallFindings(options));
}

function encryptionNote({ cluster, invitation }: InitResult, isAsked: boolean): string | undefined {
  if (cluster.encryptedByDefault === true) return undefined;
  const fix = 'Create networks with --opt encrypted, or run "overlayd networks update NAME --encrypted"';
  if (isAsked) return `--encrypted has no effect on an existing cluster. ${fix}.`;
  const isPublic = invitation.addresses.some(
    (addr) => ipKind(parseHostPort(addr, 1)?.host ?? '') === 'unicast',
  );
  if (!isPublic) return undefined;
  return `this host has a public address, and traffic between containers is not encrypted by default until a host behind a router joins. ${fix}, or start over with "overlayd leave --forget" and "overlayd init --encrypted".`;
}
