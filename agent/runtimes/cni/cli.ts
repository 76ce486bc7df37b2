/** `overlayd cni-config NETWORK`: prints the network configuration list that a CNI runtime needs. */
import type { Command } from 'commander';
import { Option } from 'commander';
import { networksApi } from '../../overlay/networks/commands/api.ts';
import { socketOption, verb, withClient } from '../../platform/cli/client-command.ts';
import type { CliContext } from '../../platform/cli/context.ts';
import { printJson } from '../../platform/cli/output.ts';
import { CNI_VERSIONS } from './messages.ts';

/** Podman 4 fails with 1.1.0. */
const DEFAULT_VERSION = '1.0.0';

export function cniConfigCommand(context: CliContext): Command {
  return verb('cni-config', 'print the CNI configuration of a network, for Nomad, containerd and Podman 4', [
    'overlayd cni-config blue > /etc/cni/net.d/blue.conflist',
  ])
    .argument('<NETWORK>', 'name of the network')
    .addOption(
      new Option('--cni-version <VERSION>', 'version of the CNI specification; GC and STATUS need 1.1.0')
        .choices(CNI_VERSIONS)
        .default(DEFAULT_VERSION),
    )
    .addOption(socketOption())
    .action(async (name: string, options: { readonly socket: string; readonly cniVersion: string }) => {
      const network = await withClient(options.socket, (client) =>
        client.ask(networksApi.show, { parameters: { name } }),
      );
      const capabilities = { portMappings: network.internal !== true, aliases: true, ips: true, mac: true };
      printJson(context, {
        cniVersion: options.cniVersion,
        name: network.name,
        plugins: [{ type: 'overlayd', capabilities }],
      });
    });
}
