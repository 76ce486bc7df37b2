/**
 * Deletes the conntrack entries in a container that became stale when a UDP redirect was added or removed.
 */
import { PROTOCOL_NUMBERS } from '../base/ip-protocols.ts';
import { deleteEntries } from '../io/netfilter/conntrack.ts';
import type { ConntrackEntry, Tuple } from '../io/netfilter/conntrack.ts';

/** A rule that redirects UDP datagrams for an IPv4 address and port to a port of 127.0.0.1. */
export interface Redirect {
  readonly address: string;
  readonly port: number;
  readonly toPort: number;
}

/**
 * Deletes the entries that bypass the new rule. `netlink` is a netfilter socket in the container. Throws
 * OverlaydError.
 */
export async function redirectAdded(netlink: number, rule: Redirect): Promise<void> {
  await deleteEntries(netlink, 4, (entry) => matches(entry, rule) && !isRedirected(entry, rule));
}

/** Deletes the entries that still follow the removed rule. Throws OverlaydError. */
export async function redirectRemoved(netlink: number, rule: Redirect): Promise<void> {
  await deleteEntries(netlink, 4, (entry) => matches(entry, rule) && isRedirected(entry, rule));
}

/** A late response can create an entry too. The client's datagrams then match its reply direction. */
function matches({ protocol, original, reply }: ConntrackEntry, { address, port }: Redirect): boolean {
  const isToRule = (tuple: Tuple): boolean => tuple.destination === address && tuple.destinationPort === port;
  return protocol === PROTOCOL_NUMBERS.udp && (isToRule(original) || isToRule(reply));
}

function isRedirected({ reply }: ConntrackEntry, { toPort }: Redirect): boolean {
  return reply.source === '127.0.0.1' && reply.sourcePort === toPort;
}
