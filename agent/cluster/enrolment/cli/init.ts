/** `overlayd init`: creates a closed cluster, and prints the command that adds the next host. */
import type { Command } from 'commander';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { clientVerb } from '../../../platform/cli/client-command.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { printJson } from '../../../platform/cli/output.ts';
import { unencryptedOption, withEncryption } from '../../../platform/cli/unencrypted.ts';
import { clusterApi } from '../api.ts';
import type { ClusterChange, ClusterInfo, NewInvitation } from '../schemas.ts';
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
    'overlayd init --unencrypted    on a trusted LAN, for the speed of the kernel',
    'overlayd init --advertise-addr 203.0.113.1    on a cloud machine with this public address',
    'overlayd init --adopt    close the running cluster of this host',
  ])
    .option('--encrypted', 'encrypt new networks, which is the default')
    .addOption(unencryptedOption('encrypt only the networks that ask for it'))
    .addOption(advertiseOption().conflicts('adopt'))
    .addOption(stateDirOption())
    .action((options: InitOptions & { unencrypted?: true }) =>
      (options.adopt ? adopt : init)(context, withEncryption(options)),
    );
  return addAdoptOptions(command);
}

async function init(context: CliContext, options: InitOptions): Promise<void> {
  const encrypted = options.encrypted ?? true;
  let isRequested = false;
  const prepare = requestUnlessMember({ type: 'init', encrypted }, () => {
    isRequested = true;
  });
  const result = await withDaemon(context, options, prepare, async (client): Promise<InitResult> => {
    const { cluster, wasMember } = await client.ask(clusterApi.init, {
      body: { encrypted, advertiseAddr: options.advertiseAddr },
    });
    checkEncryption(cluster, options.encrypted);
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
  printFindings(context, await firewallFindings(options));
}

/** Throws OverlaydError if a flag contradicts the cluster that this host belongs to already. */
function checkEncryption({ id, encryptedByDefault }: ClusterInfo, isWanted: boolean | undefined): void {
  if (isWanted === undefined || isWanted === encryptedByDefault) return;
  const message = `this host is already a member of cluster ${id}, whose new networks are ${isWanted ? 'not ' : ''}encrypted`;
  throw new OverlaydError('OVL_OTHER_CLUSTER', message, {
    hint: `That default cannot change. Choose for each network: "overlayd networks create NAME --opt encrypted=${isWanted}".`,
  });
}
