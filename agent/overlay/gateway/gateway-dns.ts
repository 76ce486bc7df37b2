/**
 * Connects the resolver for gateway addresses (agent/overlay/names/gateway-resolver.ts) to the host link. The resolver and the
 * firewall get the same list of clients. The resolver listens only once an endpoint needs it, so a host with Docker alone has
 * neither its sockets nor its rules.
 */
import type { Finding } from '../../platform/base/finding.ts';
import { PROTOCOL_NUMBERS } from '../../platform/base/ip-protocols.ts';
import { HOST_LINK } from '../../platform/config/defaults.ts';
import type { EndpointSource } from '../endpoints/endpoint.ts';
import type { GatewayResolver } from '../names/gateway-resolver.ts';
import type { Cause } from './causes.ts';
import type { Chain } from './chains.ts';
import { dnsClients, noDnsFindings } from './dns-clients.ts';
import { dnsChains } from './dns-rules.ts';
import { ForeignChains } from './foreign/chains.ts';
import type { Probe } from './foreign/probe.ts';
import type { HostLink } from './host-link.ts';
import type { Link } from './plan.ts';

export interface GatewayDnsOptions {
  readonly endpoints: Pick<EndpointSource, 'list'>;
  readonly link: Pick<HostLink, 'addAddress'>;
  readonly whyNoGateway: (network: string) => Cause | undefined;
}

export class GatewayDns {
  /** Takes effect with the next update. */
  resolver: Pick<GatewayResolver, 'setClients' | 'listen'> | undefined;
  readonly #options: GatewayDnsOptions;
  /** A redirected UDP query of each address family that has clients. */
  readonly #queries = new Map<4 | 6, Probe>();

  constructor(options: GatewayDnsOptions) {
    this.#options = options;
  }

  /** Serves the endpoints on these links and no others. Resolves to the chains that this needs. Rejects with OverlaydError. */
  async update(family: 4 | 6, links: readonly Link[]): Promise<readonly Chain[]> {
    const { endpoints, link } = this.#options;
    const clients = dnsClients(endpoints.list(), links);
    this.resolver?.setClients(family, new Map(clients.map(({ ip, endpoint }) => [ip, endpoint])));
    if (clients.length === 0) {
      this.#queries.delete(family);
      return [];
    }
    const address = link.addAddress(family);
    const ports = await this.resolver?.listen(address);
    if (ports === undefined) return [];
    this.#queries.set(family, {
      family,
      from: HOST_LINK,
      protocol: PROTOCOL_NUMBERS.udp,
      source: clients[0]!.ip,
      destination: address,
      destinationPort: ports.udp,
      connection: { isReply: false, isDnat: true },
    });
    return dnsChains(clients, address, ports);
  }

  /** Throws OverlaydError. */
  findings(): Finding[] {
    const { endpoints, whyNoGateway } = this.#options;
    const blocked = [...this.#queries].flatMap(([family, query]): Finding[] => {
      const blocker = new ForeignChains(family).inputBlocker(query);
      if (blocker === undefined) return [];
      const what = `containers get no DNS responses from their IPv${family} gateway address: ${blocker.chain} drops their queries`;
      return [{ check: 'names', severity: 'warn', what, cure: blocker.cure }];
    });
    return [...noDnsFindings(endpoints.list(), whyNoGateway), ...blocked];
  }
}
