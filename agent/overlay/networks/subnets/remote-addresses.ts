/**
 * Lists the remote addresses that this host depends on: the peers of its established TCP connections
 * (/proc/self/net/tcp and tcp6, see proc(5)) and its DNS servers (resolv.conf(5)). A route to an overlay
 * subnet that contains such an address would cut the host off from it.
 */
import { readFileSync } from 'node:fs';
import { bytesToIp } from '../../../../proto/address.ts';
import { canonicalIp } from '../../../platform/config/address.ts';
import { procNetBytes } from '../../../platform/io/sockets/proc-net.ts';
import { HostServers } from '../../../platform/io/host-servers.ts';

const CONNECTIONS = ['/proc/self/net/tcp', '/proc/self/net/tcp6'];
const ESTABLISHED = '01';

/** Tests pass their own `read`. */
export function remoteAddresses(
  read: (path: string) => string = (path) => readFileSync(path, 'utf8'),
): string[] {
  const text = (path: string): string => {
    try {
      return read(path);
    } catch {
      return '';
    }
  };
  const lines = CONNECTIONS.flatMap((path) => text(path).split('\n'));
  const peers = lines.flatMap((line) => {
    const [, , remote = '', state] = line.trim().split(/\s+/);
    const [, address] = /^([0-9A-F]{8}|[0-9A-F]{32}):/.exec(remote) ?? [];
    return state === ESTABLISHED && address !== undefined ? (bytesToIp(procNetBytes(address)) ?? []) : [];
  });
  const resolvers = new HostServers(read).all().flatMap((server) => canonicalIp(server) ?? []);
  return [...new Set([...peers, ...resolvers])];
}
