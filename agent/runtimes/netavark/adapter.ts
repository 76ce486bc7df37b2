/**
 * The adapter of netavark's plugin API, through which Podman 4.5 and newer attach containers: `create`,
 * `setup` and `teardown`. The plugin script answers `info` itself.
 */
import { OverlaydError, sentence } from '../../platform/base/errors.ts';
import type { AttachmentKey, Attachments } from '../attachments/interface.ts';
import { checkInput, parseInput } from '../attachments/plugin-call.ts';
import type { PluginAdapter } from '../attachments/plugin-call.ts';
import { PORTS_MAX } from '../attachments/schemas.ts';
import type { AttachmentPort } from '../attachments/schemas.ts';
import { completedForPodman } from '../podman/caller-facts.ts';
import { PODMAN } from '../podman/health-watcher.ts';
import type { HealthWatcher } from '../podman/health-watcher.ts';
import { checkProtection, createNetwork } from './create.ts';
import type { CreateDeps } from './create.ts';
import { networkSchema, setupSchema, teardownSchema } from './messages.ts';
import type { PortMapping, Setup, Teardown } from './messages.ts';

export interface NetavarkDeps extends CreateDeps {
  readonly attachments: Pick<Attachments, 'add' | 'remove' | 'ensureNetwork'>;
  readonly podman: Pick<HealthWatcher, 'initialHealth'>;
}

export class NetavarkAdapter implements PluginAdapter {
  readonly fieldCount = 2;
  readonly removalVerb = 'teardown';
  readonly #deps: NetavarkDeps;

  constructor(deps: NetavarkDeps) {
    this.#deps = deps;
  }

  async handle([verb = '', netns = '']: readonly string[], input: string): Promise<object | undefined> {
    switch (verb) {
      case 'create':
        return createNetwork(checkInput(networkSchema, parseInput(input)), this.#deps);
      case 'setup':
        if (netns === '') throw usageError('"setup" needs the path of a network namespace');
        return this.#setup(checkInput(setupSchema, parseInput(input)), netns);
      case 'teardown':
        await this.#deps.attachments.remove(keyOf(checkInput(teardownSchema, parseInput(input))));
        return undefined;
      default:
        throw usageError(`unknown subcommand "${verb}"; the plugin has create, setup, teardown and info`);
    }
  }

  errorOutput(error: OverlaydError): object {
    return { error: sentence(error) };
  }

  async #setup(setup: Setup, netns: string): Promise<object> {
    const { attachments, podman } = this.#deps;
    const { aliases, static_ips, static_mac, options } = setup.network_options;
    const request = {
      ...keyOf(setup),
      runtime: PODMAN,
      netns,
      name: setup.container_name,
      aliases: aliases ?? [],
      service: options?.service,
      prefer: options?.prefer,
      allow: options?.allow,
      allowOut: options?.['allow-out'],
      groups: options?.groups,
      health: podman.initialHealth(),
      ips: static_ips ?? [],
      mac: static_mac ?? undefined,
      ports: setup.network.internal === true ? [] : portsOf(setup.port_mappings ?? []),
    };
    checkProtection(setup.network, request.network, this.#deps.networks);
    const attachment = await attachments.add(...(await completedForPodman(request, this.#deps.networks)));
    const subnets = attachment.addresses.map(({ cidr, gateway }) => ({ ipnet: cidr, gateway }));
    return {
      dns_search_domains: [],
      dns_server_ips: attachment.dns.servers,
      interfaces: { [attachment.interface]: { mac_address: attachment.mac, subnets } },
    };
  }
}

function keyOf({ container_id, network, network_options }: Teardown): AttachmentKey {
  return {
    network: network.options?.['name'] ?? network.name,
    container: container_id,
    interface: network_options.interface_name,
  };
}

/** Podman binds each host port before it calls the plugin. */
function portsOf(mappings: readonly PortMapping[]): AttachmentPort[] {
  const count = mappings.reduce((sum, { protocol, range }) => sum + protocol.length * (range || 1), 0);
  if (count > PORTS_MAX) {
    throw new OverlaydError('OVL_PODMAN_OPTION', `a container can publish ${PORTS_MAX} ports, not ${count}`, {
      hint: 'Publish a smaller range.',
      exitCode: 2,
    });
  }
  return mappings.flatMap(({ protocol: protocols, host_ip, host_port, container_port, range }) =>
    protocols.flatMap((protocol) =>
      Array.from({ length: range || 1 }, (_, offset) => ({
        protocol,
        hostIp: host_ip || undefined,
        hostPort: host_port + offset,
        port: container_port + offset,
        isHeld: true,
      })),
    ),
  );
}

function usageError(message: string): OverlaydError {
  return new OverlaydError('OVL_USAGE', message, { exitCode: 2 });
}
