/** Lists the sockets that accept new clients, with sock_diag(7). */
import { viewOf } from '../../../../proto/bytes.ts';
import { PROTOCOL_NUMBERS } from '../../base/ip-protocols.ts';
import { AF_INET } from '../libc.ts';
import { NLM_F_DUMP, bytesAttribute, netlinkRequestOf, u32Bytes } from '../netlink/netlink.ts';
import { LISTENING_STATE } from './proc-net.ts';
import type { Listener } from './proc-net.ts';

export const NETLINK_SOCK_DIAG = 4;
const SOCK_DIAG_BY_FAMILY = 20;
const SOCKID_BYTES = 48;
/** Offsets in struct inet_diag_msg. */
const AT = { port: 4, address: 8, queued: 56, backlog: 60, inode: 68, attributes: 72 } as const;
const INET_DIAG_SKV6ONLY = 11;

export function listenersRequest(protocol: 'tcp' | 'udp', family: number): Uint8Array {
  // The parts are a struct inet_diag_req_v2.
  return netlinkRequestOf(SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, [
    Uint8Array.of(family, PROTOCOL_NUMBERS[protocol], 0, 0),
    u32Bytes(1 << LISTENING_STATE[protocol]),
    new Uint8Array(SOCKID_BYTES),
  ]);
}

/** Reads one message of the response. */
export function listenerOf(body: Uint8Array, protocol: 'tcp' | 'udp'): Listener {
  const view = viewOf(body);
  return {
    address: body.subarray(AT.address, AT.address + (body[0] === AF_INET ? 4 : 16)),
    port: view.getUint16(AT.port),
    inode: view.getUint32(AT.inode, true),
    queued: view.getUint32(AT.queued, true),
    ...(protocol === 'tcp' && { backlog: view.getUint32(AT.backlog, true) }),
    isIpv6Only: bytesAttribute(body.subarray(AT.attributes), INET_DIAG_SKV6ONLY)?.[0] === 1,
  };
}
