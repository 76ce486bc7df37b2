/**
 * Derives the services of a network. A service is a name that several containers share, or that a label
 * declares as a service. Services depend only on the endpoint records, so all hosts compute the same ones. An
 * unchanged service keeps its object identity from one `read` to the next, which lets callers skip it.
 */
import type { ForwardingView } from '../view/forwarding.ts';
import { servicesSince } from '../view/network-table.ts';
import type { Winner } from '../view/network-table.ts';
import { serviceAddress } from './address.ts';
import { backendsOf } from './backends.ts';
import type { Backend } from './backends.ts';

export interface Service {
  /** The name in lower case. */
  readonly name: string;
  /**
   * The name resolves to the virtual IPs in mode `vip`, and to the addresses of the backends in mode `dnsrr`.
   */
  readonly mode: 'vip' | 'dnsrr';
  /**
   * One virtual IP per address family of the backends. Empty in mode `dnsrr`, or if another service has the
   * same virtual IP.
   */
  readonly addresses: readonly string[];
  readonly backends: readonly Backend[];
}

interface Candidate {
  readonly sinceMs: number;
  readonly service: Service;
  /** The same service without virtual IPs, for the case that it loses a hash collision. */
  readonly loser: Service;
}

const FAMILIES = [4, 6] as const;
/** Matches Docker's short container IDs. They resolve as names, but no user chose them. */
export const SHORT_ID = /^[0-9a-f]{12}$/;

export class NetworkServices {
  readonly vni: number;
  readonly #view: Pick<ForwardingView, 'winners' | 'named'>;
  #endpoints: ReadonlySet<Winner> = new Set();
  readonly #candidates = new Map<string, Candidate>();
  readonly #loneAliases = new Map<string, Service>();

  constructor(vni: number, view: Pick<ForwardingView, 'winners' | 'named'>) {
    this.vni = vni;
    this.#view = view;
  }

  /** The aliases that were not services at the last `read`, each with the virtual IPs that it would have. */
  loneAliases(): Service[] {
    return [...this.#loneAliases.values()];
  }

  /**
   * Returns the services by name. `held` maps a virtual IP to the name that keeps it; other virtual IPs go to
   * the oldest service.
   */
  read(held: ReadonlyMap<string, string> = new Map()): ReadonlyMap<string, Service> {
    for (const name of this.#takeChangedNames()) this.#readName(name);
    const holders = new Map<string, Candidate>();
    for (const [name, candidate] of this.#candidates) {
      for (const ip of candidate.service.addresses) {
        if ((held.get(ip) ?? name) !== name) continue;
        const other = holders.get(ip);
        if (other === undefined || isOlder(candidate, other)) holders.set(ip, candidate);
      }
    }
    return new Map(
      Array.from(this.#candidates, ([name, candidate]) => {
        const { service, loser } = candidate;
        return [name, service.addresses.every((ip) => holders.get(ip) === candidate) ? service : loser];
      }),
    );
  }

  #readName(name: string): void {
    const sharing = this.#view.named(this.vni, name);
    if (isService(name, sharing)) this.#candidates.set(name, candidateFor(this.vni, name, sharing));
    else this.#candidates.delete(name);
    const isAlias = !SHORT_ID.test(name) && sharing.some(({ aliases }) => aliases?.includes(name));
    if (isAlias && !this.#candidates.has(name))
      this.#loneAliases.set(name, candidateFor(this.vni, name, sharing).service);
    else this.#loneAliases.delete(name);
  }

  #takeChangedNames(): Set<string> {
    const before = this.#endpoints;
    const now = new Set(this.#view.winners(this.vni));
    this.#endpoints = now;
    const names = new Set<string>();
    for (const [some, others] of [
      [before, now],
      [now, before],
    ] as const) {
      for (const endpoint of some) {
        if (others.has(endpoint)) continue;
        names.add(endpoint.name.toLowerCase());
        for (const alias of endpoint.aliases ?? []) names.add(alias);
      }
    }
    return names;
  }
}

function candidateFor(vni: number, name: string, sharing: readonly Winner[]): Candidate {
  const backends = backendsOf(sharing);
  const isRoundRobin = sharing.some(({ role }) => role?.isRoundRobin);
  const loser: Service = { name, mode: isRoundRobin ? 'dnsrr' : 'vip', addresses: [], backends };
  const families = FAMILIES.filter((family) => !isRoundRobin && hasFamily(backends, family));
  const addresses = families.map((family) => serviceAddress(vni, family, name));
  return {
    sinceMs: Math.min(...sharing.map(servicesSince)),
    service: { ...loser, addresses },
    loser,
  };
}

/**
 * Endpoints on hosts that are down do not count, because a container that has moved stays listed on its old
 * host for a while.
 */
export function isService(name: string, sharing: readonly Winner[]): boolean {
  return (
    sharing.filter(({ held }) => !held).length > 1 ||
    sharing.some(({ role, aliases }) => role?.isLabelled === true && aliases?.[0] === name)
  );
}

/** If two services hash to the same virtual IP, the older service keeps it. */
function isOlder(a: Candidate, b: Candidate): boolean {
  return a.sinceMs === b.sinceMs ? a.service.name < b.service.name : a.sinceMs < b.sinceMs;
}

/** Backends on a host that is down count too, because their connections continue when the host returns. */
function hasFamily(backends: readonly Backend[], family: 4 | 6): boolean {
  return backends.some(({ addresses }) => addresses.some((ip) => ip.includes(':') === (family === 6)));
}
