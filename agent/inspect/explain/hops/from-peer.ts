/** Traces the hop of a packet that another host has sent, to a container here or to outbound access. */
import type { DryRunOutcome } from '../../../datapath/dataplane/dataplane.ts';
import * as causes from '../causes.ts';
import * as crossings from '../crossings.ts';
import { Directory } from '../directory.ts';
import { egressPending, whyClosed, whyNotForwarded } from '../egress.ts';
import { withFirewall } from '../firewall.ts';
import { masqueradedAs, ownIps } from '../hosts.ts';
import type { ExplainNetwork } from '../networks.ts';
import { withPolicy } from '../policy.ts';
import { readProbe } from '../probe-packet.ts';
import type { HopResult, Arrival, Cause, Connection, Leg } from '../schemas.ts';
import { withPublishedPort } from '../wrong-port.ts';
import { delivered, hasSession, noSession } from './delivery.ts';
import { dropped, dryRun, lost, macAt } from './hop.ts';
import type { HopContext, HopLocation } from './hop.ts';
import { through } from './interface-troubles.ts';

/** The drop reasons of a host that is no router for the frame's network. */
const UNROUTED = new Set(['unknown-vni', 'no-destination', 'not-routed']);

/** Traces a packet that arrives from another host. */
export async function fromPeer(
  context: HopContext,
  { from, vni, isSealed, frame: hex }: Arrival,
): Promise<HopResult> {
  const { self, view, dataplane, state } = context;
  const directory = new Directory(context);
  const vtep = view.vtep(from);
  const network = directory.networks.find((each) => each.vni === vni && each.index !== undefined);
  const location = { host: self, ...(network !== undefined && { network: network.name }) };

  const frame = Buffer.from(hex, 'hex');
  const receiver = directory.withMac(vni, macAt(frame));
  if (receiver?.isLost === true) return dropped(location, lost(receiver));
  if (isSealed && !state.rights.mayUseVni(from, vni)) {
    const cause = network && causes.notGranted(state.rights, from, network.name);
    return dropped(location, cause ?? causes.ofDropReason('not-granted'), 'not-granted');
  }
  if (isSealed && !hasSession(context, from))
    return dropped(location, noSession(context, from), 'no-session');

  const sent = { ip: vtep?.ip ?? '0.0.0.0', vni, frame };
  const outcome = dryRun(context).fromPeer(sent, vtep?.peer ?? 0, isSealed);
  const { reason } = outcome;
  if (macAt(frame) === dataplane.hostLink.routerMac && (reason === undefined || UNROUTED.has(reason)))
    return asEgressHost(context, location, network, frame, outcome);

  const judged = (result: HopResult): Promise<HopResult> =>
    withPublishedPort(context, directory, withPolicy(context, result, outcome.verdicts), connectionIn(frame));
  const outdated = {
    cause: 'unknown-address',
    detail: `The container is not on this host. The records of ${from} are outdated.`,
  };
  if (reason !== undefined) {
    const cause = reason === 'no-destination' ? outdated : causes.droppedOnArrival(reason, from);
    return judged(dropped(location, cause, reason));
  }

  return receiver?.host === self
    ? judged(through(context, directory, receiver, await delivered(context, location, receiver, frame)))
    : dropped(location, outdated);
}

function asEgressHost(
  context: HopContext,
  location: HopLocation,
  network: ExplainNetwork | undefined,
  frame: Uint8Array,
  { reason, written }: DryRunOutcome,
): HopResult {
  const { self, swim, dataplane, hasHostLink } = context;
  const packet = connectionIn(frame);
  const { from, to } = packet;
  const stop = (cause: Cause): HopResult => dropped(location, cause, reason);
  if (network === undefined) return stop(egressPending(`${self} does not serve the network yet.`));
  if (!hasHostLink)
    return stop({ ...causes.noGateway(network, to, undefined, false), cause: 'no-outbound-access' });

  const passed = written.find(({ port }) => port === dataplane.hostLink.port)?.frame;
  if (passed === undefined) return stop(causes.noOutboundAccess(network, to));
  // With any other source MAC, the firewall accepts only replies.
  if (macAt(passed.subarray(6)) !== dataplane.hostLink.routerMac)
    return stop(whyClosed(context, network, to));

  const isLocal = ownIps(swim).includes(to);
  const source = isLocal ? from : masqueradedAs(swim, to);
  const cause = isLocal ? undefined : whyNotForwarded(self, network, to);
  const detail = `${self} is the egress host, and the packet has the source ${source} there.`;
  const leg: Leg = { ...location, outcome: 'to-host', detail, ...cause };
  const result = { to, leg, stack: { isLocal, source } };
  return isLocal ? result : withFirewall(result, () => crossings.outbound(packet, source));
}

function connectionIn(frame: Uint8Array): Connection {
  const { from, to, transport } = readProbe(frame);
  return { from, to, protocol: 'icmp', port: 0, ...transport };
}
