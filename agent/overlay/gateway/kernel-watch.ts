/**
 * Subscribes to the kernel's netlink notifications about interfaces, addresses, routes and firewall rules, so that they
 * need not be polled. The kernel reports changes of nf_tables rules, but not of legacy iptables rules.
 */
import { Signal } from '../../platform/base/signal.ts';
import {
  NETLINK_NETFILTER,
  NETLINK_ROUTE,
  RTMGRP_ADDRESSES_AND_ROUTES,
  RTMGRP_LINK,
  watchNetlink,
} from '../../platform/io/netlink.ts';

/** NFNLGRP_NFTABLES (nfnetlink.h), as a bit. */
const NF_TABLES = 1 << 6;
/** RTNLGRP_IPV4_NETCONF and RTNLGRP_IPV6_NETCONF (rtnetlink.h), as bits. They announce that forwarding was switched on or off. */
const NETCONF = (1 << 23) | (1 << 24);
/** RTNLGRP_IPV4_RULE and RTNLGRP_IPV6_RULE, as bits. */
const ROUTING_RULES = (1 << 7) | (1 << 18);
const ROUTE_GROUPS = RTMGRP_LINK | RTMGRP_ADDRESSES_AND_ROUTES | NETCONF | ROUTING_RULES;

export class KernelWatch {
  readonly changed = new Signal();
  readonly #stops = [
    watchNetlink(ROUTE_GROUPS, () => this.changed.emit(), NETLINK_ROUTE),
    watchNetlink(NF_TABLES, () => this.changed.emit(), NETLINK_NETFILTER),
  ];

  /** False if a netlink subscription has failed, so that changes can only be found by polling. */
  get isSupported(): boolean {
    return this.#stops.every((stop) => stop !== undefined);
  }

  close(): void {
    for (const stop of this.#stops) stop?.();
  }
}
