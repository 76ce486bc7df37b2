/** A service on the network of router.ts, and what its packets must look like at either end. */
import type { Test } from 'tap';
import {
  BACKEND_DRAINING,
  BACKEND_SPARE,
  OP_BACKEND_DEL,
  OP_BACKEND_PUT,
  OP_NEIGHBOUR_PUT,
  OP_SERVICE_PUT,
} from '../../agent/datapath/dataplane/shared/core-abi.ts';
import { concat, ip, mac, read16, u16, write16 } from './bytes.ts';
import { ACK, MAC_A } from './frame.ts';
import type { TcpSpec } from './frame.ts';
import type { Harness } from './harness.ts';
import { FAMILIES, NET, PEER, ROUTER, router } from './router.ts';
import type { RouterSpec } from './router.ts';
import { layersOf } from './segment.ts';

export const TCP = 6;
export const UDP = 17;

/** Members on the other host, by MAC. */
export const REMOTES = {
  4: ['10.42.1.1', '10.42.1.2', '10.42.1.3'],
  6: ['fd42::1:1', 'fd42::1:2', 'fd42::1:3'],
} as const;
export const VIP = { 4: '10.42.176.9', 6: 'fd42::bfff:ffff:ffff:f009' } as const;
/** A virtual IP of 0.8.0. */
export const FORMER_VIP = { 4: '240.7.0.9', 6: 'fd8e:6f76:6c64:1:7::9' } as const;
/** What this host's kernel calls its published ports. */
export const HOST_VIP = { 4: '240.0.0.1', 6: 'fd8e:6f76:6c64::f001' } as const;

export const remoteMac = (index: number): string => `02:00:00:00:01:0${index}`;

export interface ServiceSpec {
  readonly service?: number;
  readonly network?: number;
  readonly address: string;
  readonly protocol?: number;
  readonly port?: number;
  readonly client?: string;
}

export function putService(h: Harness, spec: ServiceSpec): boolean {
  const { service = 0, network = NET, address, protocol = 0, port = 0, client } = spec;
  const own = client !== undefined && { client: ip(client) };
  return h.command({ op: OP_SERVICE_PUT, service, network, protocol, port, ip: ip(address), ...own });
}

export interface MemberSpec {
  readonly service?: number;
  readonly network?: number;
  readonly port?: number;
  readonly isDraining?: boolean;
  readonly isSpare?: boolean;
}

export function putMember(h: Harness, member: number, address: string, spec: MemberSpec = {}): boolean {
  const { service = 0, network = NET, port = 0, isDraining = false, isSpare = false } = spec;
  const flags = (isDraining ? BACKEND_DRAINING : 0) | (isSpare ? BACKEND_SPARE : 0);
  return h.command({ op: OP_BACKEND_PUT, service, backend: member, network, port, ip: ip(address), flags });
}

export const dropMember = (h: Harness, member: number, service = 0): boolean =>
  h.command({ op: OP_BACKEND_DEL, service, backend: member });

/** The addresses of `REMOTES` are on the other host. */
export function putRemotes(h: Harness): void {
  for (const addresses of Object.values(REMOTES)) {
    addresses.forEach((address, index) => {
      h.fdb(NET, mac(remoteMac(index)), PEER);
      h.command({ op: OP_NEIGHBOUR_PUT, network: NET, ip: ip(address), mac: mac(remoteMac(index)) });
    });
  }
}

export interface Ends {
  readonly source: string;
  readonly destination: string;
  readonly sourcePort: number;
  readonly destinationPort: number;
}

/** Who a TCP or UDP frame is from and for. */
export function endsOf(frame: Uint8Array): Ends {
  const layers = layersOf(frame);
  if (layers === undefined) throw new Error('no IP');
  const { l3, l4, version } = layers;
  const size = version === 4 ? 4 : 16;
  const at = l3 + (version === 4 ? 12 : 8);
  const text = (bytes: Uint8Array): string =>
    version === 4 ? bytes.join('.') : Buffer.from(bytes).toString('hex');
  return {
    source: text(frame.subarray(at, at + size)),
    destination: text(frame.subarray(at + size, at + 2 * size)),
    sourcePort: read16(frame, l4),
    destinationPort: read16(frame, l4 + 2),
  };
}

