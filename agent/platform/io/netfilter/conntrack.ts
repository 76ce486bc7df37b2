/**
 * Lists and deletes entries of the kernel's connection tracking through ctnetlink (nfnetlink_conntrack.h).
 * The directory agent/platform/conntrack decides which entries are stale.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { bytesToIp } from '../../../../proto/address.ts';
import { OverlaydError } from '../../base/errors.ts';
import { AF_INET, AF_INET6, MSG_DONTWAIT, SOCK_CLOEXEC, SOCK_RAW, close, recv, socket } from '../libc.ts';
import {
  AF_NETLINK,
  NETLINK_NETFILTER,
  NLMSG_DONE,
  NLMSG_ERROR,
  NLM_F_DUMP,
  acknowledgement,
  attributeOf,
  bytesAttribute,
  discardMessages,
  netlinkMessages,
  netlinkRequestOf,
  sendToKernel,
} from '../netlink/netlink.ts';
import { systemError } from '../system-error.ts';

/**
 * The addresses and ports of the packets of one direction, before NAT. Protocols without ports have port 0.
 */
export interface Tuple {
  readonly source: string;
  readonly sourcePort: number;
  readonly destination: string;
  readonly destinationPort: number;
}

export interface ConntrackEntry {
  /** The IP protocol number. */
  readonly protocol: number;
  readonly original: Tuple;
  readonly reply: Tuple;
  /** The kernel has seen packets in both directions. */
  readonly isReplied: boolean;
}

const [CT_GET, CT_DELETE] = [0x101, 0x102];
const NFGENMSG_SIZE = 4;
const NESTED = 0x8000;
const [CTA_TUPLE_ORIG, CTA_TUPLE_REPLY, CTA_STATUS, CTA_ID, CTA_ZONE] = [NESTED | 1, NESTED | 2, 3, 12, 18];
const [CTA_TUPLE_IP, CTA_TUPLE_PROTO] = [NESTED | 1, NESTED | 2];
/** The destination address has the next attribute number. */
const CTA_IP_SOURCE = { 4: 1, 6: 3 } as const;
const [CTA_PROTO_NUM, CTA_PROTO_SRC_PORT, CTA_PROTO_DST_PORT] = [1, 2, 3];
const IPS_SEEN_REPLY = 2;
/** The kernel sends a dump in parts of at most this size. */
const PART_BYTES = 32 * 1024;
const DELETIONS_PER_TURN = 256;
const HINT = 'Load the kernel module with "modprobe nf_conntrack_netlink".';

/**
 * Deletes the stale entries of this process's network namespace and returns their number. Throws
 * OverlaydError.
 */
export function deleteHostEntries(
  family: 4 | 6,
  isStale: (entry: ConntrackEntry) => boolean,
): Promise<number> {
  return withSocket((netlink) => deleteEntries(netlink, family, isStale));
}

/** Returns one of the matching entries of this process's network namespace. Throws OverlaydError. */
export function findHostEntry(
  family: 4 | 6,
  matches: (entry: ConntrackEntry) => boolean,
): Promise<ConntrackEntry | undefined> {
  return withSocket(async (netlink) => {
    let found: ConntrackEntry | undefined;
    await listEntries(netlink, family, (attributes) => {
      const entry = found === undefined ? readEntry(attributes, family) : undefined;
      if (entry !== undefined && matches(entry)) found = entry;
    });
    return found;
  });
}

async function withSocket<T>(work: (netlink: number) => Promise<T>): Promise<T> {
  const netlink = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_NETFILTER);
  if (netlink < 0) throw systemError('OVL_CONNTRACK', 'cannot open a netfilter socket', HINT);
  try {
    return await work(netlink);
  } finally {
    close(netlink);
  }
}

/**
 * Like `deleteHostEntries`, for the namespace of a NETLINK_NETFILTER socket, which another process may have
 * opened. The caller must not use or close the socket meanwhile. A table can hold millions of entries, so the
 * event loop runs between the parts of the work.
 */
