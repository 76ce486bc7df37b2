/**
 * A reverse path filter for the TAPs of networks (io/tap/tap-isolation.ts): the host drops an IP packet that
 * arrives on such a TAP unless its route to the sender leads through that TAP. Macvlan containers receive
 * their frames before this hook.
 *
 * Only a packet thread writes frames to a TAP, so the rules exist for as long as one runs. In a handover, the
 * socket that owns their table passes to the next run.
 */
import type { OverlaydError } from '../../../platform/base/errors.ts';
import type { Finding } from '../../../platform/base/findings/finding.ts';
import type { Log } from '../../../platform/base/log.ts';
import type { CloseOptions, Feature } from '../../../platform/feature/feature.ts';
import { TableKeeper } from '../../../platform/io/netfilter/nft-keeper.ts';
import {
  META,
  REGISTER,
  TRANSPORT_HEADER,
  differs,
  equals,
  expression,
  meta,
  payload,
  verdict,
} from '../../../platform/io/netfilter/nft-rules.ts';
import type { NewChain } from '../../../platform/io/netfilter/nft-rules.ts';
import { NFT_HOOK, NFT_VERDICT, nftU32 } from '../../../platform/io/netfilter/nft-ruleset.ts';
import { u32Bytes } from '../../../platform/io/netlink/netlink.ts';
import type { DescriptorStore } from '../../../platform/io/tap/descriptor-store.ts';
import { ISOLATED_GROUP, acceptRaSetting } from '../../../platform/io/tap/tap-isolation.ts';

/** The chain runs after the mangle table, where policy routing sets marks, and before NAT. */
const PRIORITY = -140;
const TABLE_SOCKET = 'nft/taps';
const ICMPV6 = 58;
const [NEIGHBOUR_SOLICITATION, NEIGHBOUR_ADVERTISEMENT] = [135, 136];
const FIB_RESULT_OIF = 1;
const [FIB_SADDR, FIB_MARK, FIB_IIF] = [1, 4, 8];

export class TapFilter implements Feature {
  readonly #keeper: TableKeeper;
  /** The kernel's error, if the rules could not be installed. */
  readonly #failure: string | undefined;

  /** The data port is part of the table's name, because several daemons may share a host. */
  constructor(dataPort: number, descriptors: Pick<DescriptorStore, 'take'>, log: Log) {
    const [inherited] = descriptors.take(TABLE_SOCKET);
    this.#keeper = new TableKeeper(
      { family: 'inet', table: `overlayd-taps-${dataPort}` },
      'owned',
      inherited,
    );
    try {
      this.#keeper.sync({ sets: [], chains: () => [filterChain()] });
    } catch (error) {
      this.#failure = String((error as OverlaydError).details['errno'] ?? error);
      log.debug({ err: error }, 'the kernel refused the nftables filter for TAPs');
    }
  }

  /** Returns findings for those TAPs of whole networks that are unprotected because the filter is missing. */
  check(taps: readonly string[]): Finding[] {
    if (this.#failure === undefined) return [];
    return taps
      .filter((tap) => acceptRaSetting(tap) === 1)
      .map((tap) => ({
        check: 'tap-filter',
        severity: 'warn',
        what: `a container can give this host an IPv6 route through ${tap}, because the kernel refused overlayd's nftables filter (${this.#failure})`,
        cure: `Run "sysctl -w net.ipv6.conf.${tap}.accept_ra=0", or use Linux 5.12 or newer with the module nft_fib_inet.`,
      }));
  }

  closeLast(options?: CloseOptions): void {
    if (this.#failure === undefined) options?.handOver?.(TABLE_SOCKET, [this.#keeper.socket]);
    this.#keeper.close();
  }
}

function filterChain(): NewChain {
  const accept = verdict(NFT_VERDICT.accept);
  // Containers use their link-local addresses for neighbour discovery, also towards a static address of the
  // host.
  const acceptIcmpv6 = (type: number): Uint8Array[] => [
    meta(META.l4proto),
    equals(Uint8Array.of(ICMPV6)),
    payload(TRANSPORT_HEADER, 0, 1),
    equals(Uint8Array.of(type)),
    accept,
  ];
  const reversePath = expression('fib', [
    nftU32(1, REGISTER),
    nftU32(2, FIB_RESULT_OIF),
    nftU32(3, FIB_SADDR | FIB_MARK | FIB_IIF),
  ]);
  const rules = [
    [meta(META.iifgroup), differs(u32Bytes(ISOLATED_GROUP)), accept],
    acceptIcmpv6(NEIGHBOUR_SOLICITATION),
    acceptIcmpv6(NEIGHBOUR_ADVERTISEMENT),
    [reversePath, equals(u32Bytes(0)), verdict(NFT_VERDICT.drop)],
  ];
  return {
    name: 'reverse-path',
    base: { type: 'filter', hook: NFT_HOOK.prerouting, priority: PRIORITY },
    rules,
  };
}
