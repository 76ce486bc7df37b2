/** This host's part of a packet's way: the packet core itself decides, on a copy of its tables. */
import { endpointAddresses } from '../../proto/names/endpoint-addresses.ts';
import { NetworkServices } from '../../proto/services/services.ts';
import type { EndpointEntry, ForwardingView } from '../../proto/view/forwarding.ts';
import { DROP_REASONS } from '../base/drop-reasons.ts';
import { OverlaydError } from '../base/errors.ts';
import { canonicalIp, cidrContains, ipFamily } from '../config/address.ts';
import type { Dataplane } from '../dataplane/dataplane.ts';
import type { TrialOutcome } from '../dataplane/trial.ts';
import { readMac } from '../io/mac.ts';
import { probeFrame } from './probe-packet.ts';
import type { Arrival, Connection, Leg, Reply } from './schemas.ts';

export interface ExplainNetwork {
  /** In the data path. */
  readonly index: number;
  readonly name: string;
  readonly vni: number;
  readonly encrypted: boolean;
  readonly subnets: readonly string[];
}

export interface LegsOptions {
  readonly self: string;
  readonly dataplane: Pick<Dataplane, 'fdb' | 'trial' | 'hostLink'>;
  readonly view: Pick<ForwardingView, 'endpoints' | 'winners' | 'named' | 'ipOwner' | 'vtep'>;
  /** Those that this host takes part in, or reads. */
  readonly networks: () => readonly ExplainNetwork[];
  /** All other members. */
  readonly hosts: () => readonly string[];
  /** Hosts with an encrypted session. */
  readonly sealed: () => readonly string[];
  readonly relayOf: (host: string) => string | undefined;
}

/** A container as the sender. */
interface Sender {
  readonly network: ExplainNetwork;
  readonly owner: string;
  readonly mac: number;
  readonly ips: readonly string[];
}

export type Answer = Exclude<Reply, { readonly error: string }>;

export class Legs {
  readonly #options: LegsOptions;

  constructor(options: LegsOptions) {
    this.#options = options;
  }

  /** The host that the container runs on. Throws OverlaydError if there is none. */
  ownerOf(from: string): string {
    return this.#senders(from)[0]!.owner;
  }

  /** From a container here. Throws OverlaydError. */
  first({ from, to, protocol, port }: Connection): Answer {
    const senders = this.#senders(from);
    const target = this.#target(to, senders);
    const sender = target.sender;
    const source = sender.ips.find((ip) => ipFamily(ip) === ipFamily(target.ip));
    if (source === undefined)
      throw new OverlaydError('OVL_EXPLAIN', `${from} has no IPv${ipFamily(target.ip)} address`, {
        exitCode: 2,
      });
    const { network, mac } = sender;
    const place = { host: this.#options.self, network: network.name };
    const isNear = network.subnets.some((subnet) => cidrContains(subnet, target.ip));
    const toMac = isNear
      ? this.#options.view.ipOwner(network.vni, target.ip)?.mac
      : this.#options.dataplane.hostLink.routerMac;
    const ends = { from: source, to: target.ip };
    if (toMac === undefined) {
      const detail = `Nobody on the network has ${target.ip}.`;
      return { ...ends, leg: { ...place, outcome: 'dropped', detail } };
    }
    const row = this.#options.dataplane
      .fdb()
      .find((each) => each.local && each.mac === mac && each.network === network.index);
    if (row === undefined) {
      const detail = 'It has no interface on this host now, or has not sent anything yet.';
      return { ...ends, leg: { ...place, outcome: 'dropped', detail } };
    }
    const frame = probeFrame({ fromMac: mac, toMac, ...ends, protocol, port });
    return {
      ...ends,
      ...this.#judge(place, this.#trial().fromPort(row.destination, frame), row.destination),
    };
  }

  /** From another host. */
  next({ from, vni, isSealed, frame }: Arrival): Answer {
    const { self, view } = this.#options;
    const vtep = view.vtep(from);
    const network = this.#options.networks().find((each) => each.vni === vni)?.name;
    const place = { host: self, ...(network !== undefined && { network }) };
    const sent = { ip: vtep?.ip ?? '0.0.0.0', vni, frame: Buffer.from(frame, 'hex') };
    return this.#judge(place, this.#trial().fromPeer(sent, vtep?.peer ?? 0, isSealed), undefined);
  }

  #trial(): ReturnType<Dataplane['trial']> {
    const { dataplane, view, sealed } = this.#options;
    return dataplane.trial(sealed().flatMap((host) => view.vtep(host)?.peer ?? []));
  }