/** An address as `endsOf` writes it. */
export const shown = (address: string): string =>
  address.includes('.') ? address : Buffer.from(ip(address)).toString('hex');

/** The frames of one packet, of which each but the last carries `size` bytes behind its IP header. */
export function fragments(frame: Uint8Array, id: number, size: number): Uint8Array[] {
  const layers = layersOf(frame);
  if (layers === undefined) throw new Error('no IP');
  const { l3, version, protocol } = layers;
  const headers = l3 + (version === 4 ? 20 : 40);
  const count = Math.ceil((frame.length - headers) / size);
  return Array.from({ length: count }, (_, i) => {
    const head = frame.slice(0, headers);
    const body = frame.subarray(headers + i * size, headers + (i + 1) * size);
    const isMore = i + 1 < count;
    if (version === 6) {
      write16(head, l3 + 4, 8 + body.length);
      head[l3 + 6] = 44;
      return concat(
        head,
        Uint8Array.of(protocol, 0),
        u16((i * size) | (isMore ? 1 : 0)),
        u16(0),
        u16(id),
        body,
      );
    }
    write16(head, l3 + 2, 20 + body.length);
    write16(head, l3 + 4, id);
    write16(head, l3 + 6, (isMore ? 0x2000 : 0) | ((i * size) / 8));
    return concat(summed(head, l3), body);
  });
}

/** With the checksum of its IPv4 header. */
export function summed(head: Uint8Array, l3: number): Uint8Array {
  write16(head, l3 + 10, 0);
  let sum = 0;
  for (let at = l3; at < l3 + 20; at += 2) sum += read16(head, at);
  while (sum > 0xffff) sum = (sum & 0xffff) + (sum >>> 16);
  write16(head, l3 + 10, 0xffff - sum);
  return head;
}

export const SYN = 2;
export const RST = 4;
/** Of the members; clients ask for port 80. */
export const PORT = 8080;
/** Address of the host that PEER is. */
export const OTHER_HOST = '192.0.2.7';
/** VNI of NET. */
export const VNI = 7;

export type Version = 4 | 6;

/** Behind port 0, with MAC_A. */
export const CLIENT = { 4: FAMILIES[0]?.own ?? '', 6: FAMILIES[1]?.own ?? '' } as const;
/** Behind port 1, with MAC_B. */
export const NEIGHBOUR = { 4: FAMILIES[0]?.next ?? '', 6: FAMILIES[1]?.next ?? '' } as const;

/** The core of the client's host. */
export function served(
  version: Version,
  members: readonly string[] = REMOTES[version],
  spec?: RouterSpec,
): Harness {
  const h = router(spec);
  putRemotes(h);
  putService(h, { address: VIP[version] });
  members.forEach((address, index) => putMember(h, index, address, { port: PORT }));
  return h;
}

/** What the client sends to the service. */
export const asks = (version: Version, fields: Partial<TcpSpec> = {}): TcpSpec => ({
  version,
  to: ROUTER,
  from: MAC_A,
  source: CLIENT[version],
  destination: VIP[version],
  sourcePort: 5000,
  destinationPort: 80,
  flags: SYN,
  payload: new Uint8Array(),
  ...fields,
});

/** The one frame that went to the other host. */
export function sent(sub: Test, h: Harness): Uint8Array {
  const datagrams = h.datagrams();
  sub.equal(datagrams.length, 1, 'one datagram');
  sub.equal(h.imbalance(), 0);
  const frame = datagrams[0]?.bytes.subarray(8) ?? new Uint8Array();
  h.reset();
  return frame;
}

/** What the remote member answers that got this frame. */
export const answers = (version: Version, asked: Uint8Array, fields: Partial<TcpSpec> = {}): TcpSpec => {
  const { destination, sourcePort } = endsOf(asked);
  const index = REMOTES[version].findIndex((address) => shown(address) === destination);
  return {
    version,
    to: MAC_A,
    from: remoteMac(index),
    source: REMOTES[version][index] ?? '',
    destination: CLIENT[version],
    sourcePort: PORT,
    destinationPort: sourcePort,
    flags: SYN | ACK,
    payload: new Uint8Array(),
    ...fields,
  };
};
