/**
 * Endpoints of this host with a TAP of their own each: opened, announced at once, taken up again after a restart.
 *
 * First the TAP, then the word to the cluster; and back the other way.
 */
import { existsSync } from 'node:fs';
import { parseMac } from '../../proto/state/values/mac.ts';
import { canonicalIp, canonicalMac } from '../config/address.ts';
import type { Reconciler } from '../forwarding/reconciler.ts';
import type { OpenedTap, PortBinding } from '../dataplane/dataplane.ts';
import { OverlaydError } from '../base/errors.ts';
import { interfaceIndex, isInterfaceName } from '../io/ifreq.ts';
import type { HostPort, HostPorts } from '../networks/host-ports.ts';
import type { EndpointSpec, KeptEndpoints, MacInfo } from '../networks/interface.ts';
import type { JoinedNetwork, JoinedNetworks } from '../networks/joined.ts';

export interface LocalEndpointOptions {
  readonly joined: JoinedNetworks;
  readonly kept: Pick<KeptEndpoints, 'setFloating'>;
  readonly ports: Pick<HostPorts, 'open' | 'close' | 'bind' | 'sweep' | 'isHeld'>;
  readonly reconciler: Pick<Reconciler, 'announce' | 'withdraw' | 'restoreIp'>;
  /** What somebody else calls a MAC of that network: said once, it has to be there whenever the endpoint is announced. */
  readonly described: (
    network: string,
    mac: string,
  ) => Pick<MacInfo, 'name' | 'aliases' | 'ports' | 'role'> | undefined;
}

interface Endpoint {
  spec: EndpointSpec;
  readonly mac: number;
  /** Of its network. */
  readonly index: number;
  /** undefined: its TAP is not to be found, or was deleted. */
  tap: HostPort | undefined;
}

/** An endpoint whose TAP is open. */
export interface OpenEndpoint {
  readonly spec: EndpointSpec;
  readonly mac: number;
  readonly port: number;
  readonly network: JoinedNetwork;
  /** For people. */
  readonly name: string;
}

/** What one container's interface may be seen to send from. */
const MACS_MAX = 16;

export class LocalEndpoints {
  readonly #options: LocalEndpointOptions;
  readonly #byId = new Map<string, Endpoint>();
  readonly #byIndex = new Map<number, Set<Endpoint>>();
  readonly #byTap = new Map<string, Endpoint>();
  /** The last that had a port. */
  readonly #byPort = new Map<number, Endpoint>();
  /** Of an earlier run, on networks that cannot be joined yet. */
  #waiting: readonly EndpointSpec[] = [];

  constructor(options: LocalEndpointOptions) {
    this.#options = options;
  }

