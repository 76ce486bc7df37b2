/** `overlayd services publish` and `unpublish`. */
import type { Command } from 'commander';
import { clientVerb, withClient } from '../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../platform/cli/client-command.ts';
import type { CliContext } from '../../platform/cli/context.ts';
import { printJson, printable } from '../../platform/cli/output.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { portsApi } from './api.ts';
import type { ServicePorts } from './api.ts';

type Flags = ClientOptions & { readonly network?: string };
type Port = ServicePorts[number];

const PORT = /^(?:(\d{1,5}):)?(\d{1,5})(?:\/(tcp|udp))?$/;

export function publishCommand(context: CliContext): Command {
  return clientVerb('publish', 'open mesh ports for running containers', [
    'overlayd services publish web 8080:80',
    'overlayd services publish dns 53:53/udp 53:53 --network blue',
  ])
    .argument('<NAME>', 'name or alias of the containers, on a network with --opt mesh')
    .argument('<PORT...>', 'host port and container port: 8080:80 or 8080:80/udp')
    .option('--network <NAME>', 'required if several networks have the name')
    .action(async (name: string, texts: readonly string[], _: unknown, command: Command) => {
      const { network, ...options } = command.optsWithGlobals<Flags>();
      const ports = texts.map((text) => readPort(text, true));
      const body = { ports, ...(network !== undefined && { network }) };
      await withClient(options.socket, (client) =>
        client.ask(portsApi.publish, { parameters: { name }, body }),
      );
      printPorts(context, options, ports, ({ hostPort, port, protocol }) => {
        return `mesh port ${hostPort}/${protocol} is forwarded to port ${port} of ${name}`;
      });
    });
}

export function unpublishCommand(context: CliContext): Command {
  return clientVerb('unpublish', 'close the mesh ports of a service', [
    'overlayd services unpublish web 8080:80',
  ])
    .argument('<NAME>', 'name for which the ports were published')
    .argument('<PORT...>', 'the published mapping, or only its host port: 8080 or 8080/udp')
    .option('--network <NAME>', 'required if several networks have the name')
    .action(async (name: string, texts: readonly string[], _: unknown, command: Command) => {
      const { network, ...options } = command.optsWithGlobals<Flags>();
      const ports = texts.map((text) => readPort(text, false));
      const body = { ports, ...(network !== undefined && { network }) };
      await withClient(options.socket, (client) =>
        client.ask(portsApi.unpublish, { parameters: { name }, body }),
      );
      printPorts(
        context,
        options,
        ports,
        ({ hostPort, protocol }) => `port ${hostPort}/${protocol} is closed`,
      );
    });
}

function readPort(text: string, needsBoth: boolean): Port {
  const [, first, last = '', protocol = 'tcp'] = PORT.exec(text) ?? [];
  const [hostPort, port] = [Number(first ?? last), Number(last)];
  const isPort = (each: number): boolean => each >= 1 && each <= 65_535;
  if (isPort(hostPort) && isPort(port) && (first !== undefined || !needsBoth))
    return { protocol: protocol === 'udp' ? 'udp' : 'tcp', hostPort, port };
  throw new OverlaydError(
    'OVL_USAGE',
    `${JSON.stringify(text)} is not a valid port mapping: write it as 8080:80 or 8080:80/udp`,
    {
      exitCode: 2,
    },
  );
}

function printPorts(
  context: CliContext,
  options: ClientOptions,
  ports: ServicePorts,
  text: (port: Port) => string,
): void {
  if (options.output === 'json') printJson(context, ports);
  else context.out(ports.map((port) => `${printable(text(port))}\n`).join(''));
}
