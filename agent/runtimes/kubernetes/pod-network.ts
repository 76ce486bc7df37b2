/**
 * The network of the pods: its creation, and the comparison of its settings with those of the manifest.
 *
 * The manifest's settings apply when the network is created, and the keeper creates it again after an
 * operator has removed it. A manifest that asks for encryption also encrypts an existing network. A manifest
 * without that setting accepts an existing network of either kind.
 */
import {
  cidrWithin,
  cidrsOverlap,
  formatUnmapped,
  hostRoute,
  overlaps,
  parseSubnet,
  prefixAround,
  widthOf,
} from '../../../proto/prefix.ts';
import type { Prefix } from '../../../proto/prefix.ts';
import { RANGES_LABEL } from '../../overlay/ipam/pod-cidrs.ts';
import type { Networks } from '../../overlay/networks/interface.ts';
import { optionLabels, optionOf } from '../../overlay/networks/options.ts';
import { RECREATE_POD_NETWORK } from '../../overlay/networks/subnets/route-overlaps.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { setting } from '../../platform/base/setting.ts';
import { POD_NETWORK } from '../../platform/config/defaults.ts';
import type { KubernetesNode } from './nodes.ts';
import { clusterCidrFix, describeServices } from './service-subnets.ts';

/** The default of flannel, and the usual value for kubeadm. */
const FALLBACK_SUBNET = '10.244.0.0/16';
/** The usual length of `clusterCIDR` in each family. */
const CLUSTER_PREFIX = { 4: 16, 6: 56 } as const;
/** Kubespray cuts /120s from a /112. Its IPv6 Services are next to that, and none may exist yet. */
const SMALL_CLUSTER_BITS = 16;
/** The shared part is a sixteenth of the subnet. */
const SHARED_BITS = 4;

export interface PodNetworkParts {
  readonly self: string;
  /** The values of `--pod-subnet` and `--encrypted`, if they are given. */
  readonly subnets: readonly string[] | undefined;
  readonly isEncrypted: boolean | undefined;
  readonly networks: Pick<Networks, 'find' | 'create' | 'confirmSubnets'>;
  /** Encrypts the existing network on all hosts. Throws OverlaydError. */
  readonly encrypt: () => void;
  readonly nodes: ReadonlyMap<string, KubernetesNode>;
  /** Undefined until the API server has answered. */
  readonly serviceSubnets: () => readonly string[] | undefined;
}

const isIpv6 = (cidr: string): boolean => cidr.includes(':');

export class PodNetwork {
  readonly #parts: PodNetworkParts;

  constructor(parts: PodNetworkParts) {
    this.#parts = parts;
  }

  get exists(): boolean {
    return this.#parts.networks.find(POD_NETWORK) !== undefined;
  }

