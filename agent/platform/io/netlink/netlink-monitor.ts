/**
 * Subscribes to the kernel's multicast notifications about the network configuration: rtnetlink(7).
 *
 * Each subscription has its own socket, so a busy group cannot overrun the subscribers of other groups. The
 * monitor adds no delay. A subscriber that wants one uses `CoalescedTask` or `watchBatched`.
 */
import type { Unwatch } from '../../base/signal.ts';
import {
  EAGAIN,
  MSG_DONTWAIT,
  SOCK_CLOEXEC,
  SOCK_NONBLOCK,
  SOCK_RAW,
  bind,
  close,
  errno,
  recv,
  socket,
  watchReadable,
} from '../libc.ts';
import {
  AF_NETLINK,
  NETLINK_NETFILTER,
  NETLINK_ROUTE,
  discardMessages,
  netlinkAddress,
  netlinkMessages,
} from './netlink.ts';
import type { NetlinkMessage } from './netlink.ts';

/** The RTNLGRP_… numbers of rtnetlink.h. A pair has the groups of IPv4 and IPv6. */
const ROUTE_GROUPS = {
  links: [1],
  tc: [4],
  addresses: [5, 9],
  routes: [7, 11],
  rules: [8, 19],
  /** Settings such as forwarding. */
  netconf: [24, 25],
} as const;
const NFNLGRP_NFTABLES = 7;
const BUFFER_SIZE = 64 * 1024;
/** Further notifications wait for the next turn of the event loop. */
const READS_PER_TURN = 64;

/** nftables has its own netlink protocol, so it cannot share a socket with the other groups. */
export type NetlinkGroups = readonly (keyof typeof ROUTE_GROUPS)[] | 'nftables';

/**
 * The messages are valid only during the listener's call. Undefined means that messages were lost, usually in
 * an overrun of the socket: anything may have changed, and the subscriber must read the current state again.
 */
export type Notifications = readonly NetlinkMessage[] | undefined;

export interface Subscription {
  /** False if the kernel refused the subscription, so that changes can only be found by polling. */
  readonly isSupported: boolean;
  /** Closes the socket, which keeps the process alive until then. The listener may call it too. */
  readonly unwatch: Unwatch;
}

/**
 * Calls the listener with the messages that `isWanted` accepts, and after every loss of messages. The
 * subscription stays in the network namespace that the calling thread is in now. Never throws.
 */
export function monitorNetlink(
  groups: NetlinkGroups,
  listener: (notifications: Notifications) => void,
  isWanted: (message: NetlinkMessage) => boolean = () => true,
): Subscription {
  const fd = subscribe(groups);
  if (fd === undefined) return { isSupported: false, unwatch: () => undefined };
  const buffer = new Uint8Array(BUFFER_SIZE);
  let isOpen = true;
  const stopPolling = watchReadable(fd, () => {
    for (let i = 0; i < READS_PER_TURN; i++) {
      if (!isOpen) return;
      const length = recv(fd, buffer, buffer.length, MSG_DONTWAIT);
      if (length < 0 && errno() === EAGAIN) return;
      // A datagram that fills the buffer may be truncated.
      if (length < 0 || length === buffer.length) {
        // After ENOBUFS, the kernel drops further messages without another error until the queue is empty.
        discardMessages(fd);
        return listener(undefined);
      }
      const wanted = netlinkMessages(buffer.subarray(0, length)).filter(isWanted);
      if (wanted.length > 0) listener(wanted);
    }
  });
  const unwatch = (): void => {
    if (!isOpen) return;
    isOpen = false;
    stopPolling();
    close(fd);
  };
  return { isSupported: true, unwatch };
}

/** Returns the socket, or undefined if the kernel refuses it. */
function subscribe(groups: NetlinkGroups): number | undefined {
  const protocol = groups === 'nftables' ? NETLINK_NETFILTER : NETLINK_ROUTE;
  const numbers = groups === 'nftables' ? [NFNLGRP_NFTABLES] : groups.flatMap((name) => ROUTE_GROUPS[name]);
  const address = netlinkAddress(numbers.reduce((mask, group) => mask | (1 << (group - 1)), 0));
  const fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC | SOCK_NONBLOCK, protocol);
  if (fd < 0) return undefined;
  if (bind(fd, address, address.length) === 0) return fd;
  close(fd);
  return undefined;
}
