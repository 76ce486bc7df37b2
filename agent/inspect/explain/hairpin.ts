/**
 * Finds out where another program's DNAT rules, such as kube-proxy's, send a container's packet. Those rules
 * may choose a backend at random, so the answer comes from a connection that the kernel has already
 * translated.
 */
import { PROTOCOL_NUMBERS } from '../../platform/base/ip-protocols.ts';
import { formatHostPort, ipFamily } from '../../platform/config/address.ts';
import { findHostEntry } from '../../platform/io/netfilter/conntrack.ts';
import type { Connection, HopResult } from './schemas.ts';

export const NOT_TRANSLATED_YET =
  'If a DNAT rule sends the packet back, as for a ClusterIP, try the connection first. This command then follows it to a backend.';

/**
 * The connection as the kernel returns it to the host link. Undefined if the kernel has none that it has
 * translated.
 */
export async function translationOf(connection: Connection): Promise<Connection | undefined> {
  const { from, to, protocol, port } = connection;
  if (protocol === 'icmp') return undefined;
  const entry = await findHostEntry(
    ipFamily(to),
    ({ protocol: number, original, reply }) =>
      number === PROTOCOL_NUMBERS[protocol] &&
      original.source === from &&
      original.destination === to &&
      original.destinationPort === port &&
      reply.source !== to,
    // The doctor reports a kernel without the netlink interface of connection tracking.
  ).catch(() => undefined);
  if (entry === undefined) return undefined;
  return { protocol, from: entry.reply.destination, to: entry.reply.source, port: entry.reply.sourcePort };
}

/** Puts the translation before the other details of a hop. */
export function withTranslation(result: HopResult, before: Connection, after: Connection): HopResult {
  const [address, backend] = [before, after].map(({ to, port }) => formatHostPort(to, port));
  const source =
    after.from === before.from
      ? 'keeps the source address (hairpin flow)'
      : `changes the source to ${after.from}`;
  return withRemark(result, `${result.leg.host} translates ${address} to ${backend}, and ${source}.`);
}

export function withRemark(result: HopResult, remark: string): HopResult {
  const { leg } = result;
  return { ...result, leg: { ...leg, detail: [remark, leg.detail ?? []].flat().join(' ') } };
}
