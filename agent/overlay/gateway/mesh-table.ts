/**
 * The nftables table `overlayd-mesh` of one address family. It makes a mesh port look to the host's firewall
 * like any other published port.
 *
 * Firewall rules for containers name a container's subnet and port, because they run after DNAT. But the DNAT
 * target of a mesh port is a virtual IP, and only the packet core chooses a backend. So this table writes the
 * address and port of one backend into each packet before the filter chains, and restores the packet from its
 * conntrack entry after them. Routing, NAT and conntrack never see the backend.
 *
 * The table outlives the daemon, like the DNAT rules.
 */
import { ipToBytes } from '../../../proto/address.ts';
import { PROTOCOL_NUMBERS } from '../../platform/base/ip-protocols.ts';
import { ipFamily } from '../../platform/config/address.ts';
import { TableKeeper } from '../../platform/io/netfilter/nft-keeper.ts';
import type { KeptSet, TableContent } from '../../platform/io/netfilter/nft-keeper.ts';
import {
  ADDRESS_KEYS,
  DESTINATION_PORT,
  KEY_TYPES,
  META,
  SOURCE_PORT,
  TRANSPORT_HEADER,
  connectionHasDirection,
  constant,
  equals,
  loadFromReplyTuple,
  mapped,
  meta,
  payload,
  portBytes,
  writeAddress,
  writePort,
} from '../../platform/io/netfilter/nft-rules.ts';
import type { NewChain, SetKey } from '../../platform/io/netfilter/nft-rules.ts';
import { NFT_HOOK } from '../../platform/io/netfilter/nft-ruleset.ts';
import { nftTableOf } from './iptables.ts';

/** The mesh ports of one address family, each with the backend that the firewall sees. */
export interface ShownPorts {
  readonly virtualIp: string;
  readonly ports: readonly ShownPort[];
}

export interface ShownPort {
  readonly protocol: Protocol;
  readonly hostPort: number;
  readonly ip: string;
  readonly port: number;
}

type Protocol = (typeof PROTOCOLS)[number];
type Direction = 'original' | 'reply';

const PROTOCOLS = ['tcp', 'udp'] as const;
/**
 * iptables' mangle (-150) and nat (-100) tables come before these priorities, and its filter table (0)
 * between.
 */
export const BEFORE_FILTERS = -99;
const AFTER_FILTERS = 1_000;
/**
 * Only the filter chains of INPUT would see the replies to this host's own clients, and they accept replies.
 */
const HOOKS = { forward: ['original', 'reply'], output: ['original'] } as const;
const PORT_KEY = { type: KEY_TYPES.port, length: 2 } as const;

const addressMap = (protocol: Protocol): string => `${protocol}_addresses`;
const portMap = (protocol: Protocol): string => `${protocol}_ports`;

export function meshTable(family: 4 | 6): TableKeeper {
  return new TableKeeper(nftTableOf(family, 'overlayd-mesh'), 'persistent');
}

/**
 * Only the maps depend on the ports, because new chains would let a packet that is between the old ones leave
 * without being restored.
 */
export function meshContent({ virtualIp, ports }: ShownPorts): TableContent {
  const sets = PROTOCOLS.flatMap((protocol) => {
    const own = ports.filter((each) => each.protocol === protocol);
    const map = (name: string, field: 'ip' | 'port', value: SetKey): KeptSet => ({
      name,
      key: PORT_KEY,
      value,
      elements: new Set(own.map((each) => `${each.hostPort} ${each[field]}`)),
      encode: (element) => {
        const [hostPort, shown = ''] = element.split(' ');
        return [portBytes(Number(hostPort)), field === 'ip' ? ipToBytes(shown)! : portBytes(Number(shown))];
      },
    });
    return [
      map(addressMap(protocol), 'ip', ADDRESS_KEYS[ipFamily(virtualIp)]),
      map(portMap(protocol), 'port', PORT_KEY),
    ];
  });
  return { sets, facts: virtualIp, chains: () => meshChains(virtualIp) };
}

function meshChains(virtualIp: string): NewChain[] {
  return (['forward', 'output'] as const).flatMap((hook) => {
    const chain = (name: 'show' | 'restore', priority: number): NewChain => ({
      name: `${name}_${hook}`,
      base: { type: 'filter', hook: NFT_HOOK[hook], priority },
      rules: HOOKS[hook].flatMap((direction) =>
        PROTOCOLS.map((protocol) => rulesFor(virtualIp, protocol, direction)[name]),
      ),
    });
    return [chain('show', BEFORE_FILTERS), chain('restore', AFTER_FILTERS)];
  });
}

function rulesFor(
  virtualIp: string,
  protocol: Protocol,
  direction: Direction,
): Record<'show' | 'restore', Uint8Array[]> {
  const [family, address, number] = [ipFamily(virtualIp), ipToBytes(virtualIp)!, PROTOCOL_NUMBERS[protocol]];
  const [side, portOffset] =
    direction === 'original'
      ? (['destination', DESTINATION_PORT] as const)
      : (['source', SOURCE_PORT] as const);
  const isMesh = [
    loadFromReplyTuple(`source${family}`),
    equals(address),
    ...connectionHasDirection(direction),
    meta(META.l4proto),
    equals(Uint8Array.of(number)),
  ];
  const lookUp = (map: string): Uint8Array[] => [payload(TRANSPORT_HEADER, portOffset, 2), mapped(map)];
  const [setAddress, setPort] = [writeAddress(family, side), writePort(number, portOffset)];
  return {
    show: [...isMesh, ...lookUp(addressMap(protocol)), setAddress, ...lookUp(portMap(protocol)), setPort],
    restore: [...isMesh, constant(address), setAddress, loadFromReplyTuple('sourcePort'), setPort],
  };
}
