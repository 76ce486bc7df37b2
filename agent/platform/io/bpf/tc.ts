/**
 * Attaches eBPF programs to interfaces as filters of traffic control, in the network namespace of the calling
 * thread. tc-bpf(8), include/uapi/linux/pkt_cls.h.
 *
 * The filters of one direction run in the order of their priority, lowest first. They stay until they or the
 * interface are removed, also after this process has ended. All functions throw OverlaydError with the code
 * OVL_TC, and with the name of the error in `details.errno`.
 */
import { viewOf } from '../../../../proto/bytes.ts';
import { close } from '../libc.ts';
import {
  NETLINK_ROUTE,
  NLM_F_ACK,
  NLM_F_CREATE,
  NLM_F_DUMP,
  askNetlink,
  attributeMap,
  attributeOf,
  hostU32,
  netlinkRequestOf,
  queryNetlink,
  textOf,
  u32Bytes,
} from '../netlink/netlink.ts';
import { netlinkError } from '../system-error.ts';

/**
 * The results of a program. `next` passes the frame to the next filter, and after the last one to the
 * interface or the network stack.
 */
export const TC_ACT = { next: -1, drop: 2, redirect: 7 } as const;

const [RTM_NEWQDISC, RTM_DELQDISC, RTM_NEWTFILTER, RTM_DELTFILTER, RTM_GETTFILTER] = [36, 37, 44, 45, 46];
const [TCA_KIND, TCA_OPTIONS, TCA_CHAIN] = [1, 2, 11];
const [TCA_BPF_FD, TCA_BPF_NAME, TCA_BPF_FLAGS] = [6, 7, 8];
/** The program's result is the action, instead of a class. */
const TCA_BPF_FLAG_ACT_DIRECT = 1;
const CLSACT = { handle: 0xffff_0000, parent: 0xffff_fff1 } as const;
const PARENTS = { ingress: 0xffff_fff2, egress: 0xffff_fff3 } as const;
/** With a fixed handle, a second request for the same priority replaces the program. */
const FILTER_HANDLE = 1;
/** ETH_P_ALL in network byte order. */
const ALL_PROTOCOLS = 0x0300;
/** struct tcmsg. */
const TCMSG = { size: 20, priority: 18 } as const;
/** The kernel's errors for a filter, a clsact qdisc or an interface that does not exist. */
const ALREADY_GONE: ReadonlySet<string> = new Set(['ENOENT', 'EINVAL', 'ENODEV']);

export type Direction = keyof typeof PARENTS;

export interface FilterPosition {
  readonly ifindex: number;
  readonly direction: Direction;
  readonly priority: number;
}

/** A filter of overlayd, with the means to attach it again. */
export interface OwnFilter extends FilterPosition {
  readonly name: string;
  /** Throws OverlaydError. */
  readonly attach: () => void;
}

export interface Filter {
  readonly priority: number;
  /** The classifier, such as "bpf" or "u32". */
  readonly kind: string;
  /** The name of an eBPF filter, as `attachFilter` was given it. Empty for other filters. */
  readonly name: string;
}

/**
 * Attaches the program, or atomically replaces the program at this position. Adds the clsact qdisc if the
 * interface has none.
 */
export function attachFilter(position: FilterPosition, programFd: number, name: string): void {
  addClsact(position.ifindex);
  const error = askNetlink(filterRequest(position, programFd, name));
  if (error !== undefined) throw netlinkError('OVL_TC', `cannot attach ${describe(position)}`, error);
}

/**
 * A filter whose program is loaded for each attachment. `load` returns a descriptor, which is closed again.
 */
export function ownFilter(position: FilterPosition, name: string, load: () => number): OwnFilter {
  const attach = (): void => {
    const fd = load();
    try {
      attachFilter(position, fd, name);
    } finally {
      close(fd);
    }
  };
  return { ...position, name, attach };
}

/** True if a listed filter is this filter of overlayd. */
export function isSameFilter(own: Pick<OwnFilter, 'priority' | 'name'>, listed: Filter): boolean {
  return own.priority === listed.priority && own.name === listed.name;
}

