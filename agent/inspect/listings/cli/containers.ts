/** `overlayd containers`: the containers of all hosts. */
import type { Command } from 'commander';
import type { FdbEntry } from '../../../overlay/networks/schemas.ts';
import { clientVerb, withClient } from '../../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../../platform/cli/client-command.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { printRows, printable } from '../../../platform/cli/output.ts';
import type { Column } from '../../../platform/cli/output.ts';
import { networksApi } from '../../../overlay/networks/api.ts';
import { listingsApi } from '../api.ts';
import { matchingContainers } from '../container-filter.ts';
import { listingOrLocal, printGaps, queryOf } from './listing.ts';

/** The limit on names in a request, which keeps its URL short. */
const NAMES_SENT_MAX = 32;

const COLUMNS: readonly Column<FdbEntry>[] = [
  { title: 'CONTAINER', value: ({ name }) => name && printable(name) },
  { title: 'HOST', value: ({ owner }) => owner && printable(owner) },
  { title: 'NETWORK', value: ({ network }) => printable(network) },
  { title: 'ADDRESSES', value: ({ ips }) => printable(ips.join(', ')) },
  { title: 'MAC', wide: true, value: ({ mac }) => printable(mac) },
];

interface ContainersOptions extends ClientOptions {
  readonly network?: string;
  readonly host?: string;
}

export function containersCommand(context: CliContext): Command {
  return clientVerb('containers', 'list the containers of all hosts, with their networks and addresses', [
    'overlayd containers',
    'overlayd containers web db',
    'overlayd containers 10.55.0.7            find the container with this address',
    'overlayd containers --host host-b',
  ])
    .argument('[CONTAINER...]', 'only these: names, or IP or MAC addresses')
    .option('--network <NETWORK>', 'only on this network')
    .option('--host <HOST>', 'only on this host')
    .action(async (wanted: string[], options: ContainersOptions) => {
      const { network, host } = options;
      // A longer list of names is not sent, and filters the response here instead.
      const names = wanted.length === 0 || wanted.length > NAMES_SENT_MAX ? undefined : wanted.join(',');
      const { rows, missing } = await withClient(options.socket, (client) =>
        listingOrLocal(client.ask(listingsApi.containers, { query: queryOf({ network, host, names }) }), () =>
          client.ask(networksApi.fdb, { query: queryOf({ network }) }),
        ),
      );
      const found = matchingContainers(rows, { names: wanted, host });
      const sorted = found.toSorted((a, b) => keyOf(a).localeCompare(keyOf(b), 'en', { numeric: true }));
      printRows(context, options, sorted, COLUMNS);
      printGaps(context, missing);
    });
}

const keyOf = ({ name = '', owner = '', network }: FdbEntry): string => `${name} ${owner} ${network}`;
