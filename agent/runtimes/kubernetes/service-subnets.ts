/**
 * Announces the Service subnets, so that no host of the cluster chooses a part of them for a network.
 *
 * Without ServiceCIDR objects, only the ClusterIPs are known. The Service `kubernetes` always has one, while
 * KUBERNETES_SERVICE_HOST may name a load balancer instead.
 */
import { z } from 'zod';
import { reserveSubnets } from '../../../proto/networks/reserved-subnets.ts';
import {
  addressOf,
  cidrsOverlap,
  formatUnmapped,
  hostRoute,
  parseIp,
  prefixAround,
  widthOf,
} from '../../../proto/prefix.ts';
import type { StateNode } from '../../../proto/state/interface.ts';
import type { LocalNetworks } from '../../overlay/networks/local/local-networks.ts';
import { RECREATE_POD_NETWORK, otherSubnetFix } from '../../overlay/networks/subnets/route-overlaps.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { unwatchAll } from '../../platform/base/signal.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import { setting } from '../../platform/base/setting.ts';
import { POD_NETWORK } from '../../platform/config/defaults.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import type { Collection, Resource } from './api/interface.ts';
import type { Service } from './policy/objects.ts';

/** An API server without ServiceCIDR objects accepts at most a /12, or a /108 for IPv6. */
const SUBNET_MAX_BITS = 20;
export const clusterCidrFix = (): string => `Set ${setting('pod-subnet')} to kube-proxy's clusterCIDR.`;

/** Kubernetes has this kind since 1.33. */
export const SERVICE_CIDRS: Resource<string[]> = {
  apiVersion: 'networking.k8s.io/v1',
  plural: 'servicecidrs',
  isOptional: true,
  schema: z.object({ spec: z.object({ cidrs: z.array(z.string()) }) }).transform(({ spec }) => spec.cidrs),
};

export interface ServiceSubnetParts {
  readonly serviceCidrs: Collection<string[]>;
  readonly services: Collection<Service | null>;
  readonly state: Pick<StateNode, 'put'>;
  readonly gossip: { touch(): void };
  readonly networks: Pick<LocalNetworks, 'list' | 'joinedAs'>;
}

export class ServiceSubnets implements Feature {
  readonly close: Unwatch;
  readonly #parts: ServiceSubnetParts;
  #announced: string | undefined;

  constructor(parts: ServiceSubnetParts) {
    this.#parts = parts;
    const announce = (): void => this.#announce();
    this.close = unwatchAll(
      parts.serviceCidrs.changed.watch(announce),
      parts.services.changed.watch(announce),
    );
    announce();
  }

  /** The prefixes that certainly belong to Services. Undefined until the API server has listed them. */
  list(): string[] | undefined {
    return this.#prefixes(hostRoute);
  }

  /** A network in the configuration of other hosts is left out, because it cannot be routed to the pods. */
  findings(): Finding[] {
    const { networks } = this.#parts;
    const services = this.list() ?? [];
    const relevant = networks
      .list()
      .filter(({ id, createdBy }) => createdBy !== '' || networks.joinedAs(id) !== undefined);
    const findings = relevant.flatMap(({ name, subnet = '', subnet6 = '' }): Finding | [] => {
      const taken = services.find((cidr) => cidrsOverlap(cidr, subnet) || cidrsOverlap(cidr, subnet6));
      if (taken === undefined) return [];
      return {
        check: 'kubernetes',
        severity: 'warn',
        what: `network "${name}" overlaps ${describeServices(taken)}, so a container and a Service can have the same address`,
        cure:
          name === POD_NETWORK
            ? `${clusterCidrFix()} ${RECREATE_POD_NETWORK}`
            : `To end the overlap, ${otherSubnetFix(name, true)}`,
      };
    });
    return limited(findings);
  }

  #announce(): void {
    const subnets = this.#prefixes(largestSubnetAround);
    if (subnets === undefined || subnets.join() === this.#announced) return;
    reserveSubnets(monotonicMs(), this.#parts.state, subnets);
    this.#announced = subnets.join();
    this.#parts.gossip.touch();
  }

  /** The subnets of the ServiceCIDR objects, or else the prefix that `around` gives for each ClusterIP. */
  #prefixes(around: (ip: string) => string): string[] | undefined {
    const { serviceCidrs, services } = this.#parts;
    const { isSynced, problem, objects } = serviceCidrs;
    if (objects.size > 0) return [...new Set([...objects.values()].flat())].sort();
    if ((!isSynced && problem === undefined) || !services.isSynced) return undefined;
    const clusterIps = [...services.objects.values()].flatMap((service) => service?.clusterIps ?? []);
    return [...new Set(clusterIps.map(({ ip }) => around(ip)))].sort();
  }
}

/** Names a prefix of `list` in a message. */
export function describeServices(cidr: string): string {
  const ip = addressOf(cidr);
  return `the Service subnet ${cidr === hostRoute(ip) ? `at ${ip}` : cidr}`;
}

function largestSubnetAround(ip: string): string {
  const address = parseIp(ip)!;
  return formatUnmapped(prefixAround(address, widthOf(address.family) - SUBNET_MAX_BITS));
}
