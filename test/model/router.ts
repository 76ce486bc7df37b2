/** A core with gateways in both address families, and what is to be seen of its answers. */
import type { Test } from 'tap';
import {
  GATEWAY_EGRESS,
  GATEWAY_RESERVED,
  HOST_NETWORK,
  HOST_PORT,
  OP_BINDING_IP,
  OP_BINDING_PUT,
  OP_GATEWAY_PUT,
  OP_NEIGHBOUR_PUT,
} from '../../agent/datapath/dataplane/shared/core-abi.ts';
import { concat, ip, mac, onesSum, read16, u32 } from './bytes.ts';
import { MAC_A, MAC_B } from './frame.ts';
import { Harness } from './harness.ts';
import type { Written } from './harness.ts';

export const ROUTER = '02:4f:56:00:00:01';
export const ROUTER_LINK_LOCAL = 'fe80::4f:56ff:fe00:1';
export const HOST = '02:4f:56:00:00:02';
/** The source of a peer's packets on the host link. */
export const FROM_PEER = '02:4f:56:00:00:03';

/** The containers' own network, and another one. */
export const NET = 3;
export const OTHER = 5;
/** Behind which the peer is that has the remote containers. */
export const PEER = 7;
export const REMOTE_MAC = '02:00:00:00:00:99';

const FOUR = {
  version: 4,
  prefix: 16,
  gateway: '10.42.0.1',
  /** Behind port 0, with MAC_A; behind port 1, silent, with MAC_B. */
  own: '10.42.0.2',
  next: '10.42.0.3',
  nobody: '10.42.0.99',
  outside: '192.0.2.80',
  host: '192.0.2.1',
  otherGateway: '10.43.0.1',
  /** In the other network: behind port 2, silent; on the peer, with REMOTE_MAC. */
  otherLocal: '10.43.0.8',
  otherRemote: '10.43.0.9',
  otherNobody: '10.43.0.99',
  echo: [8, 0],
  unreachable: [3, 1],
  prohibited: [3, 13],
  expired: [11, 0],
  tooBig: [3, 4],
} as const;

const SIX = {
  version: 6,
  prefix: 64,
  gateway: 'fd42::1',
  own: 'fd42::2',
  next: 'fd42::3',
  nobody: 'fd42::99',
  outside: '2001:db8::80',
  host: '2001:db8::1',
  otherGateway: 'fd43::1',
  otherLocal: 'fd43::8',
  otherRemote: 'fd43::9',
  otherNobody: 'fd43::99',
  echo: [128, 129],
  unreachable: [1, 3],
  prohibited: [1, 1],
  expired: [3, 0],
  tooBig: [2, 0],
} as const;

export type Family = typeof FOUR | typeof SIX;
export const FAMILIES: readonly Family[] = [FOUR, SIX];

export interface RouterSpec {
  readonly build?: 'release' | 'debug';
  readonly flags?: readonly number[];
  readonly otherFlags?: readonly number[];
  /** Of the other network there is only what its records say: no port, no floods. */
  readonly isPassive?: boolean;
}

export function putGateway(
  h: Harness,
  network: number,
  address: string,
  prefix: number,
  flags: readonly number[],
): boolean {
  return h.command({
    op: OP_GATEWAY_PUT,
    network,
    prefixLength: prefix,
    ip: ip(address),
    flags: flags.reduce((all, flag) => all | flag, 0),
  });
}

export function bind(h: Harness, port: number, own: string, addresses: readonly string[], flags = 0): void {
  addresses.forEach((address, place) =>
    h.command({ op: OP_BINDING_IP, port, position: place, ip: ip(address) }),
  );
  h.command({ op: OP_BINDING_PUT, port, count: addresses.length, mac: mac(own), flags });
}

/** All ports are bound, and there is a link to the host. */
export function router(spec: RouterSpec = {}): Harness {
  const h = new Harness(spec.build ?? 'debug');
  const flags = spec.flags ?? [GATEWAY_EGRESS, GATEWAY_RESERVED];
  h.network(NET, 7);
  h.network(OTHER, 8);
  h.peer(PEER, '192.0.2.7');
  h.flood(NET, PEER);
  h.port(HOST_PORT, HOST_NETWORK);
  bind(h, 0, MAC_A, [FOUR.own, SIX.own]);
  bind(h, 1, MAC_B, [FOUR.next, SIX.next]);
  h.port(0, NET);
  h.port(1, NET);
  if (spec.isPassive !== true) {
    bind(h, 2, '02:00:00:00:00:0c', [FOUR.otherLocal, SIX.otherLocal]);
    h.port(2, OTHER);
    h.flood(OTHER, PEER);
  }
  h.fdb(OTHER, mac(REMOTE_MAC), PEER);
  for (const { gateway, prefix, otherGateway, otherRemote } of FAMILIES) {
    putGateway(h, NET, gateway, prefix, flags);
    putGateway(h, OTHER, otherGateway, prefix, spec.otherFlags ?? flags);
    h.command({ op: OP_NEIGHBOUR_PUT, network: OTHER, ip: ip(otherRemote), mac: mac(REMOTE_MAC) });
  }
  return h;
}

/** The router asks who has an address, beside what it does with a packet. */
export const isQuestion = ({ frame }: Written): boolean =>
  macsOf(frame)[1] === ROUTER && ((frame[0] ?? 0) & 1) === 1 && (frame[21] === 1 || frame[54] === 135);

export const questions = (h: Harness): Written[] => h.outs().filter(isQuestion);

/** The one frame that was written, but for questions; the frames are accounted for. */
export function only(sub: Test, h: Harness): Written {
  const [out, ...rest] = h.outs().filter((written) => !isQuestion(written));
  sub.equal(rest.length, 0, 'one frame');
  sub.equal(h.imbalance(), 0);
  if (out === undefined) throw new Error('nothing was written');
  return out;
}

/** Destination and source. */
export const macsOf = (frame: Uint8Array): string[] =>
  [frame.subarray(0, 6), frame.subarray(6, 12)].map((bytes) =>
    Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join(':'),
  );

export const hopLimitOf = (frame: Uint8Array): number => frame[read16(frame, 12) === 0x0800 ? 22 : 21] ?? 0;

/** The checksums of an IPv4 header, or of an ICMP message of either family. */
export function isSummed(sub: Test, frame: Uint8Array): void {
  if (read16(frame, 12) === 0x0800) {
    sub.equal(onesSum(frame.subarray(14, 34)), 0xffff, 'the checksum of the IP header');
    if (frame[23] === 1) sub.equal(onesSum(frame.subarray(34)), 0xffff, 'the checksum of ICMP');
  } else if (frame[20] === 58) {
    const pseudo = concat(frame.subarray(22, 54), u32(frame.length - 54), u32(58));
    sub.equal(onesSum(pseudo, frame.subarray(54)), 0xffff, 'the checksum of ICMPv6');
  }
}

/** The error that came back to `port` from the gateway, as type and code. */
export function errorTo(
  sub: Test,
  h: Harness,
  port: number,
  { version, gateway }: Pick<Family, 'version' | 'gateway'>,
): number[] {
  const { port: to, frame } = only(sub, h);
  sub.equal(to, port);
  const [source, message] = version === 4 ? [frame.subarray(26, 30), 34] : [frame.subarray(22, 38), 54];
  sub.same(source, ip(gateway).subarray(-source.length), 'from the gateway');
  sub.equal(macsOf(frame)[1], ROUTER);
  isSummed(sub, frame);
  return [...frame.subarray(message, message + 2)];
}
