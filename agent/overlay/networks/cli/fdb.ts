/** `overlayd fdb`: lists which host has which MAC. */
import type { Command } from 'commander';
import type { FdbEntry } from '../schemas.ts';
import { clientVerb, withClient } from '../../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../../platform/cli/client-command.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { ifEmpty } from '../../../platform/cli/no-match.ts';
import { printNotes, printRows, printable } from '../../../platform/cli/output.ts';
import type { Column } from '../../../platform/cli/output.ts';
import { networksApi } from '../commands/api.ts';

const COLUMNS: readonly Column<FdbEntry>[] = [
  { title: 'NETWORK', value: ({ network }) => printable(network) },
  { title: 'VNI', wide: true, value: ({ vni }) => vni },
  { title: 'MAC', value: ({ mac }) => printable(mac) },
  { title: 'IPS', value: ({ ips }) => printable(ips.join(',')) },
  { title: 'OWNER', value: ({ owner }) => owner && printable(owner) },
  { title: 'VTEP', spare: true, value: ({ vtep }) => vtep && printable(vtep) },
  { title: 'NAME', wide: true, value: ({ name }) => name && printable(name) },
  { title: 'LOCAL', spare: true, value: ({ local }) => local },
];

export function fdbCommand(context: CliContext): Command {
  return clientVerb('fdb', 'forwarding table: MAC → host, with IPs', [
    'overlayd fdb',
    'overlayd fdb --network overlay -o json',
  ])
    .option('--network <NETWORK>', 'only this network')
    .action(async (options: ClientOptions & { network?: string }) => {
      const entries = await withClient(options.socket, (client) =>
        client.ask(networksApi.fdb, {
          query: options.network === undefined ? {} : { network: options.network },
        }),
      );
      printRows(context, options, entries, COLUMNS);
      printNotes(context, ifEmpty(entries, 'forwarding entries of this host', options));
    });
}
