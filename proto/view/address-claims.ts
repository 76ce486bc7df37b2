/**
 * Indexes the IP addresses that this host's endpoints claim, and compares those claims with the claims of
 * other hosts.
 */
import { nextStamp } from '../stamp.ts';
import { SINCE_MAX_MS } from '../state/values/endpoint.ts';
import type { ClaimState, LocalAddress } from './address-checks.ts';
import type { ForwardingView } from './forwarding.ts';
import { outranks } from './ip-owner.ts';
import type { ClaimedIp, IpOwner } from './ip-owner.ts';

type LocalClaim = ClaimedIp & { readonly mac: number };

export interface AddressClaimsOptions {
  readonly self: string;
  /** Returns the milliseconds since 1970. This time orders the claims on an IP address. */
  readonly wall: () => number;
  readonly view: Pick<ForwardingView, 'ipOwner'>;
}

export class AddressClaims {
  readonly #options: AddressClaimsOptions;
  /** This host's claims, by VNI and IP address. */
  readonly #claims = new Map<string, LocalClaim>();

  constructor(options: AddressClaimsOptions) {
    this.#options = options;
  }

  /** Replaces the claims of a local MAC. */
  replace(vni: number, mac: number, before: readonly ClaimedIp[], after: readonly ClaimedIp[]): void {
    for (const { ip } of before) if (this.has(vni, mac, ip)) this.#claims.delete(`${vni} ${ip}`);
    for (const claimed of after) this.#claims.set(`${vni} ${claimed.ip}`, { ...claimed, mac });
  }

  has(vni: number, mac: number, ip: string): boolean {
    return this.#claims.get(`${vni} ${ip}`)?.mac === mac;
  }

  /** The claim on the IP address by another MAC of this host. */
  localRival(vni: number, mac: number, ip: string): LocalClaim | undefined {
    const claim = this.#claims.get(`${vni} ${ip}`);
    return claim?.mac === mac ? undefined : claim;
  }

  /** The current owner of the IP address, if that is another MAC on another host. */
  remoteRival(vni: number, mac: number, ip: string): IpOwner | undefined {
    const { view, self } = this.#options;
    const best = view.ipOwner(vni, ip);
    return best === undefined || best.owner === self || best.mac === mac ? undefined : best;
  }

  /** The claim of a host that is down counts only if the address was assigned. */
  stateOf({ vni, mac, ip }: LocalAddress): ClaimState {
    const local = this.#claims.get(`${vni} ${ip}`);
    const remote = this.remoteRival(vni, mac, ip);
    if (local?.mac === mac) return local.isAssigned ? 'assigned' : 'own';
    if (local?.isAssigned === true || remote?.isAssigned === true) return 'assigned';
    return local !== undefined || remote?.held === false ? 'rival' : 'none';
  }

  /** Whether the claim of a local MAC loses against the claim of another host. */
  isOutranked(vni: number, mac: number, claimed: ClaimedIp): boolean {
    const rival = this.remoteRival(vni, mac, claimed.ip);
    return (
      rival !== undefined && outranks(rival, { owner: this.#options.self, held: false, mac, ...claimed })
    );
  }

  /**
   * Creates a claim with the current time. It is later than the claim that it supersedes, even if clocks
   * differ.
   */
  newClaim(vni: number, ip: string, isAssigned: boolean): ClaimedIp {
    const { view, wall } = this.#options;
    const sinceMs = Math.min(nextStamp(wall(), view.ipOwner(vni, ip)?.sinceMs), SINCE_MAX_MS);
    return { ip, sinceMs, isAssigned };
  }

  /**
   * The claims on a MAC's assigned addresses. A claim in `existing` is kept unless another endpoint has
   * outranked it.
   */
  assign(vni: number, mac: number, ips: readonly string[], existing: readonly ClaimedIp[] = []): ClaimedIp[] {
    return ips.map((ip) => {
      const before = existing.find((claimed) => claimed.ip === ip && claimed.isAssigned);
      return before !== undefined && !this.isOutranked(vni, mac, before)
        ? before
        : this.newClaim(vni, ip, true);
    });
  }
}
