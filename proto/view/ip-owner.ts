/**
 * Decides which endpoint owns an IP address that several endpoints claim. All hosts with the same records
 * agree.
 *
 * Endpoints on live hosts rank before endpoints on hosts that are down. Next, an endpoint that was assigned
 * the address wins over one that was only seen using it, so that a frame cannot take over the address of a
 * live container. Next, the later claim wins, and finally the lower host name and the lower MAC.
 */
import { hlcMs } from '../state/records/hlc.ts';
import type { EndpointValue, IpClaim } from '../state/values/endpoint.ts';

/** An IP of one endpoint. */
export interface ClaimedIp extends IpClaim {
  readonly ip: string;
}

/** One endpoint's claim on one IP. */
export interface IpOwner extends IpClaim {
  readonly owner: string;
  /** The owning host is down, and its records are kept until their hold time expires. */
  readonly held: boolean;
  readonly mac: number;
}

/** The IPs of an endpoint record without duplicates. Without claims, they get the record's time. */
export function claimedIps({ ips, claims }: EndpointValue, hlc: bigint): ClaimedIp[] {
  const unknown = { sinceMs: hlcMs(hlc), isAssigned: false };
  const claimed = ips.map((ip, i) => ({ ip, ...(claims?.[i] ?? unknown) }));
  return claimed.filter(({ ip }, i) => ips.indexOf(ip) === i);
}

export function isLinkLocal(ip: string): boolean {
  return ip.startsWith('fe80:');
}

/** Whether claim `a` wins over claim `b`. */
export function outranks(a: IpOwner, b: IpOwner): boolean {
  if (a.held !== b.held) return b.held;
  if (a.isAssigned !== b.isAssigned) return a.isAssigned;
  if (a.sinceMs !== b.sinceMs) return a.sinceMs > b.sinceMs;
  if (a.owner !== b.owner) return a.owner < b.owner;
  return a.mac < b.mac;
}
