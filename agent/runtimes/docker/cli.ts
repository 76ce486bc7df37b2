/** `overlayd docker-command NETWORK`: prints the command on stdout and notes about it on stderr. */
import type { Command } from 'commander';
import { Option } from 'commander';
import type { ApiClient } from '../../platform/api/client.ts';
import { hasEgress, withoutDefaultGateways } from './driver/idle-gateway.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { NetworkDetail } from '../../overlay/networks/schemas.ts';
import { ipamApi } from '../../overlay/ipam/api.ts';
import { networksApi } from '../../overlay/networks/commands/api.ts';
import { clientVerb, withClient } from '../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../platform/cli/client-command.ts';
import type { CliContext } from '../../platform/cli/context.ts';
import { macvlanLine, networkLine } from './command-line.ts';
import type { DockerNetwork } from './command-line.ts';
import { printJson, printNotes, printable } from '../../platform/cli/output.ts';

const MACVLAN = 'macvlan';
/** The driver's name with the default --docker-plugin. */
const OWN = 'overlayd';

export function dockerCommand(context: CliContext): Command {
  return clientVerb('docker-command', 'print the "docker network create" command for a network', [
    'overlayd docker-command overlay',
    'sh -c "$(overlayd docker-command overlay)"',
    'overlayd docker-command overlay --driver overlayd    the same command on every host',
  ])
    .argument('<NETWORK>', 'name of the network')
    .addOption(
      new Option(
        '--driver <DRIVER>',
        'Docker network driver (default: macvlan if the network has a TAP on this host, otherwise overlayd)',
      ).choices([MACVLAN, OWN]),
    )
    .action(async (name: string, options: ClientOptions & { readonly driver?: string }) => {
      const line = await withClient(options.socket, async (client) => {
        const network = await client.ask(networksApi.show, { parameters: { name } });
        const { driver = network.tap === undefined ? OWN : MACVLAN } = options;
        if (driver === MACVLAN) return tapLine(client, withoutDefaultGateways(network));
        if (network.docker?.exists) printNotes(context, [`Docker already has network "${network.name}"`]);
        return ownLine(network);
      });
      if (options.output === 'json') printJson(context, { command: printable(line) });
      else context.out(`${printable(line)}\n`, 'verbatim');
    });
}

function ownLine(network: NetworkDetail): string {
  return network.docker?.command ?? networkLine(OWN, { ...network, subnet: subnetOf(network) });
}

async function tapLine(client: ApiClient, network: NetworkDetail): Promise<string> {
  const { name, tap } = network;
  if (tap === undefined) {
    throw new OverlaydError('OVL_NETWORK_NOT_LOCAL', `this host is not attached to network "${name}"`, {
      hint: `Run "overlayd networks attach ${name}" to create a TAP for it. Or use the driver that needs no TAP: --driver ${OWN}.`,
    });
  }
  const subnet = subnetOf(network);
  const ranges = await rangesOf(client, network);
  return macvlanLine({ ...network, ...ranges, tap, subnet, hasEgress: hasEgress(network) });
}

function subnetOf({ name, subnet }: NetworkDetail): string {
  if (subnet !== undefined) return subnet;
  throw new OverlaydError('OVL_NETWORK_WITHOUT_SUBNET', `network "${name}" has no subnet`, {
    hint: 'Set one with subnet=CIDR. Otherwise Docker would choose a different subnet on every host.',
  });
}

/**
 * The range given by the operator, or one of this host's own, reserved for Docker from then on; per family.
 */
async function rangesOf(
  client: ApiClient,
  { name, ipRange, subnet6, gateway, gateway6 }: NetworkDetail,
): Promise<Pick<DockerNetwork, 'gateway' | 'ipRange' | 'second'>> {
  const first = ipRange ?? (await rangeOf(client, name));
  if (subnet6 === undefined) return { gateway, ipRange: first };
  // A network with one gateway has it as `gateway`, of either family.
  const isOfIpv6 = gateway?.includes(':') === true;
  const second = {
    subnet: subnet6,
    gateway: isOfIpv6 ? gateway : gateway6,
    ipRange: await rangeOf(client, name, 6),
  };
  return { gateway: isOfIpv6 ? undefined : gateway, ipRange: first, second };
}

async function rangeOf(client: ApiClient, name: string, family?: 6): Promise<string> {
  const body = family === undefined ? {} : { family };
  return (await client.ask(ipamApi.dockerRange, { parameters: { name }, body })).ipRange;
}