/** Does nothing if there is no such filter. The qdisc stays, because other programs may use it. */
export function removeFilter(position: FilterPosition): void {
  const parts = [filterHeader(position, 0), kindOf('bpf')];
  const error = askNetlink(netlinkRequestOf(RTM_DELTFILTER, NLM_F_ACK, parts));
  if (error === undefined || ALREADY_GONE.has(error)) return;
  throw netlinkError('OVL_TC', `cannot remove ${describe(position)}`, error);
}

/** The filters of one direction, in the order in which they run. Empty if the interface does not exist. */
export function listFilters(ifindex: number, direction: Direction): Filter[] {
  const request = netlinkRequestOf(RTM_GETTFILTER, NLM_F_DUMP, [tcmsg(ifindex, 0, PARENTS[direction], 0)]);
  const response = queryNetlink(NETLINK_ROUTE, request);
  if (typeof response === 'string')
    throw netlinkError('OVL_TC', `cannot list the ${direction} filters of interface ${ifindex}`, response);
  return response.flatMap((body) => {
    const attributes = attributeMap(body.subarray(TCMSG.size));
    // Each priority also has a message without options, which describes no filter.
    if (!attributes.has(TCA_OPTIONS)) return [];
    // The filters of other chains run only after a jump from chain 0.
    if ((hostU32(attributes.get(TCA_CHAIN)) ?? 0) !== 0) return [];
    const kind = textOf(attributes.get(TCA_KIND));
    const name = kind === 'bpf' ? textOf(attributeMap(attributes.get(TCA_OPTIONS)).get(TCA_BPF_NAME)) : '';
    const priority = viewOf(body).getUint16(TCMSG.priority, true);
    return [{ priority, kind, name }];
  });
}

export function filterRequest(position: FilterPosition, programFd: number, name: string): Uint8Array {
  const options = Buffer.concat([
    attributeOf(TCA_BPF_FD, u32Bytes(programFd)),
    attributeOf(TCA_BPF_NAME, Buffer.from(`${name}\0`)),
    attributeOf(TCA_BPF_FLAGS, u32Bytes(TCA_BPF_FLAG_ACT_DIRECT)),
  ]);
  const parts = [filterHeader(position, FILTER_HANDLE), kindOf('bpf'), attributeOf(TCA_OPTIONS, options)];
  return netlinkRequestOf(RTM_NEWTFILTER, NLM_F_ACK | NLM_F_CREATE, parts);
}

export function clsactRequest(ifindex: number): Uint8Array {
  const parts = [tcmsg(ifindex, CLSACT.handle, CLSACT.parent, 0), kindOf('clsact')];
  return netlinkRequestOf(RTM_NEWQDISC, NLM_F_ACK | NLM_F_CREATE, parts);
}

/**
 * Keeps an existing clsact qdisc with its filters. An `ingress` qdisc in its place is replaced, because that
 * one would run the egress filters at ingress.
 */
function addClsact(ifindex: number): void {
  let error = askNetlink(clsactRequest(ifindex));
  if (error === 'EINVAL') {
    const parts = [tcmsg(ifindex, CLSACT.handle, CLSACT.parent, 0), kindOf('ingress')];
    askNetlink(netlinkRequestOf(RTM_DELQDISC, NLM_F_ACK, parts));
    error = askNetlink(clsactRequest(ifindex));
  }
  if (error === undefined) return;
  throw netlinkError('OVL_TC', `cannot add the clsact qdisc to interface ${ifindex}`, error);
}

function filterHeader({ ifindex, direction, priority }: FilterPosition, handle: number): Uint8Array {
  return tcmsg(ifindex, handle, PARENTS[direction], (priority << 16) | ALL_PROTOCOLS);
}

function tcmsg(ifindex: number, handle: number, parent: number, info: number): Uint8Array {
  return new Uint8Array(Uint32Array.of(0, ifindex, handle, parent, info).buffer);
}

function kindOf(name: string): Uint8Array {
  return attributeOf(TCA_KIND, Buffer.from(`${name}\0`));
}

function describe({ ifindex, direction, priority }: FilterPosition): string {
  return `the ${direction} filter ${priority} of interface ${ifindex}`;
}
