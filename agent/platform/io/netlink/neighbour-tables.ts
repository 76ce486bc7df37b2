/**
 * Reads the kernel's neighbour tables (ARP and IPv6 neighbour discovery) and sets their limits: ip-ntable(8).
 * Netlink needs only CAP_NET_ADMIN, whereas the same settings in /proc/sys are read-only in a container and
 * in the systemd service.
 */
import { existsSync } from 'node:fs';
import { encodeText, viewOf } from '../../../../proto/bytes.ts';
import { AF_INET, AF_INET6 } from '../libc.ts';
import { attributeMap, attributeOf, bytesAttribute, hostU32 } from './netlink.ts';
import { rtnetlink, u32Attribute } from './rtnetlink.ts';

const [RTM_GETNEIGHTBL, RTM_SETNEIGHTBL] = [66, 67];
const NDTA = { name: 1, thresh2: 3, thresh3: 4, config: 5, stats: 7 } as const;
/** The size of struct ndtmsg, and the offsets of ndtc_entries, ndts_forced_gc_runs and ndts_table_fulls. */
const [HEADER_BYTES, ENTRIES_AT, FORCED_AT, OVERFLOWS_AT] = [4, 4, 72, 80];

export interface NeighbourLimits {
  /** gc_thresh2: above this number, the kernel removes stale entries after 5 s. */
  readonly soft: number;
  /** gc_thresh3: at this number, the kernel drops the packets to further neighbours. */
  readonly hard: number;
}

export interface NeighbourTable extends NeighbourLimits {
  readonly family: 4 | 6;
  /** The entries of all network namespaces, including permanent ones, to which no limit applies. */
  readonly entries: number;
  /** How often the other entries have exceeded the soft limit since the boot. */
  readonly forcedCollections: number;
  /** The number of entries that the kernel has refused since the boot. */
  readonly overflows: number;
}

/** Returns no table if the kernel cannot be asked. */
export function readNeighbourTables(): NeighbourTable[] {
  // The dump also has the parameters of each interface, which come without statistics.
  const isTable = (body: Uint8Array): boolean =>
    (body[0] === AF_INET || body[0] === AF_INET6) &&
    bytesAttribute(body.subarray(HEADER_BYTES), NDTA.stats) !== undefined;
  try {
    return rtnetlink.dump(RTM_GETNEIGHTBL, HEADER_BYTES, isTable).map((body) => {
      const attributes = attributeMap(body.subarray(HEADER_BYTES));
      const statistics = viewOf(attributes.get(NDTA.stats)!);
      return {
        family: body[0] === AF_INET ? 4 : 6,
        soft: hostU32(attributes.get(NDTA.thresh2))!,
        hard: hostU32(attributes.get(NDTA.thresh3))!,
        entries: viewOf(attributes.get(NDTA.config)!).getUint32(ENTRIES_AT, true),
        forcedCollections: Number(statistics.getBigUint64(FORCED_AT, true)),
        overflows: Number(statistics.getBigUint64(OVERFLOWS_AT, true)),
      };
    });
  } catch {
    return [];
  }
}

/** Returns undefined, or the reason why the limits cannot be set. */
export function setNeighbourLimits(family: 4 | 6, { soft, hard }: NeighbourLimits): string | undefined {
  // Only the namespace that owns the table has this file.
  if (!existsSync(`/proc/sys/net/ipv${family}/neigh/default/gc_thresh3`))
    return "it runs outside the machine's initial network namespace";
  const error = rtnetlink.change(RTM_SETNEIGHTBL, 0, [
    new Uint8Array(HEADER_BYTES),
    attributeOf(NDTA.name, encodeText(family === 4 ? 'arp_cache\0' : 'ndisc_cache\0')),
    ...u32Attribute(NDTA.thresh2, soft),
    ...u32Attribute(NDTA.thresh3, hard),
  ]);
  return error && `the kernel refuses that (${error})`;
}
