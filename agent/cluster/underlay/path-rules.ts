/**
 * The nftables rules that keep VXLAN on the paths of peer-paths.ts, as netlink attributes. In the syntax of
 * nft:
 *
 *   output  ip saddr ADDRESS udp dport DATA_PORT goto paths              the table of the data port
 *   output  udp dport FAST_PATH_PORT udp sport >= 65472 goto paths       the table of the fast path
 *   input   udp dport FAST_PATH_PORT ip daddr != ADDRESS drop            the table of the fast path
 *   paths   oifname lo accept
 *           ip daddr . oifname @peer_interfaces accept
 *           ip daddr != @routed_peers oifname HOME accept
 *           drop
 *
 * The kernel checks each packet after routing it, so no packet escapes between a change of routes and the
 * daemon's reaction. Binding sockets to an interface would not cover the vxlan device, which has no such
 * setting in external mode.
 *
 * The vxlan device also listens on all addresses of both families. Other hosts keep their containers away
 * from the announced address only, so the input rule closes the port at the others.
 */
import { ECHO_TYPE } from '../../../proto/tunnel/echo.ts';
import { PROTOCOL_NUMBERS } from '../../platform/base/ip-protocols.ts';
import { ipFamily } from '../../platform/config/address.ts';
import type { TableContent } from '../../platform/io/netfilter/nft-keeper.ts';
import {
  ADDRESS_KEYS,
  DESTINATION_PORT,
  KEY_TYPES,
  META,
  SOURCE_PORT,
  TRANSPORT_HEADER,
  atLeast,
  equals,
  expression,
  hasFamily,
  hasPort,
  loadAddress,
  lookup,
  meta,
  payload,
  portBytes,
  registerAfterAddress,
  verdict,
} from '../../platform/io/netfilter/nft-rules.ts';
import type { NewChain } from '../../platform/io/netfilter/nft-rules.ts';
import { NFT_HOOK, NFT_NAME_BYTES, NFT_VERDICT, nftName } from '../../platform/io/netfilter/nft-ruleset.ts';
import type { NftElement } from '../../platform/io/netfilter/nft-ruleset.ts';
import { ipBytes } from '../../platform/io/sockaddr.ts';
import type { PeerPath } from '../../platform/store/underlay-file.ts';
import { SOURCE_PORTS } from '../../datapath/fast-path/tunnel/device.ts';
import { LOOPBACK } from './peer-paths.ts';

export interface PathFacts {
  /** This host's data path address. */
  readonly ip: string;
  readonly home: string;
  readonly paths: readonly PeerPath[];
}

export interface DataPortFacts extends PathFacts {
  /** The addresses that the daemon's sockets may be bound to. */
  readonly sources: readonly string[];
  /** The data ports of the peers. */
  readonly ports: readonly number[];
  /** Echoes may take any route while they serve as probes. */
  readonly passesEchoes: boolean;
}

export interface FastPathFacts extends PathFacts {
  readonly port: number;
}

type NewNftRule = Uint8Array[];

const PRIORITY = -10;
const UDP_HEADER_BYTES = 8;
const { udp } = PROTOCOL_NUMBERS;
const ACCEPT = verdict(NFT_VERDICT.accept);
const DROP = [expression('counter', []), verdict(NFT_VERDICT.drop)];
const TO_PATHS = verdict(NFT_VERDICT.goto, 'paths');

/** The table for the daemon's sockets. */
export const dataPortRules = (facts: DataPortFacts): TableContent => contentOf(facts, dataPortChains);
/** The table for the vxlan device. */
export const fastPathRules = (facts: FastPathFacts): TableContent => contentOf(facts, fastPathChains);

function dataPortChains({ sources, ports, passesEchoes }: DataPortFacts): NewChain[] {
  const guarded = sources.flatMap((source) =>
    ports.map((port) => [...hasPort(udp, DESTINATION_PORT, port), ...hasAddress('source', source), TO_PATHS]),
  );
  const probes = (passesEchoes ? ports : []).flatMap((port) =>
    Object.values(ECHO_TYPE).map((type) => [
      ...hasPort(udp, DESTINATION_PORT, port),
      payload(TRANSPORT_HEADER, UDP_HEADER_BYTES, 1),
      equals(Uint8Array.of(type)),
      ACCEPT,
    ]),
  );
  return [baseChain('output', [...probes, ...guarded])];
}

function fastPathChains(facts: FastPathFacts): NewChain[] {
  const toPort = hasPort(udp, DESTINATION_PORT, facts.port);
  // Older kernels choose the source address of the device's packets themselves, so the rule matches the
  // source port.
  const fromDevice = [payload(TRANSPORT_HEADER, SOURCE_PORT, 2), atLeast(portBytes(SOURCE_PORTS[0]))];
  const output = [[...toPort, ...fromDevice, ...hasFamily(ipFamily(facts.ip)), TO_PATHS]];
  const input = [
    [...toPort, ...hasAddress('destination', facts.ip), ACCEPT],
    [...toPort, ...DROP],
  ];
  return [baseChain('output', output), baseChain('input', input)];
}

function baseChain(name: 'input' | 'output', rules: readonly NewNftRule[]): NewChain {
  return { name, base: { type: 'filter', hook: NFT_HOOK[name], priority: PRIORITY }, rules };
}

function pathsChain({ ip, home }: PathFacts): NewChain {
  const family = ipFamily(ip);
  const destination = loadAddress(family, 'destination');
  const leavesThrough = (name: string): NewNftRule => [meta(META.oifname), equals(nftName(name))];
  const rules = [
    [...leavesThrough(LOOPBACK), ACCEPT],
    [...destination, meta(META.oifname, registerAfterAddress(family)), lookup('peer_interfaces'), ACCEPT],
    [...destination, lookup('routed_peers', true), ...leavesThrough(home), ACCEPT],
    DROP,
  ];
  return { name: 'paths', rules };
}

function contentOf<Facts extends PathFacts>(
  facts: Facts,
  chainsOf: (facts: Facts) => NewChain[],
): TableContent {
  const family = ipFamily(facts.ip);
  const address = ADDRESS_KEYS[family];
  const pair = {
    type: (address.type << 6) | KEY_TYPES.interfaceName,
    length: address.length + NFT_NAME_BYTES,
  };
  const routed = facts.paths.filter(({ ip }) => ipFamily(ip) === family);
  const pairs = routed.flatMap(({ ip, interfaces }) => interfaces.map((name) => `${ip} ${name}`));
  const sets = [
    { name: 'routed_peers', key: address, elements: new Set(routed.map(({ ip }) => ip)), encode },
    { name: 'peer_interfaces', key: pair, elements: new Set(pairs), encode },
  ];
  return { sets, facts: { ...facts, paths: [] }, chains: () => [pathsChain(facts), ...chainsOf(facts)] };
}

/** Encodes `IP` or `IP INTERFACE`. */
function encode(element: string): NftElement {
  const [ip = '', ...name] = element.split(' ');
  return [Buffer.concat([bytesOf(ip), ...name.map(nftName)])];
}

function hasAddress(which: 'source' | 'destination', ip: string): NewNftRule {
  return [...loadAddress(ipFamily(ip), which), equals(bytesOf(ip))];
}

function bytesOf(ip: string): Uint8Array {
  return ipBytes(ip).subarray(ipFamily(ip) === 4 ? 12 : 0);
}
