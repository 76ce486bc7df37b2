/** Reads this host's DNS servers from resolv.conf(5), at most once a second. */
import { readFileSync } from 'node:fs';
import { isIP } from 'node:net';
import { monotonicMs } from '../base/clock.ts';

/** Like glibc and Docker, overlayd uses only the first servers of a list. */
export const SERVERS_MAX = 3;
/** resolv.conf(5) prescribes this server if the file names none. */
const DEFAULT_SERVER = '127.0.0.1';
const RESOLV_CONF = '/etc/resolv.conf';
/** The servers that a local stub asks: systemd-resolved, NetworkManager's dnsmasq, and Debian's dnsmasq. */
const UPSTREAM_CONFS = [
  '/run/systemd/resolve/resolv.conf',
  '/run/NetworkManager/no-stub-resolv.conf',
  '/run/dnsmasq/resolv.conf',
];
const REREAD_MS = 1_000;

/** A link-local address keeps its zone, as in `fe80::1%eth0`. */
export class HostServers {
  readonly #read: (path: string) => string;
  readonly #readings = new Map<string, { readonly servers: readonly string[]; readonly atMs: number }>();

  constructor(read = (path: string): string => readFileSync(path, 'utf8')) {
    this.#read = read;
  }

  /** The servers that this host's programs ask, in order. The list is never empty. */
  current(): readonly string[] {
    const servers = this.#serversIn(RESOLV_CONF);
    return servers.length > 0 ? servers.slice(0, SERVERS_MAX) : [DEFAULT_SERVER];
  }

  /** Every server that this host may depend on, including those behind a local stub. */
  all(): readonly string[] {
    return [RESOLV_CONF, ...UPSTREAM_CONFS].flatMap((file) => this.#serversIn(file));
  }

  #serversIn(file: string): readonly string[] {
    const last = this.#readings.get(file);
    if (last !== undefined && monotonicMs() - last.atMs < REREAD_MS) return last.servers;

    const servers = this.#readServers(file);
    this.#readings.set(file, { servers, atMs: monotonicMs() });
    return servers;
  }

  #readServers(file: string): string[] {
    try {
      const lines = this.#read(file).matchAll(/^[ \t]*nameserver[ \t]+([^\s#;]+)/gm);
      return Array.from(lines, ([, address = '']) => address).filter((address) => isIP(address) !== 0);
    } catch {
      return [];
    }
  }
}