export async function deleteEntries(
  netlink: number,
  family: 4 | 6,
  isStale: (entry: ConntrackEntry) => boolean,
): Promise<number> {
  const deletions: Uint8Array[] = [];
  await listEntries(netlink, family, (attributes) => {
    const entry = readEntry(attributes, family);
    if (entry !== undefined && isStale(entry)) deletions.push(deletionOf(attributes, family));
  });
  for (let at = 0; at < deletions.length; at += DELETIONS_PER_TURN) {
    if (at > 0) await nextTurn();
    if (!sendToKernel(netlink, Buffer.concat(deletions.slice(at, at + DELETIONS_PER_TURN))))
      throw systemError('OVL_CONNTRACK', 'cannot delete connection tracking entries');
    // The kernel answers only for entries that have expired since the dump.
    discardMessages(netlink);
  }
  return deletions.length;
}

/** The kernel writes each part of a dump when the previous one is read, so a read never has to wait. */
async function listEntries(
  netlink: number,
  family: 4 | 6,
  onEntry: (attributes: Uint8Array) => void,
): Promise<void> {
  const what = 'cannot list connection tracking entries';
  if (!sendToKernel(netlink, request(CT_GET, NLM_F_DUMP, family, [])))
    throw systemError('OVL_CONNTRACK', what);
  const buffer = new Uint8Array(PART_BYTES);
  for (;;) {
    const length = recv(netlink, buffer, buffer.length, MSG_DONTWAIT);
    if (length < 0) throw systemError('OVL_CONNTRACK', what);
    for (const { type, body } of netlinkMessages(buffer.subarray(0, length))) {
      if (type === NLMSG_DONE) return;
      if (type === NLMSG_ERROR)
        throw new OverlaydError('OVL_CONNTRACK', `${what}: ${acknowledgement(buffer)}`, { hint: HINT });
      onEntry(body.subarray(NFGENMSG_SIZE));
    }
    await nextTurn();
  }
}

function readEntry(attributes: Uint8Array, family: 4 | 6): ConntrackEntry | undefined {
  const original = readTuple(bytesAttribute(attributes, CTA_TUPLE_ORIG), family);
  const reply = readTuple(bytesAttribute(attributes, CTA_TUPLE_REPLY), family);
  if (original === undefined || reply === undefined) return undefined;
  const status = bytesAttribute(attributes, CTA_STATUS)?.[3] ?? 0;
  return { protocol: original.protocol, original, reply, isReplied: (status & IPS_SEEN_REPLY) !== 0 };
}

function readTuple(
  tuple: Uint8Array | undefined,
  family: 4 | 6,
): (Tuple & { readonly protocol: number }) | undefined {
  const addresses = tuple && bytesAttribute(tuple, CTA_TUPLE_IP);
  const transport = tuple && bytesAttribute(tuple, CTA_TUPLE_PROTO);
  if (addresses === undefined || transport === undefined) return undefined;
  const source = readAddress(bytesAttribute(addresses, CTA_IP_SOURCE[family]));
  const destination = readAddress(bytesAttribute(addresses, CTA_IP_SOURCE[family] + 1));
  const protocol = bytesAttribute(transport, CTA_PROTO_NUM)?.[0];
  if (source === undefined || destination === undefined || protocol === undefined) return undefined;
  const sourcePort = readPort(bytesAttribute(transport, CTA_PROTO_SRC_PORT));
  const destinationPort = readPort(bytesAttribute(transport, CTA_PROTO_DST_PORT));
  return { protocol, source, sourcePort, destination, destinationPort };
}

function readAddress(bytes: Uint8Array | undefined): string | undefined {
  return bytes && bytesToIp(bytes);
}

function readPort(bytes: Uint8Array | undefined): number {
  return bytes?.length === 2 ? (bytes[0]! << 8) | bytes[1]! : 0;
}

/** The ID keeps the kernel from deleting a newer entry with the same tuple. */
function deletionOf(attributes: Uint8Array, family: 4 | 6): Uint8Array {
  const key = [CTA_TUPLE_ORIG, CTA_ZONE, CTA_ID].flatMap((type) => {
    const value = bytesAttribute(attributes, type);
    return value === undefined ? [] : [attributeOf(type, value)];
  });
  return request(CT_DELETE, 0, family, key);
}

function request(type: number, flags: number, family: 4 | 6, attributes: readonly Uint8Array[]): Uint8Array {
  const head = new Uint8Array(NFGENMSG_SIZE);
  head[0] = family === 4 ? AF_INET : AF_INET6;
  return netlinkRequestOf(type, flags, [head, ...attributes]);
}
