/**
 * The host of the target `core`. It is the host of the differential test, with further peers, sessions and
 * ports. The variant of an input turns further features on.
 */
import {
  CONFIG_BROADCAST_PPS,
  CONFIG_LEARN_PPS,
  CONFIG_PROBE_PPS,
  CONFIG_PUNT_PPS,
  CONFIG_RELAY_PPS,
  CONFIG_TOO_BIG_PPS,
  CONFIG_UNKNOWN_PPS,
  FDB_LOCAL,
  GATEWAY_EGRESS,
  GATEWAY_ROUTED,
  HOST_NETWORK,
  OP_CACHE_START,
  OP_CONFIG,
  OP_NEIGHBOUR_PUT,
  OP_PEER_RELAY,
  OP_PORT_PUT,
  OP_SESSION_LIMIT,
  OP_SESSION_USE,
  OP_SESSION_VNI,
  OP_SUBNET_PUT,
  PORT_OFFLOAD,
  PORT_REFLECT,
  PORT_USO,
  PUNT_PORT,
  STATE_CAPTURE,
} from '../../../agent/datapath/dataplane/shared/core-abi.ts';
import { PolicyTables } from '../../../agent/datapath/dataplane/supervisor/policy-tables.ts';
import type { Command } from '../../../agent/datapath/dataplane/shared/core-abi.ts';
import { HOST_LINK_FORBIDDEN, egressSetKey } from '../../../proto/policy/rows.ts';
import type { PolicyRule, PortPolicy, SetMember } from '../../../proto/policy/rows.ts';
import { putMember, putService } from '../../model/balanced.ts';
import { ip, mac } from '../../model/bytes.ts';
import { MAC_A, MAC_B } from '../../model/frame.ts';
import type { Harness } from '../../model/harness.ts';
import { runCommands } from '../../model/policy.ts';
import { putGateway } from '../../model/router.ts';
import {
  BACKEND_PORT,
  CONTAINERS,
  ENCRYPTED,
  MAIN,
  OUTSIDE,
  ROUTED,
  STATIONS,
  Topology,
  VERSIONS,
  addressesOf,
  peerAddressOf,
  vniOf,
} from '../../model/fast-path/topology.ts';
import type { Addresses, Change, Station } from '../../model/fast-path/topology.ts';

/** The bits of an input's variant. */
export const VARIANT = {
  release: 1,
  flowCache: 2,
  policy: 4,
  egressHosts: 8,
  capture: 16,
  lowRateLimits: 32,
  /** With so many ports, a few floods fill the queues. */
  manyPorts: 64,
} as const;

export const TOPOLOGY = new Topology(4);
/** The peers 0 to 2 are those of the topology. Peer 0 is the relay of RELAYED_PEER. */
export const [STATIC_PEER, RELAYED_PEER, ROUTER_PEER, WORKER_PEER] = [2, 3, 4, 5];
/** The addresses from which datagrams arrive, by peer. A stranger's address comes last. */
export const SENDERS = [
  ...[0, 1, STATIC_PEER, RELAYED_PEER].map((peer) => peerAddressOf(peer, 4)),
  '198.51.100.1:40000',
  peerAddressOf(WORKER_PEER, 6),
  '198.51.100.1:1',
];
const MEMBERS = [0, 1, RELAYED_PEER, ROUTER_PEER, WORKER_PEER];
export const relayIdOf = (peer: number): number => peer + 1;
/** A member's session has the member's number, and this receiver index. */
export const sessionIndexOf = (peer: number): number => 0x100 + peer;

/** The containers of the members that the topology lacks. */
export const FURTHER_STATIONS = [MAIN, ENCRYPTED].flatMap((network) =>
  [RELAYED_PEER, ROUTER_PEER, WORKER_PEER].map((peer): Station => ({
    network,
    place: { peer, network },
    mac: `02:00:00:00:0${network}:4${peer}`,
    addresses: addressesOf(network, 40 + peer),
  })),
);
export const ENCRYPTED_SERVICE = addressesOf(ENCRYPTED, 90);
/** A network of the cluster to which this host is not attached. */
export const OTHER_NETWORK = 9;
/** Outside addresses whose egress host is this host, and whose egress hosts are all down. */
export const VIA_THIS_HOST: Addresses = { 4: '198.51.100.64', 6: '2001:db8::100' };
export const VIA_NO_HOST: Addresses = { 4: '198.51.100.192', 6: '2001:db8::200' };

