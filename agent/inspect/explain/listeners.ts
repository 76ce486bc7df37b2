/**
 * Checks whether a program in a container listens on a port, from the socket tables of its network namespace
 * (proc(5)).
 */
import { readFileSync } from 'node:fs';
import { bytesToIp, ipToBytes } from '../../../proto/address.ts';
import { ipFamily } from '../../platform/config/address.ts';
import { listenersIn, procNetBytes } from '../../platform/io/sockets/proc-net.ts';
import type { Leg } from './schemas.ts';

export interface Destination {
  readonly name: string;
  readonly ip: string;
  readonly protocol: 'tcp' | 'udp';
  readonly port: number;
}

/**
 * Returns a remark for the user if no socket would accept the packet. Returns undefined if a socket would, or
 * if the socket tables of process `pid` cannot be read.
 */
export function listenerRemark(
  pid: number,
  destination: Destination,
): Pick<Leg, 'detail' | 'fix'> | undefined {
  const { name, ip, protocol, port } = destination;
  const bound = boundAddresses(pid, destination);
  const accepting = [ip, '::', ...(ipFamily(ip) === 4 ? ['0.0.0.0'] : [])];
  if (bound === undefined || bound.some((address) => accepting.includes(address))) return undefined;

  const where = `${protocol.toUpperCase()} port ${port}`;
  if (bound.length === 0) return { detail: `No program in ${name} listens on ${where}.` };
  return {
    detail: `${name} listens on ${where} only at ${[...new Set(bound)].join(' and ')}, not at ${ip}.`,
    fix: `Make the program listen on ${ipFamily(ip) === 4 ? '0.0.0.0' : '::'}.`,
  };
}

/** The addresses at which programs listen on the port. Undefined if the socket tables cannot be read. */
export function boundAddresses(pid: number, { ip, protocol, port }: Destination): string[] | undefined {
  const read = (file: string): string | undefined => readIfPossible(`/proc/${pid}/net/${file}`);
  // If overlayd runs in another PID namespace than Docker, `pid` is an unrelated process. So check that it
  // has the address.
  const addresses = read(ipFamily(ip) === 4 ? 'fib_trie' : 'if_inet6');
  const entry = ipFamily(ip) === 4 ? `-- ${ip}\n` : Buffer.from(ipToBytes(ip) ?? []).toString('hex');
  const table = read(protocol);
  if (addresses?.includes(entry) !== true || table === undefined) return undefined;
  return listenersIn(`${table}${read(`${protocol}6`) ?? ''}`, protocol).flatMap((socket) =>
    socket.port === port ? (bytesToIp(procNetBytes(socket.address)) ?? []) : [],
  );
}

function readIfPossible(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    return undefined;
  }
}
