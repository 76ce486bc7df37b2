/** Describes the end of a hop whose frame the core has forwarded to a local container or another host. */
import type { DryRunOutcome, SentFrame } from '../../../datapath/dataplane/dataplane.ts';
import * as causes from '../causes.ts';
import { labelOf } from '../directory.ts';
import type { Directory, Endpoint } from '../directory.ts';
import type { ExplainNetwork } from '../networks.ts';
import { readProbe } from '../probe-packet.ts';
import type { HopResult, Cause, Leg } from '../schemas.ts';
import { portRemark } from '../wrong-port.ts';
import { dropped, lost, macAt } from './hop.ts';
import type { HopContext, HopLocation } from './hop.ts';
import { through } from './interface-troubles.ts';

/**
 * Describes a frame that the core forwarded. A frame for a silent container is flooded, so the recipient is
 * determined from the destination MAC rather than from the output ports.
 */
export async function forwarded(
  context: HopContext,
  location: HopLocation,
  directory: Directory,
  networks: readonly ExplainNetwork[],
  ip: string,
  { sent, written }: DryRunOutcome,
): Promise<HopResult> {
  for (const { frame } of written) {
    const receiver = networks.map(({ vni }) => directory.withMac(vni, macAt(frame))).find(Boolean);
    if (receiver?.host !== location.host) continue;
    return receiver.isLost
      ? dropped(location, lost(receiver))
      : through(context, directory, receiver, await delivered(context, location, receiver, frame));
  }

  const [first] = sent;
  if (first === undefined) return dropped(location, causes.unknownAddress(ip, networks.at(-1)!));
  return sentToHost(context, location, directory, first);
}

export async function sentToHost(
  context: HopContext,
  location: HopLocation,
  directory: Directory,
  { ip, vni, frame }: SentFrame,
  to = directory.withMac(vni, macAt(frame))?.host ?? ip,
): Promise<HopResult> {
  const relay = context.links.relays.relayOf(to);
  const encrypted = directory.networks.some(
    (network) => network.vni === vni && network.index !== undefined && network.encrypted,
  );
  const cause = context.paths.down(to) ?? (await context.paths.blocked(to));
  if (encrypted && !hasSession(context, to))
    return dropped(location, cause ?? noSession(context, to), 'no-session');

  const leg: Leg = {
    ...location,
    outcome: 'sent',
    to,
    ...(relay !== undefined && { relay }),
    encrypted,
    ...cause,
  };
  const next = { from: location.host, vni, isSealed: encrypted, frame: Buffer.from(frame).toString('hex') };
  return cause === undefined ? { leg, next } : { leg };
}

export async function delivered(
  context: HopContext,
  location: HopLocation,
  receiver: Endpoint,
  frame: Uint8Array,
): Promise<HopResult> {
  const leg: Leg = { ...location, outcome: 'delivered', to: labelOf(receiver) };
  const { to: ip, transport } = readProbe(frame);
  if (!receiver.ips.includes(ip))
    return {
      leg: {
        ...leg,
        detail: 'That container is the gateway of the network, and decides what happens next.',
      },
    };

  if (transport === undefined) return { leg };
  return { leg: { ...leg, ...(await portRemark(context, receiver, { ip, ...transport })) } };
}

export function hasSession(context: HopContext, host: string): boolean {
  return context.links.sessions().some(({ peer, ageMs }) => peer === host && ageMs !== undefined);
}

export function noSession(context: HopContext, host: string): Cause {
  const error = context.links.sessions().find(({ peer }) => peer === host)?.lastError;
  return causes.noSession(host, error, context.paths.isAcrossRouter(host));
}
