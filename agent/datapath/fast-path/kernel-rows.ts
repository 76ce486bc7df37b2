/**
 * Keeps the connections that the programs have opened (core-wasm/tables/kernel-rows/) across a restart.
 *
 * Each run has its own map of kernel rows, and seals it when it stops, which saves the connections in the
 * connection file. After a crash, the filters keep that map alive, and the next run seals it instead. Opening
 * a map by its ID needs CAP_SYS_ADMIN or the privileged helper. A daemon that has neither lets the programs
 * open no connections. systemd's store of descriptors would not do, because a stop empties it.
 */
import { existsSync } from 'node:fs';
import type { Log } from '../../platform/base/log.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import { describeMap } from '../../platform/io/bpf/bpf.ts';
import { close } from '../../platform/io/libc.ts';
import { HELPER_SOCKET, SocketSource, isHelperAbsent } from '../../platform/io/sockets/socket-source.ts';
import type { SavedRows } from '../dataplane/flow-cache.ts';
import { openRowMap } from './row-map.ts';

export interface KernelRows extends Feature {
  /** True if a crash would lose no connection, so that the programs may open some. */
  readonly areKept: boolean;
}

/**
 * Call before the first container has a port. `map` is the descriptor of this run's map, unless the fast path
 * is off. Never rejects.
 */
export async function openKernelRows(
  map: number | undefined,
  saved: SavedRows,
  log: Log,
): Promise<KernelRows> {
  const previous = saved.needsSeal ? await reopen(saved.mapId, log) : undefined;
  if (previous !== undefined) {
    seal(previous, saved, log);
    close(previous);
  }

  const id = (map === undefined ? undefined : describeMap(map)?.id) ?? 0;
  const areKept = id !== 0 && canReopen(id);
  saved.mapId = areKept ? id : 0;

  return {
    areKept,
    close: () => {
      if (map !== undefined && areKept && seal(map, saved, log) && saved.mapId === id) saved.mapId = 0;
    },
  };
}

function canReopen(id: number): boolean {
  const map = openRowMap(id);
  if (map !== undefined) close(map);
  return map !== undefined || existsSync(HELPER_SOCKET);
}

/** Undefined if the map is gone or out of reach. */
async function reopen(id: number, log: Log): Promise<number | undefined> {
  const map = openRowMap(id);
  if (map !== undefined || !existsSync(HELPER_SOCKET)) return map;

  const helper = new SocketSource();
  try {
    return await helper.openRowMap(id);
  } catch (err) {
    const message = 'cannot get the connections that the kernel has opened to services; they may break';
    log[isHelperAbsent(err) ? 'warn' : 'debug']({ err }, message);
    return undefined;
  } finally {
    helper.close();
  }
}

/** Sealing a map again does no harm. */
function seal(map: number, saved: SavedRows, log: Log): boolean {
  try {
    const count = saved.seal(map);
    if (count > 0)
      log.warn({ count }, 'the connection tracking table is full; connections to services may break');
    return true;
  } catch (err) {
    log.warn({ err }, 'cannot save the connections that the kernel has opened to services; they may break');
    return false;
  }
}