  /** The settings of the network, as packaging/helm/templates/_network.tpl reads them. */
  get settings(): string | undefined {
    const network = this.#parts.networks.find(POD_NETWORK);
    return network && JSON.stringify({ encrypted: network.encrypted, subnets: this.#subnets() });
  }

  /** Does nothing until the Service subnets are known. Throws OverlaydError. */
  async create(): Promise<void> {
    const { networks, isEncrypted, nodes } = this.#parts;
    const services = this.#parts.serviceSubnets();
    if (services === undefined) return;
    const hosts = [...nodes.values()].flatMap(({ addresses }) => addresses.map(hostRoute));
    const subnets = this.#parts.subnets ?? this.#defaultSubnets([...services, ...hosts]);
    const taken = services.find((cidr) => subnets.some((subnet) => cidrsOverlap(cidr, subnet)));
    if (taken !== undefined) {
      throw new OverlaydError(
        'OVL_POD_SUBNET',
        `cannot create network "${POD_NETWORK}": ${subnets.join(', ')} overlaps ${describeServices(taken)}`,
        { hint: clusterCidrFix() },
      );
    }
    const [subnet, subnet6] = [subnets.find((cidr) => !isIpv6(cidr)), subnets.find(isIpv6)];
    const shared = subnets.flatMap((cidr) => sharedPart(cidr, this.#podCidrs()) ?? []).join(',');
    await networks.create({
      name: POD_NETWORK,
      ...(subnet !== undefined && { subnet }),
      ...(subnet6 !== undefined && { subnet6 }),
      ...(isEncrypted !== undefined && { encrypted: isEncrypted }),
      labels: { ...optionLabels({ policy: 'labels' }), ...(shared !== '' && { [RANGES_LABEL]: shared }) },
    });
  }

  /** Encrypts the existing network if the manifest asks for that. Throws OverlaydError. */
  applyEncryption(): void {
    const { networks, isEncrypted, encrypt } = this.#parts;
    if (isEncrypted === true && networks.find(POD_NETWORK)?.encrypted === false) encrypt();
  }

  /**
   * Confirms the network's subnets that the manifest or the podCIDRs give, whichever Node has created it.
   * Throws OverlaydError.
   */
  confirmSubnets(): void {
    const { networks, subnets = [] } = this.#parts;
    const given = [...subnets, ...this.#defaultSubnets()];
    networks.confirmSubnets(
      this.#subnets().filter((subnet) => given.some((each) => cidrWithin(subnet, each))),
    );
  }

  /** The settings of the manifest that the existing network does not have. */
  conflicts(): Finding[] {
    const { networks, isEncrypted, subnets: wanted } = this.#parts;
    const network = networks.find(POD_NETWORK);
    if (network === undefined) return [];
    const found: Finding[] = [];
    const add = (has: string, wants: string, cure: string): number =>
      found.push({
        check: 'kubernetes',
        severity: 'warn',
        what: `network "${POD_NETWORK}" ${has}, but the manifest ${wants}`,
        cure: `This setting applies only when the network is created. ${cure}`,
      });
    if (isEncrypted === false && network.encrypted)
      add(
        'is encrypted',
        'turns encryption off',
        `Remove the setting from the manifest, or recreate the network without encryption. ${RECREATE_POD_NETWORK} Finally, run "overlayd networks update ${POD_NETWORK} --confirm".`,
      );
    const subnets = this.#subnets();
    if (wanted !== undefined && wanted.toSorted().join() !== subnets.toSorted().join())
      add(
        `has the subnet ${subnets.join(', ')}`,
        `sets ${wanted.join(', ')}`,
        `Restore the earlier value, or recreate the network. ${RECREATE_POD_NETWORK}`,
      );
    return found;
  }

  findings(): Finding[] {
    const network = this.#parts.networks.find(POD_NETWORK);
    if (network === undefined) return [];
    const mode = optionOf(network, 'policy');
    const unenforced: Finding = {
      check: 'kubernetes',
      severity: 'warn',
      what: `NetworkPolicy objects are not enforced, because network "${POD_NETWORK}" has the policy mode "${mode}"`,
      cure: `overlayd networks update ${POD_NETWORK} --policy labels`,
    };
    return [
      ...this.conflicts(),
      ...this.#checkPodCidrs(),
      ...(mode === 'off' || mode === 'audit' ? [unenforced] : []),
    ];
  }

  /**
   * overlayd cannot read `clusterCIDR`. A subnet that overlaps the `podCIDR` of any Node is taken to be
   * within it.
   */
  #checkPodCidrs(): Finding[] {
    const { self, nodes } = this.#parts;
    const all = this.#podCidrs();
    return this.#subnets().flatMap((subnet): Finding | [] => {
      const own = nodes.get(self)?.podCidrs.find((cidr) => isIpv6(cidr) === isIpv6(subnet));
      if (own === undefined || all.some((cidr) => cidrsOverlap(cidr, subnet))) return [];
      return {
        check: 'kubernetes',
        severity: 'warn',
        what: `the podCIDR ${own} of this Node is outside the pod subnet ${subnet}, so kube-proxy probably hides the addresses of pods that connect to Services`,
        cure: `Make kube-proxy's clusterCIDR contain ${subnet}. Only if you set ${setting('pod-subnet')} to the clusterCIDR instead, the network must be recreated. ${RECREATE_POD_NETWORK}`,
      };
    });
  }

  #podCidrs(): string[] {
    return [...this.#parts.nodes.values()].flatMap(({ podCidrs }) => podCidrs);
  }

  #subnets(): string[] {
    const network = this.#parts.networks.find(POD_NETWORK);
    return [network?.subnet ?? [], network?.subnet6 ?? []].flat();
  }

  /** The prefixes around this Node's `podCIDR`, or around another Node's if this one has none. */
  #defaultSubnets(taken?: readonly string[]): string[] {
    const { self, nodes } = this.#parts;
    const node = [nodes.get(self), ...nodes.values()].find(
      (each) => each !== undefined && each.podCidrs.length > 0,
    );
    const subnets = (node?.podCidrs ?? []).flatMap((cidr) => guessClusterCidr(cidr, taken) ?? []);
    return subnets.length > 0 ? subnets : [FALLBACK_SUBNET];
  }
}

/**
 * Guesses `clusterCIDR`, which contains the podCIDR and none of the `taken` addresses. Without `taken`, the
 * result contains every guess that a stored network may hold.
 */
function guessClusterCidr(podCidr: string, taken?: readonly string[]): string | undefined {
  const prefix = parseSubnet(podCidr);
  if (prefix === undefined) return undefined;
  const { family, first } = prefix;
  const others = parseSubnets(taken ?? []);
  const smallLength = widthOf(family) - SMALL_CLUSTER_BITS;
  const isSmall = taken !== undefined && prefix.length > smallLength;
  for (let length = isSmall ? smallLength : CLUSTER_PREFIX[family]; length < prefix.length; length++) {
    const around = prefixAround({ family, value: first }, length);
    if (!others.some((other) => overlaps(other, around))) return formatUnmapped(around);
  }
  return formatUnmapped(prefix);
}

/**
 * The last sixteenth of the subnet that overlaps no podCIDR. If a later podCIDR is in it, `clusterCIDR`
 * contains all of it. Undefined if there is none, or if the subnet has no podCIDR to leave room for.
 */
function sharedPart(subnet: string, podCidrs: readonly string[]): string | undefined {
  const whole = parseSubnet(subnet);
  if (whole === undefined || whole.length + SHARED_BITS >= widthOf(whole.family)) return undefined;
  const { family, first, last, length } = whole;
  const taken = parseSubnets(podCidrs).filter((each) => overlaps(each, whole));
  const partSize = (last - first + 1n) >> BigInt(SHARED_BITS);
  const part = Array.from({ length: 2 ** SHARED_BITS }, (_, i) =>
    prefixAround({ family, value: first + BigInt(i) * partSize }, length + SHARED_BITS),
  ).findLast((each) => !taken.some((other) => overlaps(other, each)));
  return part === undefined || taken.length === 0 ? undefined : formatUnmapped(part);
}

function parseSubnets(cidrs: readonly string[]): Prefix[] {
  return cidrs.flatMap((cidr) => parseSubnet(cidr) ?? []);
}
