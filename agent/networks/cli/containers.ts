/** `overlayd containers`: those of all hosts, on the networks that this host knows the endpoints of. */
import type { Command } from 'commander';
import type { FdbEntry } from '../schemas.ts';
import { clientVerb, withClient } from '../../cli/client-command.ts';
import type { ClientOptions } from '../../cli/client-command.ts';
import type { CliContext } from '../../cli/context.ts';
import { printRows, printable } from '../../cli/output.ts';
import type { Column } from '../../cli/output.ts';
import { networksApi } from '../api.ts';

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
  return clientVerb('containers', 'containers of all hosts, with their networks and addresses', [
    'overlayd containers',
    'overlayd containers web db',
    'overlayd containers 10.55.0.7            who has this address?',
    'overlayd containers --host host-b',
  ])
    .argument('[CONTAINER...]', 'only these: names, or IP or MAC addresses')
    .option('--network <NETWORK>', 'only on this network')
    .option('--host <HOST>', 'only on this host')
    .action(async (wanted: string[], options: ContainersOptions) => {
      const { network, host } = options;
      const entries = await withClient(options.socket, (client) =>
        client.ask(networksApi.fdb, { query: network === undefined ? {} : { network } }),
      );
      const named = entries.filter(
        ({ name, owner }) => name !== undefined && [undefined, owner].includes(host),
      );
      const found =
        wanted.length === 0 ? named : named.filter((entry) => wanted.some((text) => isAbout(entry, text)));
      const sorted = found.toSorted((a, b) => keyOf(a).localeCompare(keyOf(b), 'en', { numeric: true }));
      printRows(context, options, sorted, COLUMNS);
    });
}

function isAbout({ name, ips, mac }: FdbEntry, text: string): boolean {
  return name === text || [...ips, mac].includes(text.toLowerCase());
}

const keyOf = ({ name = '', owner = '', network }: FdbEntry): string => `${name} ${owner} ${network}`;
