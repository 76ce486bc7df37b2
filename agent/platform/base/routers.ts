/**
 * The addresses and fixes that users see for hosts behind a port-translating router. A stand-in
 * (proto/stand-in.ts) is never shown.
 */
import type { Address } from '../../../proto/env.ts';
import { isStandIn } from '../../../proto/stand-in.ts';
import type { SwimNode } from '../../../proto/swim/interface.ts';
import { shownAddress } from '../../../proto/swim/meta.ts';

/** An announced address for users. The router of a host that is no longer a member is unknown. */
export function shownIp(swim: Pick<SwimNode, 'members'>, ip: string): string {
  if (!isStandIn(ip)) return ip;
  const member = swim.members().find(({ addr }) => addr.ip === ip);
  return member === undefined ? 'a host behind a router' : shownAddress(member);
}

/** For a host that may be behind a router, and announces its private address. */
export const ROUTER_OBSTACLE_FIX = 'run "overlayd doctor" there, which names the cause and its fix';

/**
 * The advice for a silent data port across a router. Silence proves no closed port there, because an answer
 * also needs the router's mapping and a session.
 */
export function routerPortFix(peer: string, vtep: Address, ownPort: number, self = 'this host'): string {
  const isPeerBehind = isStandIn(vtep.ip);
  const port = isPeerBehind ? ownPort : vtep.port;
  const reachable = isPeerBehind ? self : peer;
  const behind = isPeerBehind ? peer : self;

  return `To find the cause, run "tcpdump -ni any udp port ${port}" on ${reachable}. If nothing arrives from ${behind}, check that the firewall and security group of ${reachable} admit UDP ${port} from all sources, and that the router passes outgoing UDP. Otherwise, see "overlayd doctor" and the log on both hosts.`;
}

/** Only encrypted traffic crosses a router. */
export function unencryptedFix(network: string): string {
  return `Run "overlayd networks update ${network} --encrypted". Its containers keep running.`;
}

/** For a host behind a router that cannot reach any member with a public address. */
export const NO_SERVER_FIX =
  'If the server is only down, start it. If it has a new address, run "overlayd join ADDRESS" on this host. If it is lost, see "Replace the only server" in docs/guides/cluster.md. Do not move to a new cluster with "init" and "leave --forget", because containers would get duplicate addresses.';

/** For a TCP connection that opens, and then carries no more data. */
export const STALL_FIX =
  "The path may drop large packets: lower the MTU of this host's interface, or turn on MSS clamping in the router.";

export const NO_RELAY_FIX =
  'On a member that has a public address, remove the setting "relay", and restart overlayd.';
