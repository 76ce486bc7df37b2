import { dropOldest, setNewest } from '../../../proto/maps.ts';
import { isStandIn } from '../../../proto/stand-in.ts';
import { incarnationOrder } from '../../../proto/swim/incarnation.ts';
import type { Member } from '../../../proto/swim/interface.ts';
import { decodeMeta } from '../../../proto/swim/meta.ts';
import { formatHostPort, isPrivateIp } from '../../platform/config/address.ts';
import type { Log } from '../../platform/base/log.ts';
import type { Notices } from '../../platform/base/findings/notices.ts';
import { ROUTER_OBSTACLE_FIX } from '../../platform/base/routers.ts';
import { isAddressConflictOver } from './conflicts.ts';
import type { MemberTable } from './conflicts.ts';

/**
 * Detects hosts that announce the same address, such as that of a NAT interface that is the same on every
 * machine. Other hosts can reach at most one of them.
 *
 * A renamed host also leaves its old name at its address. So a name only counts as a second host if it
 * refutes its failure, which raises its incarnation, after another name appeared at that address.
 */
const KEPT_MS = 10 * 60_000;
const REPORTED_EVERY_MS = 10 * 60_000;
const MAX_ADDRESSES = 4_096;
const MAX_NAMES = 8;

export type Sighting = Pick<Member, 'name' | 'addr' | 'incarnation'> & Partial<Pick<Member, 'meta'>>;

interface Place {
  /** By name, in order of appearance. */
  readonly names: Map<string, { readonly incarnation: number; readonly epoch: bigint | undefined }>;
  atMs: number;
  reportedMs: number;
}

export class SharedAddresses {
  readonly #table: Pick<MemberTable, 'member'>;
  readonly #notices: Notices | undefined;
  readonly #log: Log;
  readonly #places = new Map<string, Place>();

  constructor(table: Pick<MemberTable, 'member'>, notices: Notices | undefined, log: Log) {
    this.#table = table;
    this.#notices = notices;
    this.#log = log;
  }

  /** Records a host's announced address. `self`: our own name, if that is our address too. */
  note(now: number, { name, addr, incarnation, meta }: Sighting, self?: string): void {
    // Only clones keep the same stand-in, and their shared identity has its own finding.
    if (isStandIn(addr.ip)) return;
    const place = this.#place(now, formatHostPort(addr.ip, addr.port));
    const known = place.names.get(name)?.epoch;
    // A sighting at our own address has no epoch.
    const epoch = (meta && decodeMeta(meta)?.epoch) ?? known;
    // A restart is no refutation, because the host may have returned to its former name.
    if (known !== undefined && known !== epoch) place.names.delete(name);
    const before = place.names.get(name)?.incarnation;
    place.names.set(name, { incarnation, epoch });
    dropOldest(place.names, MAX_NAMES);
    const latest = self ?? [...place.names.keys()].at(-1);
    if (before === undefined || latest === undefined || latest === name) return;
    if (incarnationOrder(incarnation, before) === 'newer') this.#report(now, place, addr, [name, latest]);
  }

  /** A host that left may come back under another name. */
  noteLeft({ name, addr }: Sighting): void {
    this.#places.get(formatHostPort(addr.ip, addr.port))?.names.delete(name);
  }

  #place(now: number, key: string): Place {
    const known = this.#places.get(key);
    const isFresh = known !== undefined && now - known.atMs <= KEPT_MS;
    const place: Place = isFresh ? known : { names: new Map(), atMs: now, reportedMs: -Infinity };
    place.atMs = now;
    setNewest(this.#places, key, place, MAX_ADDRESSES);
    return place;
  }

  #report(now: number, place: Place, addr: Sighting['addr'], owners: string[]): void {
    const { ip } = addr;
    const names = owners.sort();
    const what = `${names.join(' and ')} both announce the address ${ip}, so other hosts can reach at most one of them`;
    const atHome = isPrivateIp(ip) ? `If a host is behind a router, ${ROUTER_OBSTACLE_FIX}. Otherwise: ` : '';
    const fix = `${atHome}On each, change the setting "advertise-addr" to the address at which the other hosts reach it, and restart overlayd.`;
    const isOver = (): boolean => isAddressConflictOver(this.#table, names, addr);
    this.#notices?.note(now, { check: 'address', severity: 'error', what, cure: fix }, { isOver });
    if (now - place.reportedMs < REPORTED_EVERY_MS) return;
    place.reportedMs = now;
    this.#log.warn({ addr: ip, owners: names }, `${what}. ${fix}`);
  }
}
