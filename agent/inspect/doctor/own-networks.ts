/** This host's networks as the Docker checks need them, with the state of their TAPs in the kernel. */
import type { Machine } from '../../platform/config/underlay.ts';
import { output } from './command.ts';

/** Address range of a host, as far as known here. */
export interface OwnRange {
  readonly host: string;
  readonly isOurs: boolean;
  readonly cidrs: readonly string[];
  /** The part of it from which Docker on that host allocates. */
  readonly docker: readonly string[];
}

export interface OwnSubnet {
  readonly subnet: string;
  readonly gateway: string | undefined;
  /** The range for Docker on this host, as docker-command prints it. */
  readonly ipRange: string | undefined;
  /** Set by the operator; otherwise reserved for Docker in this host's range. */
  readonly isGiven: boolean;
  readonly ranges: readonly OwnRange[];
}

/** The facts about an overlayd network that matter for Docker. */
export interface OwnNetwork {
  readonly name: string;
  readonly tap: string;
  /** One of each family at most. */
  readonly subnets: readonly OwnSubnet[];
  /** The network has a gateway for outbound access. */
  readonly hasEgress: boolean;
  /** Current MTU; undefined if the TAP does not exist. */
  readonly mtu: number | undefined;
  /** The kernel keeps the TAP when overlayd stops; undefined if unknown. */
  readonly persistent: boolean | undefined;
  /** Number of other hosts that are attached to the network. */
  readonly peers: number;
}

type Described = Omit<OwnNetwork, 'mtu' | 'persistent'>;

interface Addressing {
  readonly subnet?: string | undefined;
  readonly subnet6?: string | undefined;
  readonly gateway?: string | undefined;
  readonly gateway6?: string | undefined;
  readonly ipRange?: string | undefined;
}

/** Gateway and range are assigned to the subnet of their address family. */
export function ownSubnets(
  { subnet, subnet6, gateway, gateway6, ipRange }: Addressing,
  ranges: readonly OwnRange[],
): OwnSubnet[] {
  return [subnet, subnet6].flatMap((cidr): OwnSubnet[] => {
    if (cidr === undefined) return [];
    const isOfIt = (text: string | undefined): boolean => text?.includes(':') === cidr.includes(':');
    const within = ranges.map((range) => ({
      ...range,
      cidrs: range.cidrs.filter(isOfIt),
      docker: range.docker.filter(isOfIt),
    }));
    const given = isOfIt(ipRange) ? ipRange : undefined;
    const marked = within.find(({ isOurs }) => isOurs)?.docker[0];
    return [
      {
        subnet: cidr,
        gateway: [gateway, gateway6].find(isOfIt),
        ipRange: given ?? marked,
        isGiven: given !== undefined,
        ranges: within,
      },
    ];
  });
}

export async function ownNetwork(described: Described, machine: Machine): Promise<OwnNetwork> {
  const mtu = await machine.mtu(described.tap);
  return { ...described, mtu, persistent: mtu === undefined ? undefined : await isPersistent(described.tap) };
}

async function isPersistent(tap: string): Promise<boolean | undefined> {
  const text = await output('ip', ['-j', '-d', 'link', 'show', 'dev', tap]);
  try {
    const [link] = JSON.parse(text) as { linkinfo?: { info_data?: { persist?: boolean } } }[];
    return link?.linkinfo?.info_data?.persist;
  } catch {
    return undefined; // command missing, or unexpected output
  }
}
