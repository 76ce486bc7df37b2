/**
 * An open or keyring cluster around one pool. Each host pins the keys of the records that it receives, with
 * the daemon's own code, so the hosts know different members. A crash loses the pins since the last save.
 */
import { isDeepStrictEqual } from 'node:util';
import { fromHex } from '../../proto/bytes.ts';
import { Members } from '../../proto/ipam/members.ts';
import { pinnedMembers } from '../../proto/ipam/pinned-members.ts';
import { Identities } from '../../proto/state/trust/identities.ts';
import type { Pin } from '../../proto/state/trust/identities.ts';
import { Fleet } from './fleet.ts';
import { RangeHost } from './range-cluster.ts';
import type { Held } from './range-cluster.ts';

interface Trust {
  identities: Identities;
  savedPins: readonly Pin[];
  /** By revoked key: the name, whether the pin is forgotten too, and the signer. */
  readonly revoked: Map<
    string,
    { readonly name: string; readonly isForgotten: boolean; readonly by: RangeHost }
  >;
  keys: ReadonlyMap<string, string>;
}

export class PinnedFleet extends Fleet {
  /** Tests turn these off to show that they are needed. */
  announcesAbsentHosts = true;
  recallsRangeFile = true;
  recallsSigners = true;
  readonly #trust = new Map<string, Trust>();
  /** By the name of a removed host: the keys that its remover knew. */
  readonly #knownAtRemoval = new Map<string, ReadonlySet<string>>();

