/** Parses the socket tables in /proc/net (proc(5)). */

/** The socket states TCP_LISTEN and, for an unconnected UDP socket, TCP_CLOSE. */
export const LISTENING_STATE = { tcp: 10, udp: 7 } as const;
const ROW = /^ *\d+: (\w{8}|\w{32}):(\w{4}) \S+ (\w\w)(?: +\S+){5} +(\d+) /gm;

export interface ProcNetSocket {
  /** The local address, as the input of `procNetBytes`. */
  readonly address: string;
  readonly port: number;
  readonly inode: number;
}

/**
 * Parses an address in /proc/net, which consists of 32-bit words in host byte order. Only little-endian
 * machines are supported.
 */
export function procNetBytes(hex: string): Uint8Array {
  return Buffer.from(hex, 'hex').swap32();
}

/** The sockets of a table that accept new clients. */
export function listenersIn(table: string, protocol: 'tcp' | 'udp'): ProcNetSocket[] {
  return [...table.matchAll(ROW)].flatMap(([, address = '', port = '', state = '', inode]) =>
    Number.parseInt(state, 16) === LISTENING_STATE[protocol]
      ? { address, port: Number.parseInt(port, 16), inode: Number(inode) }
      : [],
  );
}
