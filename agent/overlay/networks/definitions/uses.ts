/** Finds and describes how the hosts use a network. */
import type { HostUse, ResolvedNetwork } from '../../../../proto/networks/resolve.ts';
import { macText } from '../../../../proto/state/values/mac.ts';
import type { NetworkUse } from '../schemas.ts';
import type { DefinitionsContext } from './context.ts';

/** The exact number of a host's endpoints on a network, and the names of the first few. */
export interface EndpointCount {
  readonly endpoints: number;
  readonly names: readonly string[];
}

/** The counts by host. */
export type EndpointCounts = ReadonlyMap<string, EndpointCount>;

interface NamedEndpoint {
  readonly mac: number;
  readonly ips: readonly string[];
  readonly name?: string | undefined;
}

export class NetworkUses {
  readonly #context: DefinitionsContext;

  constructor(context: DefinitionsContext) {
    this.#context = context;
  }

  /** The interest records of all hosts that are present. */
  get all(): readonly HostUse[] {
    return this.#context.keeper.uses;
  }

  /** Whether a host has containers or a TAP on the network, or has it in its configuration. */
  isInUse(id: string): boolean {
    const network = this.#context.definitions.resolve(id);
    return network !== undefined && network.definers.length + this.usersOf(network).length > 0;
  }

  /** The hosts that have containers on the network, or a TAP that an operator attached. */
  usersOf(network: ResolvedNetwork): NetworkUse[] {
    return this.of(network).filter(({ endpoints = 0, attached }) => endpoints > 0 || attached);
  }

  /** The hosts that are attached to the network, including absent ones, sorted by name. */
  of({ id, aliases, value, definers }: ResolvedNetwork): NetworkUse[] {
    const { role, keeper, storedUses } = this.#context;
    const ids = new Set([id, ...aliases]);
    const isUseOfNetwork = (use: HostUse): boolean => {
      if (use.isReading === true || !role.mayUse(value.name, use.owner)) return false;
      if (use.id !== undefined) return ids.has(use.id);
      return use.vni === value.vni && definers.includes(use.owner);
    };

    const here = keeper.uses.filter(isUseOfNetwork).map((use) => useOf(use, false));
    const away = (storedUses?.absent ?? []).filter(isUseOfNetwork).map((use) => useOf(use, true));
    return [...here, ...away].sort((a, b) => (a.host < b.host ? -1 : 1));
  }

  /**
   * The hosts that use this network's VNI for another network, or track the network without being attached.
   */
  otherUsersOfVni({ id, aliases, value }: ResolvedNetwork): Set<string> {
    const ids = new Set([id, ...aliases]);
    const others = this.#context.keeper.uses.filter((use) => {
      if (use.vni !== value.vni || use.id === undefined) return false;
      return use.isReading === true || !ids.has(use.id);
    });
    return new Set(others.map(({ owner }) => owner));
  }
}

export function endpointText({ mac, ips, name }: NamedEndpoint): string {
  return [name || macText(mac), ips[0] ?? ''].join(' ').trim();
}

function useOf(use: HostUse, away: boolean): NetworkUse {
  const { owner, id, endpoints, names, isAttached, isRounded } = use;
  const count = id === undefined ? {} : { endpoints, ...(isRounded === true && { atLeast: true }) };
  return { host: owner, ...count, names: [...names], attached: isAttached, away };
}

/** Replaces the rounded numbers for which `counts` has the exact one. */
export function withCounts(uses: readonly NetworkUse[], counts: EndpointCounts | undefined): NetworkUse[] {
  return uses.map((use) => {
    const { atLeast, ...rest } = use;
    const count = atLeast === true ? counts?.get(use.host) : undefined;
    return count === undefined ? use : { ...rest, endpoints: count.endpoints, names: [...count.names] };
  });
}

/** Describes a host's use, for example "host-b: 3 endpoints (web 10.43.0.2, 02:42:0a:2b:00:03, …)". */
export function describeUse({ host, endpoints = 0, atLeast, names, attached, away }: NetworkUse): string {
  const more = endpoints > names.length ? ', …' : '';
  const shown = names.length === 0 ? '' : ` (${names.join(', ')}${more})`;
  const number = `${endpoints} ${endpoints === 1 ? 'endpoint' : 'endpoints'}`;
  const count = atLeast === true ? `at least ${number} (exact number and names unknown)` : number + shown;
  const parts = [
    ...(endpoints > 0 ? [count] : []),
    ...(attached ? ['attached'] : []),
    ...(away ? ['currently unreachable'] : []),
  ];
  return `${host}: ${parts.join(', ') || 'joined'}`;
}