  #judge(
    place: Pick<Leg, 'host' | 'network'>,
    { reason, sent, written }: TrialOutcome,
    from: number | undefined,
  ): Answer {
    if (reason !== undefined) {
      const isTold = written.some(({ port }) => port === from);
      const detail = DROP_REASONS[reason];
      const why = { reason, ...(detail !== undefined && { detail }) };
      return { leg: { ...place, outcome: isTold ? 'refused' : 'dropped', ...why } };
    }
    const [first] = sent;
    if (first !== undefined) {
      const { host, relay } = this.#receiver(first.ip, first.frame, first.vni);
      const isSealed = this.#options.networks().some(({ vni, encrypted }) => vni === first.vni && encrypted);
      return {
        leg: {
          ...place,
          outcome: 'sent',
          to: host,
          ...(relay !== undefined && { relay }),
          encrypted: isSealed,
        },
        next: { from: place.host, vni: first.vni, isSealed, frame: Buffer.from(first.frame).toString('hex') },
      };
    }
    const [out] = written;
    if (out === undefined) return { leg: { ...place, outcome: 'dropped', detail: 'It went nowhere.' } };
    if (out.port === from)
      return { leg: { ...place, outcome: 'refused', detail: 'The gateway answers it itself.' } };
    if (out.port === this.#options.dataplane.hostLink.port) return { leg: { ...place, outcome: 'to-host' } };
    return { leg: { ...place, outcome: 'delivered', to: this.#containerAt(out.port, out.frame) } };
  }

  /** A relay is sent to in place of the host that has the MAC. */
  #receiver(ip: string, frame: Uint8Array, vni: number): { host: string; relay?: string } {
    const { view, hosts, relayOf } = this.#options;
    const host = hosts().find((name) => view.vtep(name)?.ip === ip) ?? ip;
    const mac = macAt(frame);
    const owner = this.#endpointAt(vni, mac)?.owner;
    return owner !== undefined && owner !== host && relayOf(owner) === host
      ? { host: owner, relay: host }
      : { host };
  }

  #containerAt(port: number, frame: Uint8Array): string {
    const { dataplane, networks } = this.#options;
    const mac = macAt(frame);
    const row = dataplane.fdb().find((each) => each.local && each.destination === port && each.mac === mac);
    const vni = networks().find(({ index }) => index === row?.network)?.vni;
    const endpoint = vni === undefined ? undefined : this.#endpointAt(vni, mac);
    return endpoint?.name || endpoint?.ips[0] || 'a container';
  }

  #endpointAt(vni: number, mac: number): EndpointEntry | undefined {
    return [...this.#options.view.endpoints(vni)].find((each) => each.mac === mac);
  }

  /** Its interfaces, one a network. */
  #senders(from: string): readonly Sender[] {
    const { view, networks, self } = this.#options;
    const ip = canonicalIp(from);
    const wanted = from.toLowerCase();
    const found = networks().flatMap((network) =>
      [...view.endpoints(network.vni)]
        .filter(({ name, ips }) => (ip === undefined ? name.toLowerCase() === wanted : ips.includes(ip)))
        .map(({ owner, mac, ips }) => ({ network, owner, mac, ips })),
    );
    // A name may be used on several hosts.
    const near = found.filter(({ owner }) => owner === self);
    if (found.length > 0) return near.length > 0 ? near : found;
    throw new OverlaydError(
      'OVL_EXPLAIN',
      `there is no container ${JSON.stringify(from)} on the networks of this host`,
      {
        hint: '"overlayd fdb -o wide" lists those that there are. Or run this on the host of the container.',
        exitCode: 5,
      },
    );
  }

  /** The address that the container would send to, and by which interface. */
  #target(to: string, senders: readonly Sender[]): { ip: string; sender: Sender } {
    const first = senders[0]!;
    const ip = canonicalIp(to);
    if (ip !== undefined) {
      const near = senders.find(({ network }) => network.subnets.some((subnet) => cidrContains(subnet, ip)));
      return { ip, sender: near ?? first };
    }
    for (const sender of senders) {
      const address = this.#addressOf(to, sender.network.vni);
      if (address !== undefined) return { ip: address, sender };
    }
    for (const { vni } of this.#options.networks()) {
      const address = this.#addressOf(to, vni);
      if (address !== undefined) return { ip: address, sender: first };
    }
    throw new OverlaydError(
      'OVL_EXPLAIN',
      `there is no container or service ${JSON.stringify(to)} on the networks of this host`,
      {
        hint: 'Give its address.',
        exitCode: 5,
      },
    );
  }

  #addressOf(name: string, vni: number): string | undefined {
    const { view } = this.#options;
    const wanted = name.toLowerCase();
    const service = new NetworkServices(vni, view).read().get(wanted);
    if (service !== undefined) return service.addresses[0] ?? service.members[0]?.addresses[0];
    return endpointAddresses(view.named(vni, wanted))?.[0];
  }
}

/** Where an Ethernet frame is sent to. */
function macAt(frame: Uint8Array): number {
  return readMac(new DataView(frame.buffer, frame.byteOffset, frame.length), 0);
}