  /** Starts a host with a new key. The first one creates the pool. */
  install(name: string): RangeHost {
    const host = new RangeHost(name, 1);
    host.key = this.rng.u32().toString(16).padStart(8, '0').padEnd(64, '0');
    this.note(`install ${name} ${host.key.slice(0, 8)}`);
    const identities = new Identities(name, fromHex(host.key), {});
    this.#trust.set(host.key, { identities, savedPins: [], revoked: new Map(), keys: new Map() });
    this.hosts.push(host);
    this.start(host);
    if (this.#trust.size === 1) host.pool!.create(this.clock(host));
    this.pump(host);
    return host;
  }

  /** The machine gets a new key, and loses its ranges and containers. Hosts with the old pin refuse it. */
  reinstall(host: RangeHost): RangeHost {
    this.removed.add(host.key);
    this.discard(host);
    return this.install(host.name);
  }

  rename(host: RangeHost, name: string): RangeHost {
    this.note(`rename ${host.name} to ${name}`);
    this.discard(host);
    const renamed = Object.assign(new RangeHost(name, 1), {
      key: host.key,
      disk: host.disk,
      inUse: host.inUse,
    });
    this.hosts.push(renamed);
    // A later run has a higher epoch.
    this.run(2);
    this.start(renamed);
    return renamed;
  }

  /** `peers rm`, or with `isForgotten`, `identities forget`. A removed host keeps running until `discard`. */
  remove({ name, key }: Pick<RangeHost, 'name' | 'key'>, by: RangeHost, isForgotten = false): void {
    this.note(`${isForgotten ? 'forget' : 'remove'} ${name} ${key.slice(0, 8)} by ${by.name}`);
    this.removed.add(key);
    if (!isForgotten) this.#knownAtRemoval.set(name, new Set(this.keysOn(by).values()));
    this.#trustOf(by).revoked.set(key, { name, isForgotten, by });
    this.#update(by);
  }

  /**
   * A removed host that still runs can give its blocks to a newcomer that the members do not know. That is an
   * exception to the promises, which allows overlaps until all hosts have met.
   */
  override check(): void {
    const isMisled = ({ key, disk }: RangeHost): boolean =>
      disk?.saved.allocation.accepted.some(
        ({ donor }) => this.#knownAtRemoval.get(donor)?.has(key) === false,
      ) === true;
    if (this.members.some(isMisled)) this.events.set('misled', 1);
    super.check();
  }

  protected override mustDiffer(a: RangeHost, b: RangeHost): boolean {
    return !this.events.has('misled') && super.mustDiffer(a, b);
  }

  override checkDisks(): void {
    if (!this.isStale || !this.events.has('misled')) super.checkDisks();
  }

  /** The keys that a host takes for those of members, by name. */
  keysOn(host: RangeHost): ReadonlyMap<string, string> {
    return this.#trustOf(host).keys;
  }

  knowsRemoval(host: RangeHost, key: string): boolean {
    return this.#trustOf(host).revoked.has(key);
  }

  savePins(host: RangeHost): void {
    const trust = this.#trustOf(host);
    if (host.pool !== undefined) trust.savedPins = [...trust.identities.pins()];
  }

  /** Takes effect at the next start. */
  losePins(host: RangeHost): void {
    this.note(`${host.name} loses its pins`);
    this.#trustOf(host).savedPins = [];
  }

  /** The sender's records pin its own key. It also passes revocations on, and announces absent members. */
  syncMembers(from: RangeHost, to: RangeHost): void {
    if (from === to || !this.#isUp(from.name, to) || to.pool === undefined) return;
    const [theirs, ours] = [this.#trustOf(from), this.#trustOf(to)];
    if (!this.accepts(to, { owner: from.name, key: from.key, epoch: from.epoch })) return;

    for (const [key, revocation] of theirs.revoked) ours.revoked.set(key, revocation);
    for (const [name, key] of this.announcesAbsentHosts ? theirs.keys : [])
      if (!this.#isUp(name, from)) ours.identities.recall(name, key);
    this.#update(to);
  }

  /**
   * An operator removes the hosts that are gone, and forgets the former keys of those that are reinstalled.
   */
  agree(): void {
    for (const host of this.hosts) {
      const { identities, revoked } = this.#trustOf(host);
      for (const key of this.removed)
        revoked.set(key, { name: identities.nameOf(key) ?? '', isForgotten: true, by: host });
      this.#update(host);
    }
  }

  #trustOf({ key }: RangeHost): Trust {
    return this.#trust.get(key)!;
  }

  #isUp(name: string, seenBy: RangeHost): boolean {
    return (
      this.hosts.some((each) => each.name === name && each.pool !== undefined) &&
      this.reach(name, seenBy.name)
    );
  }

  /** Applies the revocations, and tells the pool of changed members. */
  #update(host: RangeHost): void {
    const trust = this.#trustOf(host);
    const { identities, revoked } = trust;
    for (const [key, { isForgotten, by }] of revoked) {
      if (this.recallsSigners) identities.recall(by.name, by.key);
      if (!identities.isRevokedKey(key)) identities.setRevoked(key, true);
      if (isForgotten) identities.forget(identities.nameOf(key) ?? '', key);
    }

    const members = pinnedMembers(identities, host.name, (name) => this.#isUp(name, host));
    const keys = new Map(members.map(({ name, keyHex }) => [name, keyHex]));
    if (host.pool === undefined || isDeepStrictEqual(keys, trust.keys)) return;
    trust.keys = keys;
    for (const [id, { owner, key }] of host.store) if (keys.get(owner) !== key) host.store.delete(id);
    host.pool.setMembers(new Members(keys, 'permanent', true));
  }

  protected override prepare(host: RangeHost): void {
    const trust = this.#trustOf(host);
    trust.identities = new Identities(host.name, fromHex(host.key), { pins: trust.savedPins });
    trust.keys = new Map();
    this.#update(host);
    for (const [name, key] of (this.recallsRangeFile && host.disk?.saved.pins) || [])
      trust.identities.recall(name, key);
    this.#update(host);
  }

  protected override accepts(host: RangeHost, item: Pick<Held, 'owner' | 'key' | 'epoch'>): boolean {
    const { identities } = this.#trustOf(host);
    const [key, epoch] = [fromHex(item.key), BigInt(item.epoch)];
    if (identities.check(item.owner, key, epoch) !== undefined) return false;

    const { version } = identities;
    identities.accept(item.owner, key, epoch);
    if (identities.version !== version) this.#update(host);
    return this.keysOn(host).get(item.owner) === item.key;
  }
}
