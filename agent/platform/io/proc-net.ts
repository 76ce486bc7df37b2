/** Parses the socket tables in /proc/net (proc(5)). */

/** The socket states TCP_LISTEN and, for an unconnected UDP socket, TCP_CLOSE. */
const LISTENING = { tcp: '0A', udp: '07' } as const;
const ROW = /^ *\d+: (\w{8}|\w{32}):(\w{4}) \S+ (\w\w)(?: +\S+){5} +(\d+) /gm;

export interface ProcNetSocket {
  /** The local address, as the input of `procNetBytes`. */
  readonly address: string;
  readonly port: number;
  readonly state: string;
  readonly inode: string;
}

/**
 * Parses an address in /proc/net, which consists of 32-bit words in host byte order. Only little-endian
 * machines are supported.
 */
export function procNetBytes(hex: string): Uint8Array {
  return Buffer.from(hex, 'hex').swap32();
}

export function socketsIn(table: string): ProcNetSocket[] {
  return Array.from(table.matchAll(ROW), ([, address = '', port = '', state = '', inode = '']) => {
    return { address, port: Number.parseInt(port, 16), state, inode };
  });
}

/** The sockets of a table that accept new clients. */
export function listenersIn(table: string, protocol: 'tcp' | 'udp'): ProcNetSocket[] {
  return socketsIn(table).filter(({ state }) => state === LISTENING[protocol]);
}
