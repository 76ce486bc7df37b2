/**
 * Notes that interfaces, addresses, routes or firewall rules of this host have changed, so that they need not be read again and again.
 * The kernel tells of rules of nf_tables only, not of those of the older iptables.
 */
import {
  NETLINK_NETFILTER,
  NETLINK_ROUTE,
  RTMGRP_ADDRESSES_AND_ROUTES,
  RTMGRP_LINK,
  watchNetlink,
} from '../io/rtnetlink.ts';

/** NFNLGRP_NFTABLES (nfnetlink.h), as a bit. */
const NF_TABLES = 1 << 6;
/** RTNLGRP_IPV4_NETCONF and RTNLGRP_IPV6_NETCONF (rtnetlink.h), as bits. They announce that forwarding was switched on or off. */
const NETCONF = (1 << 23) | (1 << 24);
/** RTNLGRP_IPV4_RULE and RTNLGRP_IPV6_RULE, as bits. */
const ROUTING_RULES = (1 << 7) | (1 << 18);

export class KernelWatch {
  #version = 0;
  readonly #ends: readonly ((() => void) | undefined)[];

  constructor() {
    const noted = (): void => void this.#version++;
    this.#ends = [
      watchNetlink(RTMGRP_LINK | RTMGRP_ADDRESSES_AND_ROUTES | NETCONF | ROUTING_RULES, noted, NETLINK_ROUTE),
      watchNetlink(NF_TABLES, noted, NETLINK_NETFILTER),
    ];
  }

  /** Another number after each change. */
  get version(): number {
    return this.#version;
  }

  /** False where the kernel tells nothing. */
  get isSupported(): boolean {
    return this.#ends.every((end) => end !== undefined);
  }

  close(): void {
    for (const end of this.#ends) end?.();
  }
}
