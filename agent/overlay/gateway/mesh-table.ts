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
import {
  DESTINATION_PORT,
  KEY_TYPES,
  META,
  SOURCE_PORT,
  TRANSPORT_HEADER,
  connectionHasDirection,
  constant,
  equals,
  loadFromReplyTuple,
  mapChanges,
  mapped,
  meta,
  newChain,
  newSet,
  payload,
  portBytes,
  tableRemoval,
  writeAddress,
  writePort,
} from '../../platform/io/netfilter/nft-rules.ts';
import type { NewChain } from '../../platform/io/netfilter/nft-rules.ts';
import {
  NFT_HOOK,
  nftChange,
  nftCommit,
  nftSetKeys,
  nftStructure,
} from '../../platform/io/netfilter/nft-ruleset.ts';
import type { NftTable } from '../../platform/io/netfilter/nft-ruleset.ts';
import { nftTableOf } from './iptables.ts';
import { nftVersion, noteOwnCommits } from './variants.ts';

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

interface Written {
  readonly ports: string;
  readonly state: string;
  /** The version of the rule set at which the kernel had this state. */
  readonly version: string | undefined;
}

type Protocol = (typeof PROTOCOLS)[number];
type Direction = 'original' | 'reply';

const PROTOCOLS = ['tcp', 'udp'] as const;
/**
 * iptables' mangle (-150) and nat (-100) tables come before these priorities, and its filter table (0)
 * between.
 */
const [BEFORE_FILTERS, AFTER_FILTERS] = [-99, 1_000];
/**
 * Only the filter chains of INPUT would see the replies to this host's own clients, and they accept replies.
 */
const HOOKS = { forward: ['original', 'reply'], output: ['original'] } as const;
const PORT_KEY = { type: KEY_TYPES.port, length: 2 } as const;
const ADDRESS_KEYS = {
  4: { type: KEY_TYPES.ipv4, length: 4 },
  6: { type: KEY_TYPES.ipv6, length: 16 },
} as const;

const addressMap = (protocol: Protocol): string => `${protocol}_addresses`;
const portMap = (protocol: Protocol): string => `${protocol}_ports`;
const MAPS = PROTOCOLS.flatMap((protocol) => [addressMap(protocol), portMap(protocol)]);

/** All methods throw OverlaydError. */
export class MeshTable {
  readonly #table: NftTable;
  /** Undefined until the first change, because an earlier run may have left the table. */
  #written: Written | 'absent' | undefined;

  constructor(family: 4 | 6) {
    this.#table = nftTableOf(family, 'overlayd-mesh');
  }

  /** Makes the table show these ports. Returns true if that has undone the change of another program. */
  sync(shown: ShownPorts): boolean {
    const [ports, version] = [JSON.stringify(shown.ports), nftVersion()];
    const before = this.#written === 'absent' ? undefined : this.#written;
    const isIntact = before !== undefined && (before.version === version || before.state === this.#state());
    if (isIntact && before.ports === ports) {
      this.#written = { ...before, version };
      return false;
    }
    // Only the maps change, because new chains would let a packet that is between the old ones leave without
    // being restored.
    this.#commit([...(isIntact ? [] : this.#creation(shown.virtualIp)), ...this.#elements(shown.ports)]);
    this.#written = { ports, state: this.#state(), version };
    return before !== undefined && !isIntact;
  }

  remove(): void {
    if (this.#written === 'absent') return;
    if (nftSetKeys(this.#table, MAPS[0]!) !== undefined) this.#commit(tableRemoval(this.#table));
    this.#written = 'absent';
  }

  #commit(changes: readonly Uint8Array[]): void {
    this.#written = undefined;
    nftCommit(changes);
    noteOwnCommits(1);
  }

  #state(): string {
    return JSON.stringify([
      nftStructure(this.#table),
      MAPS.map((map) => nftSetKeys(this.#table, map)?.length),
    ]);
  }

  #creation(virtualIp: string): Uint8Array[] {
    const table = this.#table;
    const maps = PROTOCOLS.flatMap((protocol, i) => [
      newSet(table, addressMap(protocol), 2 * i, PORT_KEY, ADDRESS_KEYS[ipFamily(virtualIp)]),
      newSet(table, portMap(protocol), 2 * i + 1, PORT_KEY, PORT_KEY),
    ]);
    const chains = meshChains(virtualIp).flatMap((chain) => newChain(table, chain));
    return [...tableRemoval(table), nftChange('newTable', table), ...maps, ...chains];
  }

  #elements(ports: readonly ShownPort[]): Uint8Array[] {
    return PROTOCOLS.flatMap((protocol) => {
      const own = ports.filter((each) => each.protocol === protocol);
      const changes = (map: string, valueOf: (port: ShownPort) => Uint8Array): Uint8Array[] =>
        mapChanges(
          this.#table,
          map,
          own.map((each) => [portBytes(each.hostPort), valueOf(each)]),
        );
      return [
        ...changes(addressMap(protocol), ({ ip }) => ipToBytes(ip)!),
        ...changes(portMap(protocol), ({ port }) => portBytes(port)),
      ];
    });
  }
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
