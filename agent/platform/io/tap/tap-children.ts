/**
 * Watches for interfaces that are created on top of a TAP (the macvlan interfaces of containers), and limits
 * their super-frames to the size of one UDP_SEGMENT send. Its 65,507 bytes hold 44 segments, but a full TCP
 * super-frame has 46.
 *
 * The limit is set on the child, not on the TAP, for two reasons. A child does not inherit `gso_max_segs`
 * (Linux ≥ 5.19 propagates only a driver's limit). And if the TAP's limit is lower than the child's, the
 * kernel splits each super-frame into single frames before overlayd reads it (measured: a tenth of the
 * speed).
 *
 * Docker moves the child into the container milliseconds after creating it. If that happens before the limit
 * is set, each larger super-frame only costs a second send. A TAP that is itself moved into a container does
 * get the limit, because the sender sizes its super-frames by it. rtnetlink(7), RTMGRP_LINK.
 */
import { linksIn, listLinks, setGsoMaxSegs } from '../netlink/links.ts';
import type { Link } from '../netlink/links.ts';
import { monitorNetlink } from '../netlink/netlink-monitor.ts';
import type { NetlinkMessage } from '../netlink/netlink.ts';

/**
 * Other kinds are not containers, and some, such as veth, use IFLA_LINK for an interface that is not their
 * parent.
 */
const CONTAINER_KINDS: ReadonlySet<string> = new Set(['macvlan', 'ipvlan']);

/** A new or changed macvlan or ipvlan interface whose parent is in this namespace. */
export interface Child {
  readonly index: number;
  readonly parent: number;
  readonly gsoMaxSegs: number | undefined;
}

/**
 * `limits` maps the interface index of a TAP to a number of segments. Returns a function that ends the watch.
 * Does nothing if netlink is unavailable.
 */
export function limitTapChildren(limits: ReadonlyMap<number, number>): () => void {
  return monitorNetlink(['links'], (messages) => {
    for (const child of messages === undefined ? allChildren() : childrenIn(messages)) limit(child, limits);
  }).unwatch;
}

function limit(child: Child, limits: ReadonlyMap<number, number>): void {
  const segments = limits.get(child.parent);
  if (segments === undefined || (child.gsoMaxSegs ?? Infinity) <= segments) return;
  // An error means that the interface has already moved to another namespace.
  setGsoMaxSegs(child.index, segments);
}

export function childrenIn(messages: readonly NetlinkMessage[]): Child[] {
  return childrenAmong(linksIn(messages));
}

function allChildren(): Child[] {
  try {
    return childrenAmong(listLinks());
  } catch {
    return [];
  }
}

function childrenAmong(links: readonly Link[]): Child[] {
  return links.flatMap(({ index, kind, parent, gsoMaxSegs }) =>
    parent !== undefined && CONTAINER_KINDS.has(kind) ? { index, parent, gsoMaxSegs } : [],
  );
}
