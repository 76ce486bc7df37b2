/**
 * A reverse path filter for the TAPs of networks (io/tap-isolation.ts): the host drops an IP packet that arrives on such a
 * TAP unless its route to the sender leads through that TAP. Macvlan containers receive their frames before this hook.
 *
 * The rules exist only while the daemon runs. That is enough, because only the daemon writes frames to a TAP.
 */
import type { Finding } from '../base/finding.ts';
import type { Log } from '../base/log.ts';
import type { Feature } from '../feature/feature.ts';
import { SOCK_CLOEXEC, SOCK_RAW, close, errno, errnoName, socket } from '../io/libc.ts';
import {
  ACCEPT,
  DROP,
  EQUAL,
  NOT_EQUAL,
  REGISTER,
  compare,
  createOwnedTable,
  expression,
  meta,
  payload,
  u32,
  verdict,
} from '../io/nftables.ts';
import type { BaseChain } from '../io/nftables.ts';
import { AF_NETLINK, NETLINK_NETFILTER, attributeOf, u32Bytes } from '../io/rtnetlink.ts';
import { ISOLATED_GROUP, acceptRaSetting } from '../io/tap-isolation.ts';

const NFPROTO_INET = 1;
const PREROUTING = 0;
/** After the mangle table, where policy routing sets marks, and before NAT. */
const PRIORITY = -140;
const [META_L4PROTO, META_IIFGROUP] = [16, 21];
const TRANSPORT_HEADER = 2;
const ICMPV6 = 58;
const [NEIGHBOUR_SOLICITATION, NEIGHBOUR_ADVERTISEMENT] = [135, 136];
const FIB_RESULT_OIF = 1;
const [FIB_SADDR, FIB_MARK, FIB_IIF] = [1, 4, 8];

export interface TapFilterOptions {
  /** Part of the table's name, because several daemons may share a host. */
  readonly dataPort: number;
  /** The names of the TAPs of whole networks. */
  readonly taps: () => readonly string[];
  readonly log: Log;
}

export class TapFilter implements Feature {
  readonly #taps: TapFilterOptions['taps'];
  readonly #netlink: number;
  /** The kernel's error, if the rules could not be installed. */
  readonly #failure: string | undefined;

  constructor({ dataPort, taps, log }: TapFilterOptions) {
    this.#taps = taps;
    this.#netlink = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_NETFILTER);
    this.#failure =
      this.#netlink < 0
        ? errnoName(errno())
        : createOwnedTable(this.#netlink, NFPROTO_INET, `overlayd-taps-${dataPort}`, [filterChain()]);
    if (this.#failure !== undefined)
      log.debug({ reason: this.#failure }, 'the kernel refused the nftables filter for TAPs');
  }

  findings(): Finding[] {
    if (this.#failure === undefined) return [];
    return this.#taps()
      .filter((tap) => acceptRaSetting(tap) === 1)
      .map((tap) => ({
        check: 'tap-filter',
        severity: 'warn',
        what: `a container can give this host an IPv6 route through ${tap}, because the kernel refused overlayd's nftables filter (${this.#failure})`,
        cure: `Run "sysctl -w net.ipv6.conf.${tap}.accept_ra=0", or use Linux 5.12 or newer with the module nft_fib_inet.`,
      }));
  }

  close(): void {
    if (this.#netlink >= 0) close(this.#netlink);
  }
}

function filterChain(): BaseChain {
  // Containers use their link-local addresses for neighbour discovery, also towards a static address of the host.
  const acceptIcmpv6 = (type: number): Uint8Array[] => [
    ...compare(meta(META_L4PROTO), EQUAL, Uint8Array.of(ICMPV6)),
    ...compare(payload(TRANSPORT_HEADER, 0, 1), EQUAL, Uint8Array.of(type)),
    verdict(ACCEPT),
  ];
  const reversePath = expression('fib', [
    attributeOf(1, REGISTER),
    attributeOf(2, u32(FIB_RESULT_OIF)),
    attributeOf(3, u32(FIB_SADDR | FIB_MARK | FIB_IIF)),
  ]);
  const rules = [
    [...compare(meta(META_IIFGROUP), NOT_EQUAL, u32Bytes(ISOLATED_GROUP)), verdict(ACCEPT)],
    acceptIcmpv6(NEIGHBOUR_SOLICITATION),
    acceptIcmpv6(NEIGHBOUR_ADVERTISEMENT),
    [...compare(reversePath, EQUAL, u32Bytes(0)), verdict(DROP)],
  ];
  return { name: 'reverse-path', type: 'filter', hook: PREROUTING, priority: PRIORITY, rules };
}
