/** `overlayd networks ranges` and `reclaim`. */
import type { Command } from 'commander';
import type { NetworkRanges } from './schemas.ts';
import { clientVerb, withClient } from '../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../platform/cli/client-command.ts';
import { EXIT } from '../../platform/cli/context.ts';
import type { CliContext } from '../../platform/cli/context.ts';
import { ifEmpty } from '../../platform/cli/no-match.ts';
import { printJson, printNotes, printRows, printable } from '../../platform/cli/output.ts';
import type { Column } from '../../platform/cli/output.ts';
import { networksApi } from '../networks/commands/api.ts';
import { ipamApi } from './api.ts';

interface Row {
  readonly network: string;
  readonly range: NetworkRanges['ranges'][number];
}

const COLUMNS: readonly Column<Row>[] = [
  { title: 'NETWORK', value: ({ network }) => printable(network) },
  { title: 'HOST', value: ({ range }) => printable(range.host) },
  {
    title: 'RANGES',
    value: ({ range }) => `${range.cidrs.join(' ')}${range.isPodCidr === true ? ' (podCIDR)' : ''}`,
  },
  { title: 'DOCKER', value: ({ range }) => range.docker.join(' ') },
  { title: 'FREE', align: 'right', value: ({ range }) => range.free },
  { title: 'COPY AT', spare: true, value: ({ range }) => printable(range.guardians.join(' ')) },
  {
    title: 'MOVING',
    wide: true,
    value: ({ range }) => printable(range.moving.map(({ cidr, to }) => `${cidr} to ${to}`).join(', ')),
  },
];

export function rangesCommand(context: CliContext): Command {
  return clientVerb('ranges', 'list the address ranges of each host', [
    'overlayd networks ranges',
    'overlayd networks ranges blue -o json',
  ])
    .argument('[NETWORK]', 'name or ID of the network (default: all that have a subnet)')
    .action(async (name: string | undefined, _: unknown, command: Command) => {
      const options: ClientOptions = command.optsWithGlobals();
      const all = await withClient(options.socket, async (client) => {
        const networks = name === undefined ? await client.ask(networksApi.list) : [{ name, subnet: '' }];
        const found: NetworkRanges[] = [];
        // Sequential, because the daemon limits concurrent connections.
        for (const network of networks)
          if (network.subnet !== undefined)
            found.push(await client.ask(ipamApi.ranges, { parameters: { name: network.name } }));
        return found;
      });
      const rows = all.flatMap(({ network, ranges }) => ranges.map((range): Row => ({ network, range })));
      printNotes(context, ifEmpty(rows, 'address ranges', { network: name }));
      if (options.output === 'json') return printJson(context, all);
      printRows(context, options, rows, COLUMNS);
      for (const { network, collisions } of all) {
        for (const collision of collisions) context.err(`${printable(describe(network, collision))}\n`);
      }
    });
}

function describe(network: string, collision: NetworkRanges['collisions'][number]): string {
  const { address, hosts, owner, kind } = collision;
  const where = `${address} of network "${network}"`;
  const at = hosts.join(' and ');
  if (kind === 'duplicate') return `duplicate: ${where} is in use twice, on ${at}`;
  if (kind === 'reclaimed')
    return `reclaimed: ${where} is in use on ${at} and belongs to ${owner ?? 'others'} now`;
  const risk = kind === 'foreign' ? 'which does not allocate it' : 'whose Docker may allocate it again';
  return `${kind}: ${where} is in use on ${at}, in the range of ${owner ?? 'nobody'}, ${risk}`;
}

export function reclaimCommand(context: CliContext): Command {
  return clientVerb('reclaim', 'immediately take over the addresses of a host that is permanently gone', [
    'overlayd networks reclaim host-b',
  ])
    .argument('<HOST>', 'node name of the host, which must not be running')
    .action(async (host: string, _: unknown, command: Command) => {
      const options: ClientOptions = command.optsWithGlobals();
      const done = await withClient(options.socket, (client) =>
        client.ask(ipamApi.reclaim, { body: { host } }),
      );
      if (done.some(({ refused }) => refused !== undefined)) context.exitCode = EXIT.failed;
      if (options.output === 'json') return printJson(context, done);
      for (const { network, cidrs, refused } of done) {
        if (refused === undefined) {
          const taken = `network ${network}: ${cidrs.join(', ') || 'nothing'} of ${host} taken over`;
          context.out(`${printable(taken)}\n`);
        } else {
          const fix = refused.hint === undefined ? '' : `\n  ${printable(refused.hint)}`;
          context.err(`${printable(`network ${network}: refused: ${refused.message}`)}${fix}\n`);
        }
      }
    });
}
