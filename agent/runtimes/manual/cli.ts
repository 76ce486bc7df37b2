/** `overlayd services join` and `leave`: for machines that Docker does not run. */
import type { Command } from 'commander';
import { clientVerb, withClient } from '../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../platform/cli/client-command.ts';
import { preferOption } from '../../overlay/endpoints/prefer-option.ts';
import type { Prefer } from '../../overlay/endpoints/prefer-option.ts';
import { machinesApi } from './api.ts';

interface JoinFlags extends ClientOptions {
  readonly as?: string;
  readonly prefer?: Prefer;
}

export function joinServiceCommand(): Command {
  return clientVerb('join', 'add a virtual machine or namespace on this host as a backend of a service', [
    'overlayd services join web 10.42.0.9 --as web-vm',
  ])
    .argument('<NAME>', 'name of the service')
    .argument('<ADDRESS>', 'address of the machine')
    .option('--as <NAME>', "the machine's own name")
    .addOption(preferOption())
    .action(async (name: string, address: string, _: unknown, command: Command) => {
      const { socket, as, prefer } = command.optsWithGlobals<JoinFlags>();
      const body = { address, as, prefer };
      await withClient(socket, (client) => client.ask(machinesApi.join, { parameters: { name }, body }));
    });
}

export function leaveServiceCommand(): Command {
  return clientVerb('leave', 'remove a backend that was added with "services join"', [
    'overlayd services leave web 10.42.0.9',
  ])
    .argument('<NAME>', 'name of the service')
    .argument('<ADDRESS>', 'address of the machine')
    .action(async (name: string, address: string, _: unknown, command: Command) => {
      const { socket } = command.optsWithGlobals<ClientOptions>();
      await withClient(socket, (client) =>
        client.ask(machinesApi.leave, { parameters: { name }, body: { address } }),
      );
    });
}