/** The network of the frames in test/golden/core-corpus. Its ports are not bound to addresses. */
export const OPEN = { network: 4, vni: 4096, port: 8, portWithoutOffloads: 9, receivingPort: 10 } as const;
export const OPEN_GATEWAY: Addresses = { 4: '10.42.0.254', 6: 'fd00::fe' };

export function buildHost(h: Harness): void {
  TOPOLOGY.restore(h);
  h.port(PUNT_PORT, HOST_NETWORK);
  h.command({ op: OP_CONFIG, key: CONFIG_RELAY_PPS, value: 1000 });
  addMembers(h);
  addOpenNetwork(h);
  for (const network of [MAIN, ROUTED, ENCRYPTED, OPEN.network])
    for (const peer of [STATIC_PEER, ...MEMBERS]) h.flood(network, peer);

  for (const version of VERSIONS) {
    const service = 30 + version;
    putService(h, { service, network: ENCRYPTED, address: ENCRYPTED_SERVICE[version] });
    for (const [index, host] of [15, 34, 43].entries()) {
      const address = addressesOf(ENCRYPTED, host)[version];
      putMember(h, index, address, { service, network: ENCRYPTED, isSpare: index === 2 });
    }
    const subnet = addressesOf(OTHER_NETWORK, 0)[version];
    h.command({
      op: OP_SUBNET_PUT,
      index: 10 + version,
      prefixLength: version === 4 ? 16 : 64,
      ip: ip(subnet),
    });
  }
}

function addMembers(h: Harness): void {
  h.peer(RELAYED_PEER, SENDERS[RELAYED_PEER]!);
  h.routerPeer(ROUTER_PEER, '127.128.0.4', SENDERS[ROUTER_PEER]);
  h.peer(WORKER_PEER, SENDERS[WORKER_PEER]!, 8952);
  for (const peer of MEMBERS) {
    h.command({
      op: OP_PEER_RELAY,
      peer,
      next: peer === RELAYED_PEER ? 0 : peer,
      id: relayIdOf(peer),
      networks: 1,
    });
    h.session(peer, sessionIndexOf(peer), 0x200 + peer, peer);
    h.command({ op: OP_SESSION_USE, session: peer });
  }

  h.command({ op: OP_SESSION_VNI, position: 0, vni: vniOf(ENCRYPTED) });
  h.command({ op: OP_SESSION_LIMIT, session: WORKER_PEER, limit: 2 });

  for (const { network, place, mac: own, addresses } of FURTHER_STATIONS) {
    if ('peer' in place) h.fdb(network, mac(own), place.peer);
    for (const address of Object.values(addresses))
      h.command({ op: OP_NEIGHBOUR_PUT, network, ip: ip(address), mac: mac(own) });
  }
}

function addOpenNetwork(h: Harness): void {
  const { network } = OPEN;
  h.network(network, OPEN.vni);
  h.port(OPEN.port, network, PORT_OFFLOAD | PORT_USO | PORT_REFLECT, 16);
  h.port(OPEN.portWithoutOffloads, network, 0);
  h.port(OPEN.receivingPort, network);
  h.fdb(network, mac(MAC_A), 0);
  h.fdb(network, mac(MAC_B), OPEN.receivingPort, FDB_LOCAL);
  // Without GATEWAY_RESERVED, a router of the user may hold these addresses.
  putGateway(h, network, OPEN_GATEWAY[4], 16, [GATEWAY_EGRESS, GATEWAY_ROUTED]);
  putGateway(h, network, OPEN_GATEWAY[6], 64, [GATEWAY_EGRESS, GATEWAY_ROUTED]);
}

