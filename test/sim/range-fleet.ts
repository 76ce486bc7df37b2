/**
 * A closed cluster around one pool. Each host has its own view of the members, which it merges with the views
 * of the hosts that it reaches. As in the state layer, a host takes records only from its members, and none
 * of an earlier run.
 */
import type { Role } from '../../proto/ipam/allocation.ts';
import { Members } from '../../proto/ipam/members.ts';
import { Fleet } from './fleet.ts';
import { RangeHost } from './range-cluster.ts';
import type { Held } from './range-cluster.ts';

/** What a host has on disk besides its range file. */
class Ledger {
  /** Names by key. */
  readonly admitted = new Map<string, string>();
  readonly revoked = new Set<string>();
  readonly epochs = new Map<string, number>();
  keys = new Map<string, string>();
  issuerKey = '';
  role: Role = 'permanent';
}

export class RangeFleet extends Fleet {
  readonly #ledgers = new Map<RangeHost, Ledger>();

  /** Takes effect at the next start. */
  setRole(host: RangeHost, role: Role): void {
    this.#ledger(host).role = role;
  }

  #ledger(host: RangeHost): Ledger {
    return this.#ledgers.get(host)!;
  }

  /** Starts a new host. One without an issuer founds the cluster and creates the pool. */
  admit(name: string, role: Role, issuer?: RangeHost): RangeHost {
    const host = new RangeHost(name, 1);
    host.key = this.rng.u32().toString(16).padStart(8, '0');
    this.note(`admit ${name} ${role} by ${issuer?.name}`);
    this.hosts.push(host);
    this.#ledgers.set(host, Object.assign(new Ledger(), { role, issuerKey: issuer?.key ?? '' }));
    this.#ledger(issuer ?? host).admitted.set(host.key, name);
    this.#update(issuer ?? host);
    if (issuer !== undefined) this.#copyView(issuer, host);
    this.start(host);
    if (issuer === undefined) host.pool!.create(this.clock(host));
    this.pump(host);
    return host;
  }

  /** The host keeps running until `discard`. */
  remove(host: RangeHost, by: RangeHost): void {
    this.note(`remove ${host.name} by ${by.name}`);
    this.removed.add(host.key);
    const { admitted, revoked } = this.#ledger(by);
    revoked.add(host.key);
    // The remover admits again the hosts that a removed one has admitted. Those that it does not know drop
    // out.
    for (const [{ key }, { issuerKey }] of this.#ledgers)
      if (!admitted.has(key) && this.removed.has(issuerKey))
        for (const keys of [this.removed, revoked]) keys.add(key);
    this.#update(by);
  }

  /** Reverts a removal on all hosts at once. */
  restore(host: RangeHost): void {
    this.removed.delete(host.key);
    for (const [each, { revoked }] of this.#ledgers) if (revoked.delete(host.key)) this.#update(each);
  }

  override discard(host: RangeHost): void {
    super.discard(host);
    this.#ledgers.delete(host);
    // A checkpoint drops the removals that all hosts know.
    const ledgers = [...this.#ledgers.values()];
    for (const key of this.removed) {
      if (!ledgers.every(({ revoked }) => revoked.has(key)) || this.hosts.some((each) => each.key === key))
        continue;
      this.removed.delete(key);
      for (const { admitted, revoked, epochs } of ledgers)
        for (const each of [admitted, revoked, epochs]) each.delete(key);
    }
  }

  /** A SYNC, which needs the receiver's consent. */
  syncMembers(from: RangeHost, to: RangeHost): void {
    if (from.pool === undefined || to.pool === undefined || !this.reach(from.name, to.name)) return;
    if (!this.#ledger(to).revoked.has(from.key) && !this.#ledger(from).revoked.has(to.key))
      this.#copyView(from, to);
  }

  agree(): void {
    for (const [host, { admitted, revoked }] of this.#ledgers) {
      for (const { key, name } of this.hosts) admitted.set(key, name);
      for (const key of this.removed) revoked.add(key);
      this.#update(host);
    }
  }

  #copyView(from: RangeHost, to: RangeHost): void {
    const [theirs, ours] = [this.#ledger(from), this.#ledger(to)];
    const before = ours.admitted.size + ours.revoked.size;
    for (const [key, name] of theirs.admitted) ours.admitted.set(key, name);
    for (const key of theirs.revoked) ours.revoked.add(key);
    if (ours.admitted.size + ours.revoked.size > before) this.#update(to);
  }

  #update(host: RangeHost): void {
    const ledger = this.#ledger(host);
    ledger.keys = new Map(
      [...ledger.admitted].flatMap(([key, name]) => (ledger.revoked.has(key) ? [] : [[name, key]])),
    );
    for (const [id, { owner, key }] of host.store) if (ledger.keys.get(owner) !== key) host.store.delete(id);
    if (host.pool === undefined) return;
    this.prepare(host);
    this.pump(host);
  }

  protected override prepare(host: RangeHost): void {
    const { keys, role } = this.#ledger(host);
    host.pool!.setMembers(new Members(keys, role));
  }

  protected override accepts(host: RangeHost, { owner, key, epoch }: Held): boolean {
    const { keys, epochs } = this.#ledger(host);
    if (keys.get(owner) !== key || epoch < (epochs.get(key) ?? 0)) return false;
    epochs.set(key, epoch);
    return true;
  }
}
