/** `overlayd services publish`, `unpublish` and `claim`. */
import type { Command } from 'commander';
import { clientVerb, withClient } from '../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../platform/cli/client-command.ts';
import type { CliContext } from '../../platform/cli/context.ts';
import { printJson, printable } from '../../platform/cli/output.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import {
  formatPortRange,
  formatPorts,
  formatSpan,
  parsePortRange,
  portsOfRange,
} from '../../platform/config/port-ranges.ts';
import type { PortRange } from '../../platform/config/port-ranges.ts';
import { COMMAND_PORTS_MAX, portsApi } from './api.ts';
import type { MeshPortCheck, ServicePorts } from './api.ts';
import { reasonText } from './closed-ports.ts';
import { checkWarnings, confirmMeshPorts, hostFields } from './host-check.ts';
import { keyOfPort } from './mesh-ports.ts';

type Flags = ClientOptions & { readonly network?: string };
/** `port` is the container port of the first host port. */
type Mapping = PortRange & { readonly port: number };

export function publishCommand(context: CliContext): Command {
  return clientVerb('publish', 'open mesh ports for the containers of a name', [
    'overlayd services publish web 8080:80',
    'overlayd services publish sip 10000-10100:10000-10100/udp',
    'overlayd services publish web 443:443/udp 443:443 --network blue',
  ])
    .argument('<NAME>', 'name or alias of the containers')
    .argument('<PORT...>', 'host port and container port: 8080:80, 8080:80/udp or 8000-8010:9000-9010')
    .option('--network <NAME>', 'required before the containers exist, or if several networks have the name')
    .action(async (name: string, texts: readonly string[], _: unknown, command: Command) => {
      const options = command.optsWithGlobals<Flags>();
      const mappings = texts.map((text) => readMapping(text, true));
      const [published, check] = await changePorts('publish', name, mappings, options);
      const lines = mappings.map((mapping) => {
        const target = formatSpan(mapping.port, mapping.count);
        return `mesh port ${formatPortRange(mapping)} is forwarded to port ${target} of ${name}`;
      });
      const json = published.map((port) => ({ ...port, ...hostFields(check, port) }));
      print(context, options, json, lines);
      const note = published[0]?.note ?? [];
      for (const line of [note, checkWarnings(check)].flat()) context.err(`overlayd: ${printable(line)}\n`);
    });
}

export function unpublishCommand(context: CliContext): Command {
  return clientVerb('unpublish', 'stop publishing mesh ports of a service', [
    'overlayd services unpublish web 8080:80',
  ])
    .argument('<NAME>', 'name for which the ports were published')
    .argument('<PORT...>', 'the published mapping, or only its host port: 8080, 8080/udp or 8000-8010')
    .option('--network <NAME>', 'required if several networks have the name')
    .action(async (name: string, texts: readonly string[], _: unknown, command: Command) => {
      const options = command.optsWithGlobals<Flags>();
      const mappings = texts.map((text) => readMapping(text, false));
      const [closed, check] = await changePorts('unpublish', name, mappings, options);
      const lines = mappings.map((mapping) => `port ${formatPortRange(mapping)} is closed`);
      const json = closed.map((port) => ({ ...port, ...hostFields({ ...check, closed: [] }, port) }));
      print(context, options, json, lines);
      for (const line of checkWarnings(check, 'closed')) context.err(`overlayd: ${printable(line)}\n`);
    });
}

/** Makes the change, and waits until the other hosts have applied it. */
function changePorts(
  verb: 'publish' | 'unpublish',
  name: string,
  mappings: readonly Mapping[],
  { socket, network }: Flags,
): Promise<[changed: ServicePorts, check: MeshPortCheck]> {
  const ports = portsOf(mappings);
  const body = { ports, ...(network !== undefined && { network }) };
  return withClient(socket, async (client) => [
    await client.ask(portsApi[verb], { parameters: { name }, body }),
    await confirmMeshPorts(client, formatPorts(ports)),
  ]);
}

export function claimCommand(context: CliContext): Command {
  return clientVerb('claim', 'hand a port that another program has used on this host over to its mesh port', [
    'overlayd services claim 443 443/udp',
  ])
    .argument('<PORT...>', 'port of this host: 8080, 8080/udp or 8000-8010')
    .action(async (texts: readonly string[], _: unknown, command: Command) => {
      const options = command.optsWithGlobals<Flags>();
      const ports = formatPorts(portsOf(texts.map((text) => readMapping(text, false))));
      const claimed = await withClient(options.socket, (client) =>
        client.ask(portsApi.claim, { body: { ports } }),
      );
      const lines = claimed.map(({ state, ...port }) => {
        if (state === 'unpublished') return `port ${keyOfPort(port)} opens on this host once it is published`;
        if (state === 'open') return `mesh port ${keyOfPort(port)} is open on this host`;
        return `mesh port ${keyOfPort(port)} is still not open on this host: ${reasonText(state)}`;
      });
      print(context, options, claimed, lines);
    });
}

/** Throws OverlaydError. */
export function readMapping(text: string, needsBoth: boolean): Mapping {
  const [, left, right = ''] = /^(?:([\d-]+):)?(.*)$/.exec(text) ?? [];
  const [host, container] = [parsePortRange(left ?? right), parsePortRange(right)];
  const invalid = (why: string): OverlaydError =>
    new OverlaydError('OVL_USAGE', `${JSON.stringify(text)} is not a valid port mapping: ${why}`, {
      exitCode: 2,
    });
  if (host === undefined || container === undefined || (left === undefined && needsBoth))
    throw invalid(
      `write it as ${needsBoth ? '8080:80, 8080:80/udp or 8000-8010:9000-9010' : '8080, 8080/udp or 8000-8010'}`,
    );
  if (host.count !== container.count) throw invalid('both sides must have the same number of ports');
  return { ...container, hostPort: host.hostPort, port: container.hostPort };
}

/** Throws OverlaydError. */
function portsOf(mappings: readonly Mapping[]): ServicePorts {
  const count = mappings.reduce((sum, mapping) => sum + mapping.count, 0);
  if (count > COMMAND_PORTS_MAX)
    throw new OverlaydError(
      'OVL_USAGE',
      `one command takes at most ${COMMAND_PORTS_MAX} ports, not ${count}`,
      {
        hint: 'Split the ports into several commands.',
        exitCode: 2,
      },
    );
  return mappings.flatMap((mapping) =>
    portsOfRange(mapping).map((port, i) => ({ ...port, port: mapping.port + i })),
  );
}

function print(context: CliContext, { output }: ClientOptions, json: object, lines: readonly string[]): void {
  if (output === 'json') printJson(context, json);
  else context.out(lines.map((line) => `${printable(line)}\n`).join(''));
}
