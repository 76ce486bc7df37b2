/**
 * Derives the services of a network. A service is a name that several containers share, or that a label
 * declares as a service. Services depend only on the endpoint records, so all hosts compute the same ones. An
 * unchanged service keeps its object identity from one `read` to the next, which lets callers skip it.
 */
import type { ForwardingView } from '../view/forwarding.ts';
import { servicesSince } from '../view/network-table.ts';
import type { Winner } from '../view/network-table.ts';
import { backendsOf } from './backends.ts';
import type { Backend } from './backends.ts';

/** A service without its virtual IPs, which stable-addresses.ts adds. */
export interface SharedName {
  /** The name in lower case. */
  readonly name: string;
  /**
   * The name resolves to the virtual IPs in mode `vip`, and to the addresses of the backends in mode `dnsrr`.
   */
  readonly mode: 'vip' | 'dnsrr';
  readonly backends: readonly Backend[];
  /** Since when the name has had containers. */
  readonly sinceMs: number;
}

export interface Service extends Omit<SharedName, 'sinceMs'> {
  /**
   * One virtual IP per address family of the backends. Empty in mode `dnsrr`, or if a subnet has no address
   * for the service.
   */
  readonly addresses: readonly string[];
}

/** Matches Docker's short container IDs. They resolve as names, but no user chose them. */
export const SHORT_ID = /^[0-9a-f]{12}$/;

export class NetworkServices {
  readonly vni: number;
  readonly #view: Pick<ForwardingView, 'winners' | 'named'>;
  #endpoints: ReadonlySet<Winner> = new Set();
  readonly #services = new Map<string, SharedName>();

  constructor(vni: number, view: Pick<ForwardingView, 'winners' | 'named'>) {
    this.vni = vni;
    this.#view = view;
  }

  /** Returns the services by name. The next `read` changes the map. */
  read(): ReadonlyMap<string, SharedName> {
    for (const name of this.#takeChangedNames()) {
      const sharing = this.#view.named(this.vni, name);
      if (isService(name, sharing)) this.#services.set(name, sharedName(name, sharing));
      else this.#services.delete(name);
    }
    return this.#services;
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

function sharedName(name: string, sharing: readonly Winner[]): SharedName {
  return {
    name,
    mode: sharing.some(({ role }) => role?.isRoundRobin) ? 'dnsrr' : 'vip',
    backends: backendsOf(sharing),
    sinceMs: Math.min(...sharing.map(servicesSince)),
  };
}

/**
 * Endpoints on hosts that are down do not count, because a container that has moved stays listed on its old
 * host for a while.
 */
export function isService(name: string, sharing: readonly Winner[]): boolean {
  return sharing.filter(({ held }) => !held).length > 1 || sharing.some((each) => declares(each, name));
}

/** Whether a label of the endpoint makes the name a service. */
function declares({ role, aliases = [] }: Winner, name: string): boolean {
  if (role?.isLabelled === true && aliases[0] === name) return true;
  if (role?.wantsVip !== true) return false;

  const shortIdAt = aliases.findIndex((alias) => SHORT_ID.test(alias));
  return (shortIdAt < 0 ? aliases : aliases.slice(0, shortIdAt)).includes(name);
}
