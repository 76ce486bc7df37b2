/** Parses the socket tables in /proc/net (proc(5)). */

/** The socket states TCP_LISTEN and, for an unconnected UDP socket, TCP_CLOSE. */
export const LISTENING_STATE = { tcp: 10, udp: 7 } as const;
const ROW = /^ *\d+: (\w{8}|\w{32}):(\w{4}) \S+ (\w\w) \w+:(\w+)(?: +\S+){4} +(\d+) /gm;

/** A socket that accepts new clients. Only sock-diag.ts knows the optional fields. */
export interface Listener {
  /** The local address, of 4 or 16 bytes. */
  readonly address: Uint8Array;
  readonly port: number;
  readonly inode: number;
  /** The TCP connections that the program has not accepted, or the bytes of UDP that it has not read. */
  readonly queued: number;
  /** The kernel drops new TCP connections while more than this number are queued. */
  readonly backlog?: number;
  /** The socket has the option IPV6_V6ONLY. */
  readonly isIpv6Only?: boolean;
}

/**
 * Parses an address in /proc/net, which consists of 32-bit words in host byte order. Only little-endian
 * machines are supported.
 */
export function procNetBytes(hex: string): Uint8Array {
  return Buffer.from(hex, 'hex').swap32();
}

export function listenersIn(table: string, protocol: 'tcp' | 'udp'): Listener[] {
  return [...table.matchAll(ROW)].flatMap(([, address = '', port = '', state = '', queued = '', inode]) =>
    Number.parseInt(state, 16) === LISTENING_STATE[protocol]
      ? {
          address: procNetBytes(address),
          port: Number.parseInt(port, 16),
          inode: Number(inode),
          queued: Number.parseInt(queued, 16),
        }
      : [],
  );
}
