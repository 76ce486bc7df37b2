/**
 * Continues a trace on the host that has the destination address, because a container may publish the port
 * there.
 */
import type { SwimNode } from '../../../proto/swim/interface.ts';
import type { ServicePorts } from '../../overlay/services/schemas.ts';
import type { ListingsFeature } from '../listings/feature.ts';
import { hostSilent, oldHost } from './causes.ts';
import type { DirectoryOptions } from './directory.ts';
import { NOT_TRANSLATED_YET, withRemark } from './hairpin.ts';
import { hasIp, knownHosts, ownIps, searchHosts } from './hosts.ts';
import { hasAddress } from './networks.ts';
import type { Paths, PathsOptions } from './paths.ts';
import type { ExplainRpc } from './rpc.ts';
import type { Cause, Connection, HopResult } from './schemas.ts';

export type HostPortsOptions = Pick<PathsOptions, 'self' | 'downHosts'> &
  Pick<DirectoryOptions, 'networks'> & {
    readonly swim: Pick<SwimNode, 'self' | 'members'>;
    readonly listings: Pick<ListingsFeature, 'services'>;
  };
/** Asks a host what it does with a connection to its own address. */
type Trace = (host: string, connection: Connection) => Promise<HopResult>;

export class HostPorts {
  readonly #options: HostPortsOptions;
  readonly #rpc: ExplainRpc;
  readonly #paths: Paths;
  readonly #trace: Trace;

  constructor(options: HostPortsOptions, rpc: ExplainRpc, paths: Paths, trace: Trace) {
    this.#options = options;
    this.#rpc = rpc;
    this.#paths = paths;
    this.#trace = trace;
  }

  /** Returns the hop and, if it leaves the overlay for a published port, the hop through that port. */
  async follow(first: HopResult, { protocol, port }: Connection): Promise<HopResult[]> {
    const { leg, stack, from = '', to = '' } = first;
    if (leg.outcome !== 'to-host' || leg.cause !== undefined) return [first];
    if (protocol === 'icmp' && stack === undefined) return [first];
    if (stack !== undefined && stack.source === undefined) return [first];
    // The only address of a network that leads to the host is its gateway address.
    const isLocal = stack?.isLocal ?? this.#options.networks().some((network) => hasAddress(network, to));
    const connection = { from: stack?.source ?? from, to, protocol, port };
    // Only a host of release 0.3.0 or earlier omits `stack`.
    const unknown = stack === undefined ? { ...first, leg: { ...leg, ...oldHost(leg.host) } } : undefined;
    // A ping reaches no published port, so only the firewall of this host remains to be checked.
    if (protocol === 'icmp' && !isLocal) return [first];
    const hop = isLocal
      ? (unknown ?? (await this.#trace(leg.host, connection)))
      : await this.fromOutside(connection);
    if (hop === undefined) return [first];
    if (hop.leg.outcome === 'to-host' && (hop.leg.cause ?? hop.leg.fix) === undefined)
      return [isLocal ? { ...first, leg: { ...leg, firewall: hop.leg.firewall } } : first];
    if (unknown !== undefined) return [unknown];
    const { detail, ...bare } = leg;
    return [detail === NOT_TRANSLATED_YET ? { ...first, leg: bare } : first, hop];
  }

  /** Returns the hop on the host that has the address. Undefined if no host has it. */
  async fromOutside(connection: Connection): Promise<HopResult | undefined> {
    const { self, swim, downHosts } = this.#options;
    const { to } = connection;
    if (ownIps(swim).includes(to)) return this.#trace(self, connection);
    const known = knownHosts(swim, downHosts).find(({ ips }) => ips.includes(to))?.name;
    if (known !== undefined) {
      const down = this.#paths.down(known);
      if (down !== undefined) return { leg: { host: known, outcome: 'dropped', ...down } };
      if ((await hasIp(this.#rpc, known, to)) !== 'old') return this.#trace(known, connection);
      return { leg: { host: known, outcome: 'to-host', ...oldHost(known) } };
    }
    const unsure = new Map<string, Cause>();
    const found = await searchHosts(swim, async (host) => {
      const answer = await hasIp(this.#rpc, host, to);
      if (typeof answer === 'string') unsure.set(host, answer === 'old' ? oldHost(host) : hostSilent(host));
      return answer === true ? host : undefined;
    });
    if (found !== undefined) return this.#trace(found, connection);
    // A host that cannot tell whether it has the address matters only if it may publish the port.
    const host = await this.#publisherAmong([...unsure.keys()], connection);
    if (host === undefined) return undefined;
    const leg = { host, outcome: 'to-host', ...unsure.get(host) } as const;
    return withRemark({ leg }, `${to} may be an address of ${host}.`);
  }

  async #publisherAmong(
    hosts: readonly string[],
    { protocol, port }: Connection,
  ): Promise<string | undefined> {
    if (hosts.length === 0) return undefined;
    const covers = (each: ServicePorts): boolean =>
      each.protocol === protocol && each.hostPort <= port && port < each.hostPort + each.count;
    const { rows, missing } = await this.#options.listings.services();
    if (missing.some(({ reason }) => reason !== 'host-down')) return hosts[0];
    const backends = rows.flatMap(({ members }) => members);
    const all = [...rows, ...backends].flatMap(({ ports = [] }) => ports);
    if (all.some((each) => each.everywhere === true && covers(each))) return hosts[0];
    return backends.find(({ host, ports }) => hosts.includes(host) && ports.some(covers))?.host;
  }
}
