/**
 * Watches for interfaces that are made on top of a TAP (macvlan children: containers) and limits their super-frames to
 * what fits one UDP_SEGMENT send.
 * 44 segments fit its 65,507 bytes, 46 of a full TCP super-frame do not.
 *
 * Why here and not on the TAP: a child does not take over `gso_max_segs` (Linux ≥ 5.19 passes on only what a driver
 * sets), and a TAP whose limit is lower than the child's makes the kernel cut each super-frame into single frames before
 * we read it (measured: a tenth of the speed). So the TAP takes everything and the child sends less at once. Docker
 * moves the child into the container milliseconds after it made it; if it is gone before we get to it, its larger
 * super-frames cost a second send each, nothing more. A TAP that is itself moved into a container has the limit: there
 * the sender sizes its super-frames by it. rtnetlink(7), RTMGRP_LINK.
 */
import { linkOf, linksIn, setGsoMaxSegs } from './links.ts';
import type { Link } from './links.ts';
import { IFINFOMSG_SIZE, RTMGRP_LINK, RTM_GETLINK, dumpNetlink, watchNetlink } from './rtnetlink.ts';

/** Other kinds are not containers, and some, such as veth, use IFLA_LINK for an interface that is not their parent. */
const CONTAINER_KINDS: ReadonlySet<string> = new Set(['macvlan', 'ipvlan']);

/** A new or changed macvlan or ipvlan interface whose parent is in this namespace. */
export interface Child {
  readonly index: number;
  readonly parent: number;
  readonly gsoMaxSegs: number | undefined;
}

/** `limits`: segments by interface index of the TAP. Returns what ends the watch; does nothing where there is no netlink. */
export function limitTapChildren(limits: ReadonlyMap<number, number>): () => void {
  const end = watchNetlink(RTMGRP_LINK, (bytes) => {
    for (const child of bytes.length > 0 ? childrenIn(bytes) : allChildren()) limit(child, limits);
  });
  return end ?? (() => undefined);
}

function limit(child: Child, limits: ReadonlyMap<number, number>): void {
  const segments = limits.get(child.parent);
  if (segments === undefined || (child.gsoMaxSegs ?? Infinity) <= segments) return;
  // An error means that it has moved away already.
  setGsoMaxSegs(child.index, segments);
}

/** The children in a buffer of netlink messages, up to the first truncated message. */
export function childrenIn(bytes: Uint8Array): Child[] {
  return childrenAmong(linksIn(bytes));
}

function allChildren(): Child[] {
  const response = dumpNetlink(RTM_GETLINK, IFINFOMSG_SIZE);
  return typeof response === 'string' ? [] : childrenAmong(response.map(linkOf));
}

function childrenAmong(links: readonly Link[]): Child[] {
  return links.flatMap(({ index, kind, parent, gsoMaxSegs }) =>
    parent !== undefined && CONTAINER_KINDS.has(kind) ? { index, parent, gsoMaxSegs } : [],
  );
}
