/**
 * Models the role that each host must see for each key, from the history alone. A list of networks is text:
 * names with commas between them, "*" for all, or "-" for none.
 */
import type { GrantedNetworks } from '../../proto/state/grant.ts';
import type { Host } from './host.ts';
import { Setting } from './knowledge.ts';
import type { Knowledge } from './knowledge.ts';

interface Role {
  readonly host: Host;
  /** The value is ADMIN until the first list. */
  readonly networks: Setting;
  /** Both are facts. */
  readonly demotions: object[];
  readonly promotions: object[];
  /** The networks of the running `grant` steps, each of which may have extended any list. */
  readonly additions: string[];
}

const ADMIN = 'admin';

export const namesIn = (list: string): string[] => (list === '-' ? [] : list.split(','));

export const listOf = (networks: GrantedNetworks | undefined): string | undefined =>
  networks === 'all' ? '*' : networks && (networks.join() || '-');

export function extendedList(list: string, added: string): string {
  if (list === '*' || list === ADMIN) return list;

  const names = new Set([...namesIn(list), ...namesIn(added)]);
  return [...names].sort().join();
}

export class Roles {
  readonly #knowledge: Knowledge;
  readonly #byKey = new Map<string, Role>();
  /** The role of each host's present key, or for an ephemeral host, of its first one. */
  readonly #byName = new Map<string, Role>();

  constructor(knowledge: Knowledge) {
    this.#knowledge = knowledge;
  }

  /** `first` is the list with which the key was admitted. */
  of(host: Host, keyHex: string, first = this.#firstOf(host)): Role {
    const role = this.#byKey.getOrInsertComputed(keyHex, () => ({
      host,
      networks: new Setting(this.#knowledge, first),
      demotions: [],
      promotions: [],
      additions: [],
    }));

    if (host.isEphemeral || host.daemon?.identities.keyHex === keyHex || host.daemon === undefined)
      this.#byName.getOrInsertComputed(host.name, () => role);
    return role;
  }

  /** Call when a permanent host has got a new key. */
  forget(host: Host): void {
    this.#byName.delete(host.name);
  }

  get hasWorkers(): boolean {
    return this.#byKey.size > 0;
  }

  /** Whether any host may take this one for a worker. */
  wasWorker(name: string): boolean {
    return this.#byName.has(name);
  }

  /** A promoted host administers only once it knows that, so histories leave it out. */
  isAdmin({ name }: Host): boolean {
    return !this.wasWorker(name);
  }

  /** Whether one of the observers may still have a list for the host that lacks this network. */
  mayLack(host: Host, network: string, observers: readonly Host[]): boolean {
    const keys = [...this.#byKey].flatMap(([keyHex, role]) =>
      role.host === host && (host.isEphemeral || role === this.#byName.get(host.name)) ? keyHex : [],
    );
    const lists = keys.flatMap((key) =>
      observers.flatMap(({ name }) => this.#allowed(name, host.name, key)!),
    );
    // An ephemeral worker that returns with a new key has the list of its token.
    return [...lists, this.#firstOf(host)].some(
      (list) => ![ADMIN, '*'].includes(list) && !namesIn(list).includes(network),
    );
  }

  /** Describes a member whose role on this host is wrong. */
  faultOn({ name: observer, daemon }: Host): string | undefined {
    for (const { name, keyHex, grant } of daemon?.cluster.node.members().values() ?? []) {
      const allowed = this.#allowed(observer, name, keyHex);
      const list = listOf(grant?.networks) ?? ADMIN;
      if (allowed?.includes(list) === false)
        return `${name} on ${observer} has the role "${list}", and not "${allowed.join('" or "')}"`;
    }
    return undefined;
  }

  #allowed(observer: string, name: string, keyHex: string): string[] | undefined {
    const role = this.#byKey.get(keyHex);
    const first = this.#byName.get(name);
    // An ephemeral worker that returns with a new key has the list of its token.
    if (role === undefined) return first?.host.isEphemeral ? [this.#firstOf(first.host)] : undefined;

    const isKnown = (facts: readonly object[]) => facts.some((fact) => this.#knowledge.knows(observer, fact));
    const lists = role.networks.valuesOn(observer);
    for (const added of role.additions) lists.push(...lists.map((list) => extendedList(list, added)));

    if (isKnown(role.demotions)) return lists.filter((list) => list !== ADMIN);
    if (isKnown(role.promotions) && role.demotions.length === 0) return [ADMIN];
    return role.promotions.length > 0 ? [ADMIN, ...lists] : lists;
  }

  #firstOf({ name, isEphemeral }: Host): string {
    return (isEphemeral ? this.#byName.get(name)?.networks.changes[0]!.value : undefined) ?? ADMIN;
  }
}
