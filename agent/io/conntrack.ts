/**
 * UDP flows of the kernel's connection tracking (nfnetlink_conntrack.h). A flow keeps the way on which it began while its client goes on
 * sending, whatever the firewall's rules say by then; when it is forgotten, the next datagram follows the rules.
 */
import { bytesToIp } from '../../proto/address.ts';
import {
  AF_INET,
  AF_INET6,
  EAGAIN,
  MSG_DONTWAIT,
  SOCK_CLOEXEC,
  SOCK_NONBLOCK,
  SOCK_RAW,
  close,
  errno,
  recv,
  socket,
  watchReadable,
  write,
} from './libc.ts';
import {
  AF_NETLINK,
  NETLINK_NETFILTER,
  NLMSG_ERROR,
  attributeOf,
  bytesAttribute,
  netlinkMessages,
  netlinkRequestOf,
  u32Bytes,
} from './rtnetlink.ts';

const [CT_GET, CT_DELETE] = [0x101, 0x102];
const NLM_F_DUMP = 0x300;
const NLMSG_DONE = 3;
const NFGENMSG_SIZE = 4;
const NESTED = 0x8000;
const [TUPLE_ORIG, FILTER] = [NESTED | 1, NESTED | 25];
const [TUPLE_IP, TUPLE_PROTO] = [NESTED | 1, NESTED | 2];
const [IPV4_DESTINATION, IPV6_DESTINATION] = [2, 4];
const [PROTO_NUMBER, DESTINATION_PORT] = [1, 3];
/** Of FILTER: compare the protocol. Linux before 5.8 gives all flows. */
const FILTER_PROTOCOL = 1 << 3;
const UDP = 17;
const BUFFER_BYTES = 64 * 1024;

/** Forgets those whose first datagram was sent to such an address and port. Never rejects; does nothing without the right. */
export function forgetUdpFlows(family: 4 | 6, isStale: (ip: string, port: number) => boolean): Promise<void> {
  const fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC | SOCK_NONBLOCK, NETLINK_NETFILTER);
  if (fd < 0) return Promise.resolve();
  const request = listRequest(family);
  const stale: Uint8Array[] = [];
  const buffer = new Uint8Array(BUFFER_BYTES);
  return new Promise((resolve) => {
    const end = (): void => {
      stopWatching();
      for (const tuple of stale) {
        const removal = message(CT_DELETE, 0, family, [attributeOf(TUPLE_ORIG, tuple)]);
        write(fd, removal, removal.length);
      }
      close(fd);
      resolve();
    };
    // One part of the list each time: it may be long.
    const stopWatching = watchReadable(fd, () => {
      const length = recv(fd, buffer, buffer.length, MSG_DONTWAIT);
      if (length <= 0) {
        if (errno() !== EAGAIN) end();
        return;
      }
      const { messages } = netlinkMessages(buffer.subarray(0, length));
      for (const { type, body } of messages) {
        if (type === NLMSG_DONE || type === NLMSG_ERROR) return end();
        const tuple = bytesAttribute(body.subarray(NFGENMSG_SIZE), TUPLE_ORIG);
        const to = tuple && destinationOf(tuple);
        if (tuple !== undefined && to !== undefined && isStale(to.ip, to.port)) stale.push(tuple.slice());
      }
    });
    if (write(fd, request, request.length) !== request.length) end();
  });
}

function listRequest(family: 4 | 6): Uint8Array {
  const protocol = attributeOf(TUPLE_PROTO, attributeOf(PROTO_NUMBER, Uint8Array.of(UDP)));
  return message(CT_GET, NLM_F_DUMP, family, [
    attributeOf(TUPLE_ORIG, protocol),
    attributeOf(FILTER, attributeOf(1, u32Bytes(FILTER_PROTOCOL))),
  ]);
}

/** Undefined for other protocols than UDP. */
function destinationOf(tuple: Uint8Array): { ip: string; port: number } | undefined {
  const addresses = bytesAttribute(tuple, TUPLE_IP);
  const protocol = bytesAttribute(tuple, TUPLE_PROTO);
  if (addresses === undefined || protocol === undefined) return undefined;
  const ip = bytesToIp(
    bytesAttribute(addresses, IPV4_DESTINATION) ??
      bytesAttribute(addresses, IPV6_DESTINATION) ??
      new Uint8Array(),
  );
  const port = bytesAttribute(protocol, DESTINATION_PORT);
  if (ip === undefined || port === undefined || bytesAttribute(protocol, PROTO_NUMBER)?.[0] !== UDP)
    return undefined;
  return { ip, port: (port[0]! << 8) | port[1]! };
}

function message(type: number, flags: number, family: 4 | 6, attributes: readonly Uint8Array[]): Uint8Array {
  const head = new Uint8Array(NFGENMSG_SIZE);
  head[0] = family === 4 ? AF_INET : AF_INET6;
  return netlinkRequestOf(type, flags, [head, ...attributes]);
}
