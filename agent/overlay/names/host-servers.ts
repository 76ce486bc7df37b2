/** Reads this host's DNS servers, at most once a second. */
import { readFileSync } from 'node:fs';
import { monotonicMs } from '../../platform/base/clock.ts';
import { RESOLV_CONF, nameServersIn } from '../../platform/io/resolv-conf.ts';

/** Like glibc and Docker, overlayd uses only the first servers of a list. */
export const SERVERS_MAX = 3;
/** resolv.conf(5) prescribes this server if the file names none. */
const DEFAULT_SERVER = '127.0.0.1';
/** The servers that the stub of systemd-resolved asks. */
const RESOLVED_CONF = '/run/systemd/resolve/resolv.conf';
const REREAD_MS = 1_000;

export class HostServers {
  readonly #readings = new Map<string, { readonly servers: readonly string[]; readonly atMs: number }>();

  /** The servers that this host's programs ask, in order. The list is never empty. */
  current(): readonly string[] {
    const servers = this.#serversIn(RESOLV_CONF);
    return servers.length > 0 ? servers.slice(0, SERVERS_MAX) : [DEFAULT_SERVER];
  }

  /** The servers behind systemd-resolved. */
  upstream(): readonly string[] {
    return this.#serversIn(RESOLVED_CONF);
  }

  #serversIn(file: string): readonly string[] {
    const last = this.#readings.get(file);
    if (last !== undefined && monotonicMs() - last.atMs < REREAD_MS) return last.servers;

    const servers = readServers(file);
    this.#readings.set(file, { servers, atMs: monotonicMs() });
    return servers;
  }
}

function readServers(file: string): string[] {
  try {
    return nameServersIn(readFileSync(file, 'utf8'));
  } catch {
    return [];
  }
}
