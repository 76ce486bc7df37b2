/** `overlayd attach` and `overlayd detach`: connect any network namespace of this host to a network. */
import { basename } from 'node:path';
import type { Command } from 'commander';
import { OverlaydError } from '../../platform/base/errors.ts';
import { clientVerb, collect, withClient } from '../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../platform/cli/client-command.ts';
import type { CliContext } from '../../platform/cli/context.ts';
import { printJson, printable } from '../../platform/cli/output.ts';
import { formatHostPort } from '../../platform/config/address.ts';
import { preferOption } from '../../overlay/endpoints/prefer-option.ts';
import type { Prefer } from '../../overlay/endpoints/prefer-option.ts';
import { networksApi } from '../../overlay/networks/commands/api.ts';
import { attachmentsApi } from './api.ts';
import { namespacePath } from './request.ts';
import type { Attachment, AttachmentPort } from './schemas.ts';

interface DetachFlags extends ClientOptions {
  readonly netns: string;
  readonly interface?: string;
}

interface AttachFlags extends Required<DetachFlags> {
  readonly name?: string;
  readonly alias?: string[];
  readonly service?: string;
  readonly prefer?: Prefer;
  readonly ip?: string[];
  readonly mac?: string;
  readonly publish?: string[];
  readonly allow?: string[];
  readonly allowOut?: string[];
  readonly group?: string[];
}

const RUNTIME = 'cli';
const NETNS = ['--netns <PATH>', 'the network namespace: /run/netns/NAME or /proc/PID/ns/net'] as const;
const PORT = /^(?:(?:(?:\[(.+)\]|([\d.]+)):)?(\d{1,5}):)?(\d{1,5})(?:\/(tcp|udp|sctp))?$/;

export function attachCommand(context: CliContext): Command {
  return clientVerb('attach', 'connect a network namespace of this host to a network', [
    'overlayd attach blue --netns /run/netns/web',
    'overlayd attach blue --netns /proc/4242/ns/net --name db -p 5432:5432',
    'overlayd attach blue --netns /run/netns/api --ip 10.42.0.9 --allow web:3000',
  ])
    .argument('<NETWORK>', 'name or ID of the network')
    .requiredOption(...NETNS)
    .option('--interface <IFNAME>', 'name of the interface in the namespace', 'eth0')
    .option('--name <NAME>', 'name in DNS and in listings (default: the name of the namespace, or pid-PID)')
    .option('--alias <NAME>', 'a further name; may be repeated', collect)
    .option('--service <NAME>', 'make the namespace a backend of this service')
    .addOption(preferOption())
    .option('--ip <ADDRESS>', 'a fixed address; once for IPv4 and once for IPv6', collect)
    .option('--mac <MAC>', 'a fixed MAC')
    .option('-p, --publish <PORT>', 'publish a port: [[IP:]HOST_PORT:]PORT[/udp]; may be repeated', collect)
    .option('--allow <RULES>', 'allow only this ingress, such as web:80,host; may be repeated', collect)
    .option('--allow-out <RULES>', 'allow only this egress, such as internet:443; may be repeated', collect)
    .option('--group <NAME>', 'a further name by which rules match; may be repeated', collect)
    .action(async (network: string, _: unknown, command: Command) => {
      const flags = command.optsWithGlobals<AttachFlags>();
      const netns = namespacePath(flags.netns);
      const { name = nameOf(netns), alias: aliases, service, prefer, ip: ips, mac } = flags;
      const key = { runtime: RUNTIME, network, container: netns, interface: flags.interface };
      const policy = {
        allow: flags.allow?.join(),
        allowOut: flags.allowOut?.join(),
        groups: flags.group?.join(),
      };
      const ports = flags.publish?.map(readPort);
      const body = { ...key, ...policy, netns, name, aliases, service, prefer, ips, mac, ports };
      const attachment = await withClient(flags.socket, (client) => client.ask(attachmentsApi.add, { body }));
      if (flags.output === 'json') printJson(context, attachment);
      else printLines(context, linesOf(attachment, ports ?? []));
    });
}

export function detachCommand(context: CliContext): Command {
  return clientVerb('detach', 'disconnect a network namespace from a network', [
    'overlayd detach blue --netns /run/netns/web',
  ])
    .argument('<NETWORK>', 'name or ID of the network')
    .requiredOption(...NETNS)
    .option('--interface <IFNAME>', 'only this interface (default: all on the network)')
    .action(async (nameOrId: string, _: unknown, command: Command) => {
      const flags = command.optsWithGlobals<DetachFlags>();
      const netns = namespacePath(flags.netns);
      const removed = await withClient(flags.socket, async (client) => {
        const { name } = await client.ask(networksApi.show, { parameters: { name: nameOrId } });
        const found = (await client.ask(attachmentsApi.list)).filter(
          (each) =>
            each.network === name &&
            each.netns === netns &&
            each.interface === (flags.interface ?? each.interface),
        );
        if (found.length === 0) throw notAttached(netns, name);
        for (const { id } of found) await client.ask(attachmentsApi.remove, { parameters: { id } });
        return found;
      });
      const lines = removed.map((each) => `${each.name} is detached from network "${each.network}"`);
      if (flags.output === 'json') printJson(context, removed);
      else printLines(context, lines);
    });
}

function nameOf(netns: string): string {
  const pid = /^\/proc\/(\d+)\//.exec(netns)?.[1];
  return pid === undefined ? basename(netns) : `pid-${pid}`;
}

function readPort(text: string): AttachmentPort {
  const [, ipv6, hostIp = ipv6, hostPort = '0', port, protocol = 'tcp'] = PORT.exec(text) ?? [];
  if (port === undefined) {
    const message = `${JSON.stringify(text)} is not a valid port mapping: write it as 8080:80 or 127.0.0.1:53:53/udp`;
    throw new OverlaydError('OVL_USAGE', message, { exitCode: 2 });
  }
  return {
    protocol: protocol as AttachmentPort['protocol'],
    hostIp,
    hostPort: Number(hostPort),
    port: Number(port),
  };
}

function linesOf(attachment: Attachment, requested: readonly AttachmentPort[]): string[] {
  const { name, network, addresses, ports, dns } = attachment;
  const cidrs = addresses.map(({ cidr }) => cidr).join(' and ');
  return [
    `${name} is attached to network "${network}" with ${cidrs} on ${attachment.interface}`,
    ...ports.map(({ hostIp, hostPort, port, protocol }) => {
      const at = hostIp === undefined ? hostPort : formatHostPort(hostIp, hostPort);
      return `host port ${at}/${protocol} is forwarded to port ${port}`;
    }),
    ...(ports.length < requested.length ? ['Some ports are not published; see "overlayd doctor".'] : []),
    dns.servers.length > 0
      ? `To resolve the names of containers, use the DNS server ${dns.servers.join(' or ')}.`
      : 'The namespace has no DNS server, because this host is not the gateway of the network.',
  ];
}

function printLines(context: CliContext, lines: readonly string[]): void {
  context.out(lines.map((line) => `${printable(line)}\n`).join(''));
}

function notAttached(netns: string, network: string): OverlaydError {
  return new OverlaydError('OVL_ATTACHMENT_NOT_FOUND', `${netns} is not attached to network "${network}"`, {
    hint: 'Use the same path as for "overlayd attach".',
    exitCode: 5,
  });
}
