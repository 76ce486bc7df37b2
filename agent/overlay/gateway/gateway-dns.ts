/**
 * Connects the resolver for gateway addresses (agent/overlay/names/gateway-resolver.ts) to the host link. The
 * resolver and the kernel's table (dns-table.ts) get the same clients. The resolver listens only once an
 * endpoint needs it, so a host with Docker alone has neither its sockets nor its rules.
 */
import { DNS_PORT } from '../../../proto/names/message.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { Hook } from '../../platform/base/hook.ts';
import { PROTOCOL_NUMBERS } from '../../platform/base/ip-protocols.ts';
import type { Log } from '../../platform/base/log.ts';
import { HOST_LINK } from '../../platform/config/defaults.ts';
import type { HostConntrack } from '../../platform/conntrack/host.ts';
import type { RedirectRule } from '../../platform/conntrack/nat-rule.ts';
import type { DescriptorStore } from '../../platform/io/tap/descriptor-store.ts';
import type { Endpoint, EndpointSource } from '../endpoints/endpoint.ts';
import type { GatewayResolver } from '../names/gateway-resolver.ts';
import type { Ports } from '../names/redirection.ts';
import type { Cause } from './causes.ts';
import type { Chain } from './chains.ts';
import { DnsClients, noDnsFindings } from './dns-clients.ts';
import type { DnsClient } from './dns-clients.ts';
import { DNS_PROTOCOLS, dnsChain } from './dns-rules.ts';
import { DnsTable } from './dns-table.ts';
import { dnsAdvice, firewallName } from './foreign/advice.ts';
import { ForeignChains } from './foreign/chains.ts';
import type { HostLink } from './host-link.ts';
import type { Link } from './plan.ts';

export interface GatewayDnsOptions {
  readonly endpoints: Pick<EndpointSource, 'list'>;
  readonly link: Pick<HostLink, 'addAddress'>;
  readonly conntrack: Pick<HostConntrack, 'natChanged'>;
  readonly whyNoGateway: (network: string) => Cause | undefined;
  readonly descriptors: DescriptorStore;
  readonly log: Log;
}

/** The redirect of one address family that has clients. */
interface Redirect {
  readonly table: DnsTable;
  readonly address: string;
  readonly ports: Ports;
}

export class GatewayDns {
  /** Takes effect with the next update. */
  readonly resolver = new Hook<Pick<GatewayResolver, 'addClient' | 'removeClient' | 'listen'>>();
  readonly #options: GatewayDnsOptions;
  readonly #clients = { 4: new DnsClients(), 6: new DnsClients() };
  readonly #redirects = new Map<4 | 6, Redirect>();
  /** Why the kernel refused the table of an address family. */
  readonly #failures = new Map<4 | 6, Error>();

  constructor(options: GatewayDnsOptions) {
    this.#options = options;
  }

  /**
   * Notes that an endpoint has changed, or was removed if `endpoint` is undefined. Takes effect with the next
   * update.
   */
  handleEndpoint(id: string, endpoint: Endpoint | undefined): void {
    for (const clients of Object.values(this.#clients)) clients.note(id, endpoint);
  }

  /**
   * Serves the endpoints on these links and no others. Resolves to the chains that this needs. Rejects with
   * OverlaydError.
   */
  async update(family: 4 | 6, links: readonly Link[]): Promise<readonly Chain[]> {
    const { endpoints, link, conntrack } = this.#options;
    const clients = this.#clients[family];

    const { added, removed } = clients.update(links, () => endpoints.list());
    for (const { ip } of removed) this.resolver.value?.removeClient(ip);
    for (const { ip, endpoint } of added) this.resolver.value?.addClient(ip, endpoint);

    const before = this.#redirects.get(family);
    if (clients.size === 0 || !this.#changeTable(family, added, removed)) this.#removeTable(family);
    if (clients.size === 0) this.#failures.delete(family);
    else await this.#openTable(family, link.addAddress(family));

    const now = this.#redirects.get(family);
    const redirected = now === before ? added : clients.list();
    await conntrack.natChanged(family, rulesOf(now, redirected), rulesOf(before, removed));

    return now === undefined ? [] : [dnsChain(now.address, now.ports)];
  }

  /** Throws OverlaydError. */
  findings(): Finding[] {
    const { endpoints, whyNoGateway } = this.#options;
    const unanswered = (family: 4 | 6, why: string, fix: string): Finding => ({
      check: 'names',
      severity: 'warn',
      what: `containers get no DNS responses from their IPv${family} gateway address: ${why}`,
      cure: fix,
    });

    const blocked = [...this.#redirects].flatMap(([family, { address, ports }]) => {
      const blocker = new ForeignChains(family).inputBlocker({
        family,
        from: HOST_LINK,
        protocol: PROTOCOL_NUMBERS.udp,
        source: this.#clients[family].list()[0]!.ip,
        destination: address,
        destinationPort: ports.udp,
        connection: { isReply: false, isDnat: true, originalPort: DNS_PORT },
      });
      return blocker
        ? unanswered(family, `${firewallName(blocker)} drops their queries`, dnsAdvice(blocker))
        : [];
    });

    const fix =
      'Use Linux 5.12 or newer with the modules nft_nat and nft_limit. overlayd tries again every minute.';
    const refused = Array.from(this.#failures, ([family, { message }]) => unanswered(family, message, fix));

    return [...noDnsFindings(endpoints.list(), whyNoGateway), ...blocked, ...refused];
  }

  /** Under a service manager, the tables stay for the next run. */
  close(): void {
    for (const { table } of this.#redirects.values()) table.close();
    this.#redirects.clear();
  }

  /** Returns false if the kernel has refused the change. */
  #changeTable(family: 4 | 6, added: readonly DnsClient[], removed: readonly DnsClient[]): boolean {
    try {
      this.#redirects.get(family)?.table.change(added, removed);
      return true;
    } catch (err) {
      this.#options.log.debug(
        { err },
        'a change of the DNS clients was refused, so their table is written again',
      );
      return false;
    }
  }

  /** Writes the table with all clients, unless it exists. */
  async #openTable(family: 4 | 6, address: string): Promise<void> {
    const ports = await this.resolver.value?.listen(address);
    if (ports === undefined || this.#redirects.has(family)) return;

    try {
      const table = new DnsTable(address, ports, this.#clients[family].list(), this.#options.descriptors);
      this.#redirects.set(family, { table, address, ports });
      this.#failures.delete(family);
    } catch (err) {
      if (!this.#failures.has(family))
        this.#options.log.warn({ err }, `cannot redirect the DNS queries for IPv${family} gateway addresses`);
      this.#failures.set(family, err as Error);
    }
  }

  #removeTable(family: 4 | 6): void {
    this.#redirects.get(family)?.table.remove();
    this.#redirects.delete(family);
  }
}

/** The translations that the table makes for these clients. */
function rulesOf(redirect: Redirect | undefined, clients: readonly DnsClient[]): RedirectRule[] {
  if (redirect === undefined) return [];
  return clients.flatMap(({ ip, gateway }) =>
    DNS_PROTOCOLS.map((transport) => ({
      kind: 'redirect',
      source: ip,
      protocol: PROTOCOL_NUMBERS[transport],
      hostIp: gateway,
      hostPort: DNS_PORT,
      toIp: redirect.address,
      toPort: redirect.ports[transport],
    })),
  );
}