const RULES: PolicyRule[] = [
  { id: 1, peer: { set: 'containers' }, protocol: 'tcp', ports: [BACKEND_PORT, BACKEND_PORT] },
  { id: 2, peer: { set: 'outside' }, protocol: 'udp' },
  { id: 3, peer: { prefix: '10.1.0.0/27' } },
  { id: 4, peer: { prefix: 'fd01::/64' }, protocol: 'icmp' },
  { id: 5, peer: { prefix: '198.51.100.128/25' }, isHairpin: true },
];
const POLICIES: readonly (PortPolicy | undefined)[] = [
  { ingress: RULES, egress: RULES, rejects: true, running: { id: 6, peer: { set: 'outside' } } },
  { ingress: RULES, egress: 'open', refusesStaticPeers: true },
  { ingress: 'open', egress: 'open' },
  { ingress: [], egress: [], isAudit: true },
  { ingress: [], egress: [] },
  { ingress: [], egress: [], isAudit: true, isPending: true, delaysSyn: true },
  undefined,
  { ingress: [], egress: [], isPending: true },
];

/** The commands are computed once, so an input does not depend on the inputs before it. */
export class Features {
  readonly #policy: Command[];
  readonly #egressHosts: Command[];
  readonly #manyPorts: Command[];
  /** Each gives one container another policy. */
  readonly policyChanges: readonly Change[];
  readonly tables: PolicyTables;

  constructor() {
    const tables = new PolicyTables(1);
    const containers = STATIONS.flatMap(({ addresses, place }) =>
      membersOf(Object.values(addresses), { owner: 'peer' in place ? place.peer : 'local' }),
    );
    this.tables = tables;

    this.#policy = [
      ...tables.setMembers('containers', containers),
      ...tables.setMembers('outside', [
        ...membersOf(['0.0.0.0/0', '::/0']),
        ...membersOf(['10.0.0.0/8', 'fd00::/8'], { isException: true }),
      ]),
      ...tables.setMembers(HOST_LINK_FORBIDDEN, membersOf(['10.2.0.0/16', 'fd02::/64'])),
      // This port's rules never change, so the sets keep their numbers.
      ...tables.setPort(OPEN.port, { ingress: RULES, egress: RULES, isAudit: true }, 'open'),
      ...CONTAINERS.flatMap((_, port) => tables.setPort(port, POLICIES[port], `port ${port}`)),
    ];

    this.#egressHosts = [MAIN, ENCRYPTED].flatMap((network) =>
      tables.setMembers(egressSetKey(network), [
        ...membersOf(['0.0.0.0/0', '::/0'], { owner: 1 }),
        ...membersOf([`${VIA_THIS_HOST[4]}/26`, `${VIA_THIS_HOST[6]}/120`], { owner: 'local' }),
        ...membersOf([`${VIA_NO_HOST[4]}/26`, `${VIA_NO_HOST[6]}/120`]),
        ...membersOf(Object.values(OUTSIDE), { isException: true }),
      ]),
    );

    this.#manyPorts = Array.from({ length: 40 }, (_, index) => ({
      op: OP_PORT_PUT,
      port: 100 + index,
      network: OPEN.network,
      macQuota: 0,
    }));

    this.policyChanges = CONTAINERS.flatMap((_, port) =>
      POLICIES.map((policy): Change => {
        const commands = tables.setPort(port, policy, `port ${port}`);
        return (core) => runCommands(core, commands);
      }),
    );
  }

  turnOn(h: Harness, variant: number): void {
    if (variant & VARIANT.policy) runCommands(h, this.#policy);
    if (variant & VARIANT.egressHosts) runCommands(h, this.#egressHosts);
    if (variant & VARIANT.flowCache) h.command({ op: OP_CACHE_START, hasKernelRows: true });
    if (variant & VARIANT.manyPorts) runCommands(h, this.#manyPorts);
    if (variant & VARIANT.capture) h.core.view.setUint32(STATE_CAPTURE, 1, true);
    if (variant & VARIANT.lowRateLimits) {
      for (const key of [
        CONFIG_UNKNOWN_PPS,
        CONFIG_LEARN_PPS,
        CONFIG_PUNT_PPS,
        CONFIG_BROADCAST_PPS,
        CONFIG_TOO_BIG_PPS,
        CONFIG_PROBE_PPS,
        CONFIG_RELAY_PPS,
      ])
        h.command({ op: OP_CONFIG, key, value: 2 });
    }
  }
}

function membersOf(prefixes: readonly string[], rest: Omit<SetMember, 'prefix'> = {}): SetMember[] {
  return prefixes.map((prefix) => ({ prefix, ...rest }));
}