  specs(): EndpointSpec[] {
    return [...Array.from(this.#byId.values(), ({ spec }) => spec), ...this.#waiting];
  }

  get(id: string): EndpointSpec | undefined {
    return this.#byId.get(id)?.spec;
  }

  isOpen(id: string): boolean {
    return this.#byId.get(id)?.tap !== undefined;
  }

  isOn(index: number): boolean {
    return this.#byIndex.has(index);
  }

  on(index: number): readonly { readonly spec: EndpointSpec; readonly mac: number }[] {
    return [...(this.#byIndex.get(index) ?? [])];
  }

  /** The endpoint that has a TAP of this name. */
  withTap(ifName: string): EndpointSpec | undefined {
    return this.#byTap.get(ifName)?.spec;
  }

  onPort(port: number): OpenEndpoint | undefined {
    const endpoint = this.#byPort.get(port);
    return endpoint?.tap?.port === port ? this.#shown(endpoint, port) : undefined;
  }

  /** The endpoints with an open TAP in the network of this index. */
  openOn(index: number): OpenEndpoint[] {
    return [...(this.#byIndex.get(index) ?? [])].flatMap(
      (endpoint) => (endpoint.tap && this.#shown(endpoint, endpoint.tap.port)) ?? [],
    );
  }

  /** Those that took addresses themselves. */
  withFloating(): OpenEndpoint[] {
    return [...this.#byId.values()].flatMap((endpoint) => {
      const { spec, tap } = endpoint;
      const isIt = spec.floating !== undefined && spec.floating.length > 0 && tap !== undefined;
      return (isIt && this.#shown(endpoint, tap.port)) || [];
    });
  }

  #shown({ spec, mac, index }: Endpoint, port: number): OpenEndpoint | undefined {
    const network = this.#options.joined.byIndex(index);
    if (network === undefined) return undefined;
    const name = spec.name ?? this.#options.described(network.name, spec.mac)?.name ?? spec.ifName;
    return { spec, mac, port, network, name };
  }

  /** Binds it to these addresses, besides those that it was given. Throws OverlaydError. */
  setFloating({ spec: { id }, port, network }: OpenEndpoint, floating: readonly string[]): void {
    const endpoint = this.#byId.get(id)!;
    this.#options.kept.setFloating(id, floating);
    endpoint.spec = { ...endpoint.spec, floating };
    this.#options.ports.bind(port, bindingOf(network, endpoint));
  }

  get waiting(): readonly EndpointSpec[] {
    return this.#waiting;
  }

  set waiting(waiting: readonly EndpointSpec[]) {
    this.#waiting = waiting;
  }

  /** Throws OverlaydError; nothing is left then. */
  add(network: JoinedNetwork, spec: EndpointSpec): OpenedTap {
    const other = this.#byTap.get(spec.ifName);
    if (other !== undefined) {
      throw new OverlaydError('OVL_TAP_BUSY', `TAP ${spec.ifName} belongs to endpoint ${other.spec.id}`, {
        hint: 'Choose another interface name.',
      });
    }
    const endpoint = this.#enter(network, { ...spec, network: network.id });
    try {
      return this.#open(network, endpoint);
    } catch (error) {
      this.#forget(endpoint);
      throw error;
    }
  }

  /** The caller says it again: after a restart it may know better where the TAP is. Throws OverlaydError. */
  again(network: JoinedNetwork | undefined, wanted: EndpointSpec): OpenedTap {
    const known = this.#byId.get(wanted.id)!;
    const { spec } = known;
    if (network === undefined || network.index !== known.index || core(spec) !== core(wanted)) {
      const message = `endpoint ${wanted.id} already exists with other settings`;
      throw new OverlaydError('OVL_ENDPOINT_EXISTS', message, { hint: 'Remove it first.' });
    }
    const { floating } = spec;
    known.spec = { ...wanted, network: spec.network, ...(floating !== undefined && { floating }) };
    return known.tap?.opened ?? this.#open(network, known);
  }

  /** Of an earlier run: kept also when it cannot be opened now. Throws OverlaydError then. */
  retake(network: JoinedNetwork, spec: EndpointSpec): void {
    const { ports } = this.#options;
    const { netns, ...onHost } = spec;
    const { ifName } = spec;
    const isThere = netns !== undefined && existsSync(netns);
    const endpoint = this.#enter(network, isThere ? spec : onHost);
    // Else it was never made, or went with its container.
    const isToBeFound = ports.isHeld(ifName) || isThere || interfaceIndex(ifName) !== undefined;
    if (isToBeFound) this.#open(network, endpoint);
  }

  /** Throws OverlaydError while its TAP cannot be taken away: it is not forgotten then. */
  async remove(id: string): Promise<void> {
    const endpoint = this.#byId.get(id);
    if (endpoint === undefined) return this.#removeWaiting(id);
    const { tap } = endpoint;
    endpoint.tap = undefined;
    this.#withdraw(endpoint);
    if (tap === undefined) await this.#sweep(endpoint.spec.ifName);
    else await this.#options.ports.close(tap.port);
    this.#forget(endpoint);
  }

  /** Its the VNI of a network has changed. */
  sayAgain(network: JoinedNetwork): void {
    for (const endpoint of this.#byIndex.get(network.index) ?? []) {
      if (endpoint.tap !== undefined) this.#say(network, endpoint);
    }
  }

  /** Its name, when the port was one of these: it is no more announced. */
  gone(port: number): string | undefined {
    const endpoint = [...this.#byId.values()].find(({ tap }) => tap?.port === port);
    if (endpoint === undefined) return undefined;
    endpoint.tap = undefined;
    this.#withdraw(endpoint);
    return endpoint.spec.ifName;
  }

  async #removeWaiting(id: string): Promise<void> {
    const spec = this.#waiting.find((each) => each.id === id);
    if (spec === undefined) return;
    await this.#sweep(spec.ifName);
    this.#waiting = this.#waiting.filter((each) => each !== spec);
  }

  async #sweep(tap: string): Promise<void> {
    if (await this.#options.ports.sweep(tap)) return;
    throw new OverlaydError('OVL_TAP_BUSY', `TAP ${tap} cannot be removed: it is in use`, {
      hint: 'Stop the process that uses it, or wait until it ends.',
    });
  }

  #enter(network: JoinedNetwork, spec: EndpointSpec): Endpoint {
    const { index } = network;
    const endpoint: Endpoint = { spec, mac: parseMac(spec.mac), index, tap: undefined };
    this.#byId.set(spec.id, endpoint);
    this.#byTap.set(spec.ifName, endpoint);
    const on = this.#byIndex.get(index);
    if (on === undefined) this.#byIndex.set(index, new Set([endpoint]));
    else on.add(endpoint);
    return endpoint;
  }

  #forget(endpoint: Endpoint): void {
    const { spec, index } = endpoint;
    this.#byId.delete(spec.id);
    this.#byTap.delete(spec.ifName);
    const on = this.#byIndex.get(index);
    if (on?.delete(endpoint) === true && on.size === 0) this.#byIndex.delete(index);
  }

  #open(network: JoinedNetwork, endpoint: Endpoint): OpenedTap {
    const { ifName: name, netns } = endpoint.spec;
    const binding = bindingOf(network, endpoint);
    const rest = { name, macQuota: MACS_MAX, reflect: false, binding };
    endpoint.tap = this.#options.ports.open(network, { ...rest, ...(netns !== undefined && { netns }) });
    this.#byPort.set(endpoint.tap.port, endpoint);
    this.#say(network, endpoint);
    return endpoint.tap.opened;
  }

  #say({ vni, name: network }: JoinedNetwork, { mac, spec }: Endpoint): void {
    const { name = '', ...described } = this.#options.described(network, spec.mac) ?? {};
    this.#options.reconciler.announce(vni, mac, { ...described, ips: spec.ips, name: spec.name ?? name });
    for (const ip of spec.floating ?? []) this.#options.reconciler.restoreIp(vni, mac, ip);
  }

  #withdraw({ index, mac }: Endpoint): void {
    const network = this.#options.joined.byIndex(index);
    if (network !== undefined) this.#options.reconciler.withdraw(network.vni, mac);
  }
}

function bindingOf({ guard }: JoinedNetwork, { mac, spec }: Pick<Endpoint, 'mac' | 'spec'>): PortBinding {
  const ips = [...spec.ips, ...(spec.floating ?? [])];
  return { mac, ips, ...(guard === 'off' && { isOpen: true }) };
}

/** Canonical. Throws OverlaydError. */
export function checkedEndpoint(spec: EndpointSpec): EndpointSpec {
  const mac = canonicalMac(spec.mac);
  const ips = spec.ips.map(canonicalIp).filter((ip) => ip !== undefined);
  const isGood = ips.length === spec.ips.length && isInterfaceName(spec.ifName) && spec.id !== '';
  if (mac !== undefined && isGood) return { ...spec, mac, ips };
  const message = `endpoint ${JSON.stringify(spec.id)} has an invalid MAC, address or interface name`;
  throw new OverlaydError('OVL_ENDPOINT_INVALID', message, {
    hint: `The request had ${spec.mac}, ${spec.ips.join(' ') || 'no address'} and ${spec.ifName}.`,
    exitCode: 2,
  });
}

/** What makes an endpoint the same. */
function core({ ifName, mac, ips }: EndpointSpec): string {
  return JSON.stringify([ifName, mac, ips]);
}
