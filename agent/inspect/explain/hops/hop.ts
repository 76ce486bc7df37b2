/**
 * What all traces of a hop share. A hop is what this host would do with a packet. The real packet core makes
 * the decision, on a copy of its tables. Each from-*.ts builds the test packet for one origin, and translates
 * the core's verdict into a cause.
 */
import type { SwimNode } from '../../../../proto/swim/interface.ts';
import type { ForwardingView } from '../../../../proto/view/forwarding.ts';
import type { Dataplane, DryRun } from '../../../datapath/dataplane/dataplane.ts';
import type { InterfaceWatch } from '../../../datapath/repair/interface-watch.ts';
import { readMac } from '../../../platform/io/mac.ts';
import type { PeerLinks } from '../../../cluster/peers/links.ts';
import type { PortsFeature } from '../../../overlay/ports/feature.ts';
import type { AttachOptions } from '../attach-fix.ts';
import * as causes from '../causes.ts';
import { labelOf } from '../directory.ts';
import type { DirectoryOptions, Endpoint } from '../directory.ts';
import type { EgressOptions } from '../egress.ts';
import type { Paths } from '../paths.ts';
import type { PolicyOptions } from '../policy.ts';
import type { HopResult, Cause, Leg } from '../schemas.ts';
import type { PortOptions } from '../wrong-port.ts';

export interface HopOptions
  extends DirectoryOptions, PolicyOptions, EgressOptions, AttachOptions, Pick<PortOptions, 'namespaces'> {
  readonly hasHostLink: boolean;
  readonly hasHairpin: boolean;
  readonly interfaces: Pick<InterfaceWatch, 'troubles'>;
  readonly dataplane: Pick<Dataplane, 'fdb' | 'taps' | 'dryRun' | 'hostLink'>;
  readonly view: Pick<ForwardingView, 'endpoints' | 'ipOwner' | 'endpointWith' | 'vtep'>;
  readonly swim: Pick<SwimNode, 'self' | 'members'>;
  readonly ports: Pick<
    PortsFeature,
    | 'pathOf'
    | 'meshNetworkOf'
    | 'meshMappingsOf'
    | 'prefersSameHost'
    | 'shownBackendOf'
    | 'whyMeshPortIsClosed'
  >;
  readonly links: Pick<PeerLinks, 'sessions' | 'relays'>;
}

export interface HopContext extends HopOptions {
  readonly paths: Paths;
}

export type HopLocation = Pick<Leg, 'host' | 'network'>;

/**
 * Creates a copy of the packet core that has a session with every host, so that it always shows where a
 * packet would go. The real sessions are checked separately.
 */
export function dryRun(context: HopContext): DryRun {
  const { dataplane, view, swim, networks } = context;
  const hosts = new Set(swim.members().map(({ name }) => name));
  for (const { vni, encrypted } of networks())
    if (encrypted) for (const { owner } of view.endpoints(vni)) hosts.add(owner);

  const peers = new Set([...hosts].flatMap((host) => view.vtep(host)?.peer ?? []));
  return dataplane.dryRun([...peers]);
}

export function isHostGateway(context: HopContext, ip: string): boolean {
  return context.networks().some(({ hostGateways }) => hostGateways.includes(ip));
}

export function dropped(location: HopLocation, cause: Cause, reason?: string): HopResult {
  return { leg: { ...location, outcome: 'dropped', ...(reason !== undefined && { reason }), ...cause } };
}

export function lost(endpoint: Endpoint): Cause {
  return causes.interfaceLost(labelOf(endpoint), endpoint.network.name, endpoint.name);
}

/** Reads the destination MAC of an Ethernet frame. */
export function macAt(frame: Uint8Array): number {
  return frame.length < 6 ? 0 : readMac(new DataView(frame.buffer, frame.byteOffset, frame.length), 0);
}
