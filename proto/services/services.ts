/**
 * The services of a network: what several containers share by name, and what a label makes one. They follow from the endpoint records
 * alone, so all hosts have the same. What did not change since the last reading is the same object.
 */
import type { ForwardingView } from '../view/forwarding.ts';
import type { Winner } from '../view/network-table.ts';
import { servicesSince } from '../view/services-since.ts';
import { serviceAddress } from './address.ts';
import { backendsOf } from './backends.ts';
import type { Backend } from './backends.ts';

export interface Service {
  /** In lower case. */
  readonly name: string;
  /** `vip`: clients get its address; `dnsrr`: those of its backends. */
  readonly mode: 'vip' | 'dnsrr';
  /** One of each family that its backends have. None: another service of the network has the same. */
  readonly addresses: readonly string[];
  readonly backends: readonly Backend[];
}

interface Candidate {
  readonly sinceMs: number;
  readonly service: Service;
  /** The same without an address. */
  readonly loser: Service;
}

const FAMILIES = [4, 6] as const;
/** Docker's short container IDs are names too, but no user chose them. */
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

  /** The aliases that were no service at the last `read`, each with the virtual IPs that it would have. */
  loneAliases(): Service[] {
    return [...this.#loneAliases.values()];
  }

  /** Returns the services by name. `held` gives the name that keeps a virtual IP; any other goes to the oldest service. */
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

/** A container that moved is still known at its old place for a while, if that host is gone. */
function isService(name: string, sharing: readonly Winner[]): boolean {
  return (
    sharing.filter(({ held }) => !held).length > 1 ||
    sharing.some(({ role, aliases }) => role?.isLabelled === true && aliases?.[0] === name)
  );
}

/** Of two services with one address the older one keeps it. */
function isOlder(a: Candidate, b: Candidate): boolean {
  return a.sinceMs === b.sinceMs ? a.service.name < b.service.name : a.sinceMs < b.sinceMs;
}

/** Backends on a host that is down count too, because their connections continue when the host returns. */
function hasFamily(backends: readonly Backend[], family: 4 | 6): boolean {
  return backends.some(({ addresses }) => addresses.some((ip) => ip.includes(':') === (family === 6)));
}
