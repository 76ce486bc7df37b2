/**
 * Computes the rows of the data path's tables from the replicated state, this host's networks and the static
 * peers.
 *
 * Each changed record is evaluated again and yields row changes, which are safe to apply in order: a peer is
 * added before the rows that refer to it, and deleted after the last of them. `wanted()` returns all rows,
 * for the audit. The result depends only on the state, with one exception: a MAC that moves too often stays
 * where it is for a while (MoveDamper).
 *
 * Only remote endpoints get rows. The view reads no clock and writes no state.
 */
import type { Address } from '../env.ts';
import { toggle, update } from '../maps.ts';
import { isStandIn } from '../stand-in.ts';
import type { Claim, StateChange, StateNode } from '../state/interface.ts';
import { TABLE } from '../state/interface.ts';
import { macOfAliasKeyHex } from '../state/values/aliases.ts';
import { ENDPOINT_FLOATING, decodeEndpoint } from '../state/values/endpoint.ts';
import { interestKeyHex, isReaderOnly, vniOfKeyHex } from '../state/values/interest.ts';
import { macKeyHex, macOfKeyHex } from '../state/values/mac.ts';
import { decodeVtep } from '../state/values/vtep.ts';
import { toHex } from '../bytes.ts';
import { isEndpointChange, readAliases } from './alias-records.ts';
import { claimedIps } from './ip-owner.ts';
import type { ClaimedIp, IpOwner } from './ip-owner.ts';
import { MOVE_LIMIT, MOVE_WINDOW_MS, MoveDamper, isVirtualRouterMac } from './move-damper.ts';
import { NetworkTable, namesOf } from './network-table.ts';
import type { Winner } from './network-table.ts';
import { PeerTable } from './peer-table.ts';
import type { VniResolver, OwnNetwork, PeerRow, RowChange, StaticPeer, WantedRow } from './rows.ts';

export interface ForwardingOptions {
  /** This host's name. Its own claims yield no rows. */
  readonly self: string;
  /** The maximum UDP payload in bytes for peers whose path MTU is unknown. */
  readonly maxPayload: number;
  /** Size of the data path's peer table. */
  readonly peerMax?: number;
  readonly moveLimit?: number;
  readonly moveWindowMs?: number;
  /**
   * Tells which network a host means by a VNI. A host that means another network than this host does is
   * called foreign, and no frames are exchanged with it.
   */
  readonly resolveVni?: VniResolver;
  /** Reads the Compose project from the policy names that a host announces for a MAC. */
  readonly projectOf?: (key: { vni: number; mac: number; owner: string }) => string | undefined;
  /** Called for each address whose owner may have changed, when the view already shows the change. */
  readonly onAddress?: (vni: number, ip: string) => void;
}

/** The part of the replicated state that the view reads. */
export type ForwardingSource = Pick<StateNode, 'claims' | 'records' | 'rights'>;

export interface DuplicateMac {
  readonly type: 'duplicate-mac';
  readonly vni: number;
  readonly mac: number;
  /** The hosts that claim the MAC. The first host keeps the MAC while it is frozen. */
  readonly owners: readonly string[];
}

/**
 * An assigned or floating IP has another MAC than before. Local containers must update their neighbour entry.
 */
export interface ReassignedIp {
  readonly type: 'reassigned-ip';
  /** Network index in the data path. */
  readonly network: number;
  readonly ip: string;
  readonly mac: number;
}

/** An entry of the forwarding table, for display. */
export interface EndpointEntry {
  readonly vni: number;
  readonly mac: number;
  readonly owner: string;
  readonly ips: readonly string[];
  readonly name: string;
  readonly held: boolean;
  /** The container's Compose project, if its host announces one. */
  readonly project?: string;
}

/**
 * The kinds of change that the view reports, so that a reader wakes only for what it reads.
 * - `peers`: the data path addresses of hosts, or the networks that this host or others are attached to.
 * - `endpoints`: any MAC or IP address.
 * - `names`: an endpoint that has a name or an alias, or that claims the same IP address as another one.
 * - `ports`: an endpoint that publishes ports.
 */
export type ViewChange = 'peers' | 'endpoints' | 'names' | 'ports';

interface Vtep {
  /**
   * The address that this host sends to. It differs from the announced one for a host behind NAT on the same
   * private network.
   */
  readonly ip: string;
  readonly announcedIp: string;
  readonly port: number;
  readonly peer: number | undefined;
}

interface PlacedStatic extends StaticPeer {
  readonly peer: number;
}

const NO_HOSTS: ReadonlySet<string> = new Set();
/** The length of the event queue. When it is full, the oldest event is dropped. */
const EVENTS_MAX = 1_024;
/** The core has 4,096 peer entries, and index 0 is not used. */
export const PEER_MAX = 4_095;

export class ForwardingView {
  readonly #projectOf: ForwardingOptions['projectOf'];
  readonly #onAddress: ForwardingOptions['onAddress'];
  readonly #source: ForwardingSource;
  readonly #self: string;
  readonly #damper: MoveDamper;
  readonly #peers: PeerTable;
  readonly #networks = new Map<number, NetworkTable>();
  readonly #vteps = new Map<string, Vtep>();
  readonly #ownersOfVtepKey = new Map<string, Set<string>>();
  readonly #interested = new Map<number, Set<string>>();
  readonly #readers = new Map<number, Set<string>>();
  #oneWay: ReadonlySet<string> = new Set();
  #localIps: ReadonlyMap<string, string> = new Map();
  #isBehindRouter = false;
  #resolveVni: VniResolver;
  /** The foreign hosts by VNI, as the current rows reflect them. */
  readonly #foreign = new Map<number, Set<string>>();
  #statics: PlacedStatic[] = [];
  #staticConfig: readonly StaticPeer[] = [];
  #changes: RowChange[] = [];
  /** For each interest key, whether the claim of each owner is held. */
  readonly #heldByInterestKey = new Map<string, Map<string, boolean>>();
  #changedPeers = new Set<string>();
  readonly #changedKinds = new Set<ViewChange>();
  #endpointsVersion = 0;
  readonly #events: (DuplicateMac | ReassignedIp)[] = [];
  readonly #counters = new Map<string, number>();

  constructor(options: ForwardingOptions, source: ForwardingSource) {
    this.#source = source;
    this.#self = options.self;
    this.#projectOf = options.projectOf;
    this.#onAddress = options.onAddress;
    this.#resolveVni = options.resolveVni ?? ((): undefined => undefined);
    this.#damper = new MoveDamper(options.moveLimit ?? MOVE_LIMIT, options.moveWindowMs ?? MOVE_WINDOW_MS);
    this.#peers = new PeerTable(options.peerMax ?? PEER_MAX, options.maxPayload, (row) =>
      this.#changes.push(row),
    );

    for (const record of source.records(0, TABLE.vtep)) this.#refreshVtepKey(toHex(record.key));
  }

  /** Sets the networks of this host. Unchanged networks keep their rows. */
  setNetworks(now: number, networks: readonly OwnNetwork[]): void {
    const wanted = new Map(networks.map((n) => [n.vni, n]));
    for (const [vni, table] of this.#networks) {
      const next = wanted.get(vni);
      const { network, suppress, encrypted } = table.own;
      if (next?.network !== network || next.suppress !== suppress) {
        this.#removeNetwork(vni);
        continue;
      }

      table.setPassive(next.isPassive === true);
      if (next.encrypted === encrypted) continue;
      table.setEncrypted(next.encrypted);
      this.#notePeer(this.#self);
    }

    for (const [vni, own] of wanted) if (!this.#networks.has(vni)) this.#addNetwork(now, vni, own);
    this.#placeStatics(this.#staticConfig);
  }

  setStaticPeers(peers: readonly StaticPeer[]): void {
    this.#staticConfig = peers;
    this.#placeStatics(peers);
  }

  /**
   * Evaluates a changed record. Records that do not affect forwarding on this host's networks are ignored.
   */
  handleChange(now: number, change: StateChange): void {
    if (isEndpointChange(change)) {
      const table = this.#networks.get(change.scope);
      const macOf = change.table === TABLE.aliases ? macOfAliasKeyHex : macOfKeyHex;
      const mac = macOf(change.keyHex);
      if (table !== undefined && mac !== undefined) this.#refreshMac(now, change.scope, table, mac);
    } else if (change.scope === 0 && change.table === TABLE.vtep) {
      this.#refreshVtepKey(change.keyHex);
    } else if (change.scope === 0 && change.table === TABLE.interest) {
      this.#refreshInterestKey(change);
      const vni = vniOfKeyHex(change.keyHex);
      const table = vni === undefined ? undefined : this.#networks.get(vni);
      if (vni !== undefined && table !== undefined) this.#refreshMembers(now, vni, table, change.owners);
    }
  }

  /** Call when the networks that VNIs refer to may have changed. */
  setVniResolver(now: number, resolveVni: VniResolver): void {
    this.#resolveVni = resolveVni;
    for (const [vni, table] of this.#networks) this.#refreshMembers(now, vni, table);
  }

  /** Evaluates the MACs whose freeze has ended. */
  handleDeadline(now: number): void {
    for (const key of this.#damper.takeThawed(now)) {
      const [vni, mac] = key.split(' ').map(Number) as [number, number];
      const table = this.#networks.get(vni);
      if (table !== undefined) this.#refreshMac(now, vni, table, mac);
    }
  }

  nextDeadline(): number {
    return this.#damper.nextThaw();
  }

  /** Row changes since the last call, in order. */
  takeChanges(): RowChange[] {
    const changes = this.#changes;
    this.#changes = [];
    return changes;
  }

  /** The kinds of change since the last call. */
  takeChangedKinds(): ViewChange[] {
    const kinds = [...this.#changedKinds];
    this.#changedKinds.clear();
    return kinds;
  }

  /** The hosts that the changes of `peers` since the last call concern. This host's name stands for all. */
  takeChangedPeers(): ReadonlySet<string> {
    const hosts = this.#changedPeers;
    this.#changedPeers = new Set();
    return hosts;
  }

  /** Rises with every change of an endpoint. A reader uses it to validate what it has cached. */
  get endpointsVersion(): number {
    return this.#endpointsVersion;
  }

  /** Queues a `reassigned-ip` event for each floating address on another host. */
  reportFloating(): void {
    for (const table of this.#networks.values()) table.reportFloating();
  }

  pollEvent(): DuplicateMac | ReassignedIp | undefined {
    return this.#events.shift();
  }

  /** All rows that the data path should have. */
  *wanted(): Generator<WantedRow> {
    for (const row of this.#peers.rows()) yield { op: 'peer-put', ...row };
    for (const table of this.#networks.values()) yield* table.wanted();
  }

  /** The endpoints of all hosts, including this one, on one network or on all networks of this host. */
  *endpoints(vni?: number): Generator<EndpointEntry> {
    for (const [key, table] of this.#networks) {
      if (vni !== undefined && vni !== key) continue;
      for (const [mac, { owner, ips, name, held, project }] of table.winners()) {
        const entry = { vni: key, mac, owner, ips: ips.map(({ ip }) => ip), name, held };
        yield project === undefined ? entry : { ...entry, project };
      }
    }
  }

  /** The VXLAN address of a host, from its VTEP record. */
  vtep(owner: string): Vtep | undefined {
    return this.#vteps.get(owner);
  }

  /** The VXLAN addresses of all other hosts, by name. */
  vteps(): ReadonlyMap<string, Vtep> {
    return this.#vteps;
  }

  /**
   * Sets the addresses that replace announced ones, by announced address. Call again when the map has
   * changed. The hosts in `oneWay` treat this one as a host behind a router all the same.
   */
  setLocalIps(localIps: ReadonlyMap<string, string>, oneWay: ReadonlySet<string> = new Set()): void {
    this.#oneWay = oneWay;
    this.#localIps = localIps;
    this.#notePeer(this.#self);
    for (const [owner, { announcedIp, port }] of this.#vteps) this.#setVtep(owner, announcedIp, port);
    this.#refreshAcrossRouter();
  }

  /**
   * For each network of this host, the other hosts that are attached to it. Hosts that only read its records
   * are omitted.
   */
  *participants(): Generator<{ readonly own: OwnNetwork; readonly owners: ReadonlySet<string> }> {
    for (const [vni, { own }] of this.#networks) yield { own, owners: this.#interested.get(vni) ?? NO_HOSTS };
  }

  /** The other hosts that track a network of this host without being attached, such as its egress hosts. */
  readersOf(vni: number): ReadonlySet<string> {
    return this.#readers.get(vni) ?? NO_HOSTS;
  }

  /** Sets the maximum UDP payload for a peer. */
  setMaxPayload(peer: number, maxPayload: number): void {
    this.#peers.setMaxPayload(peer, maxPayload);
  }

  /** See PeerTable. */
  setMapping(peer: number, mapping: Address): boolean {
    return this.#peers.setMapping(peer, mapping);
  }

  /** The row of the peer that sends from this address and port, which may be its mapping. */
  peerAt(source: Address): PeerRow | undefined {
    return this.#peers.rowAt(source);
  }

  /** The row that has this address and port as its own. */
  peerWith(addr: Address): PeerRow | undefined {
    return this.#peers.rowWith(addr);
  }

  peerRows(): Iterable<PeerRow> {
    return this.#peers.rows();
  }

  peerRow(peer: number): PeerRow | undefined {
    return this.#peers.row(peer);
  }

  /** Counts malformed records ("bad-endpoint", "bad-vtep") and peers that did not fit ("peer-table-full"). */
  counters(): ReadonlyMap<string, number> {
    return this.#counters;
  }

  /** The winning claim on an IP address. Its owner may be this host. */
  ipOwner(vni: number, ip: string): IpOwner | undefined {
    return this.#networks.get(vni)?.ipOwner(ip);
  }

  /** The IPs that a MAC claims. */
  ipsOf(vni: number, mac: number): readonly ClaimedIp[] {
    return this.endpointAt(vni, mac)?.ips ?? [];
  }

  /** The endpoints of a network that have this name or alias. `name` must be in lower case. */
  named(vni: number, name: string): readonly Winner[] {
    return this.#networks.get(vni)?.named(name) ?? [];
  }

  /** The endpoint that owns a MAC. */
  endpointAt(vni: number, mac: number): Winner | undefined {
    return this.#networks.get(vni)?.winner(mac);
  }

  /** The endpoint that owns an IP address. */
  endpointWith(vni: number, ip: string): Winner | undefined {
    const owner = this.ipOwner(vni, ip);
    return owner && this.#networks.get(vni)?.winner(owner.mac);
  }

  /** All endpoints of a network. */
  winners(vni: number): Iterable<Winner> {
    return this.#networks.get(vni)?.winners().values() ?? [];
  }

  isForeign(vni: number, owner: string): boolean {
    return this.#foreign.get(vni)?.has(owner) === true;
  }

  // Networks

  #addNetwork(now: number, vni: number, own: OwnNetwork): void {
    const peerOf = (owner: string): number | undefined => this.#vteps.get(owner)?.peer;
    const emit = (row: RowChange): void => void this.#changes.push(row);
    const { network } = own;
    const table = new NetworkTable(own, this.#self, peerOf, emit, (ip, mac) =>
      this.#addEvent({ type: 'reassigned-ip', network, ip, mac }),
    );
    this.#networks.set(vni, table);

    this.#refreshInterest(vni);
    for (const mac of this.#macsOf(vni, table)) this.#refreshMac(now, vni, table, mac);
  }

  /** All MACs that are claimed now or have rows. */
  #macsOf(vni: number, table: NetworkTable): Set<number> {
    const macs = new Set(table.winners().keys());
    for (const record of this.#source.records(vni, TABLE.endpoint)) {
      const mac = macOfKeyHex(toHex(record.key));
      if (mac !== undefined) macs.add(mac);
    }
    return macs;
  }

  #removeNetwork(vni: number): void {
    const table = this.#networks.get(vni)!;
    this.#placeStatics(this.#statics.filter((s) => s.vni !== vni));
    for (const winner of table.winners().values()) this.#noteEndpoint(table, winner);

    this.#networks.delete(vni);
    this.#interested.delete(vni);
    this.#readers.delete(vni);
    this.#foreign.delete(vni);

    for (const winner of table.winners().values()) this.#reportAddresses(vni, winner);
    this.#changes.push({ op: 'network-del', network: table.own.network });
  }

  // Endpoints

  #refreshMac(now: number, vni: number, table: NetworkTable, mac: number): void {
    const claims = this.#source.claims(vni, TABLE.endpoint, macKeyHex(mac));
    const candidates: Winner[] = [];
    const foreign = this.#foreign.get(vni);
    for (const claim of claims) {
      if (foreign?.has(claim.owner) === true) continue;
      const candidate = this.#decode(vni, mac, claim);
      if (candidate !== undefined) candidates.push(candidate);
    }

    const before = table.winner(mac);
    const after = this.#damp(now, vni, mac, before, candidates);
    this.#noteEndpoint(table, before);
    table.setWinner(mac, after);
    this.#noteEndpoint(table, after);

    this.#reportAddresses(vni, before);
    this.#reportAddresses(vni, after);
  }

  #reportAddresses(vni: number, winner: Winner | undefined): void {
    for (const { ip } of winner?.ips ?? []) this.#onAddress?.(vni, ip);
  }

  #noteEndpoint(table: NetworkTable, winner: Winner | undefined): void {
    if (winner === undefined) return;
    this.#endpointsVersion++;
    this.#changedKinds.add('endpoints');
    if (namesOf(winner).length > 0 || table.isContested(winner)) this.#changedKinds.add('names');
    if (winner.ports?.length) this.#changedKinds.add('ports');
  }

  /** Returns the best candidate, unless the MAC is frozen at another host that still claims it. */
  #damp(
    now: number,
    vni: number,
    mac: number,
    before: Winner | undefined,
    candidates: Winner[],
  ): Winner | undefined {
    const best = candidates[0];
    if (best === undefined || before === undefined || best.owner === before.owner) return best;
    if (isVirtualRouterMac(mac)) return best;

    const key = `${vni} ${mac}`;
    if (this.#damper.isFrozen(now, key)) return candidates.find((c) => c.owner === before.owner) ?? best;
    if (this.#damper.moved(now, key)) {
      this.#addEvent({ type: 'duplicate-mac', vni, mac, owners: candidates.map((c) => c.owner) });
    }
    return best;
  }

  #addEvent(event: DuplicateMac | ReassignedIp): void {
    if (this.#events.length >= EVENTS_MAX) this.#events.shift();
    this.#events.push(event);
  }

  #decode(vni: number, mac: number, claim: Claim): Winner | undefined {
    try {
      const value = decodeEndpoint(claim.value);
      const { owner, held, hlc } = claim;
      const { name, ports = [], role, digest, startedMs } = value;
      const aliases = readAliases(this.#source, { vni, mac, owner }, value);
      const project = name === '' ? undefined : this.#projectOf?.({ vni, mac, owner });

      const winner = {
        owner,
        held,
        ips: claimedIps(value, hlc),
        name,
        aliases,
        // A worker opens ports only on itself.
        ports: owner !== this.#self && this.#source.rights.isWorker(owner) ? [] : ports,
        ...(role && { role }),
        ...(digest && { digest }),
        ...(startedMs !== undefined && { startedMs }),
        ...(project !== undefined && { project }),
      };
      return (value.flags & ENDPOINT_FLOATING) === 0 ? winner : { ...winner, hasFloating: true };
    } catch {
      this.#count('bad-endpoint');
      return undefined;
    }
  }

  // VTEPs of other hosts, and the networks that they are attached to

  #refreshVtepKey(keyHex: string): void {
    const claims = this.#source.claims(0, TABLE.vtep, keyHex);
    const before = this.#ownersOfVtepKey.get(keyHex) ?? new Set();
    const after = new Set<string>();

    for (const owner of before) this.#notePeer(owner);
    for (const { owner, value } of claims) {
      this.#notePeer(owner);
      try {
        const { ip, port } = decodeVtep(value);
        if (owner === this.#self) {
          this.#setBehindRouter(isStandIn(ip));
          continue;
        }
        after.add(owner);
        this.#setVtep(owner, ip, port);
      } catch {
        this.#count('bad-vtep');
      }
    }

    for (const owner of before) if (!after.has(owner)) this.#setVtep(owner, undefined, 0);
    if (after.size > 0) this.#ownersOfVtepKey.set(keyHex, after);
    else this.#ownersOfVtepKey.delete(keyHex);
  }

  #setBehindRouter(isBehindRouter: boolean): void {
    if (isBehindRouter === this.#isBehindRouter) return;
    this.#isBehindRouter = isBehindRouter;
    this.#refreshAcrossRouter();
  }

  #refreshAcrossRouter(): void {
    for (const { ip, announcedIp, peer } of this.#vteps.values())
      if (peer !== undefined) this.#peers.setAcrossRouter(peer, this.#isAcrossRouter(ip, announcedIp));
  }

  /** A host that is reached at its local address shares the private network with this one. */
  #isAcrossRouter(ip: string, announcedIp = ''): boolean {
    if (isStandIn(ip)) return true;
    return this.#isBehindRouter && (ip === announcedIp || this.#oneWay.has(announcedIp));
  }

  /** Changes a host's VTEP address: adds the new peer, updates the rows, then deletes the old peer. */
  #setVtep(owner: string, announcedIp: string | undefined, port: number): void {
    const before = this.#vteps.get(owner);
    const ip = announcedIp && (this.#localIps.get(announcedIp) ?? announcedIp);
    const isSame = ip === before?.ip && announcedIp === before?.announcedIp;
    if (isSame && (ip === undefined || port === before?.port)) return;

    let peer: number | undefined;
    if (ip !== undefined) {
      peer = this.#peers.acquire(ip, port, false, this.#isAcrossRouter(ip, announcedIp));
      if (peer === undefined) this.#count('peer-table-full');
    }

    if (ip === undefined || announcedIp === undefined) this.#vteps.delete(owner);
    else this.#vteps.set(owner, { ip, announcedIp, port, peer });

    for (const [vni, table] of this.#networks) {
      table.refreshOwner(owner);
      if (this.#interested.get(vni)?.has(owner) !== true) continue;
      if (peer !== undefined) table.holdFlood(peer, 1);
      if (before?.peer !== undefined) table.holdFlood(before.peer, -1);
    }

    if (before?.peer !== undefined) this.#peers.release(before.peer, false);
  }

  /** An interest record also counts its host's endpoints, so most of its changes are no change of peers. */
  #refreshInterestKey({ keyHex, owners }: StateChange): void {
    const known = this.#heldByInterestKey.getOrInsertComputed(keyHex, () => new Map<string, boolean>());
    const claims = this.#source.claims(0, TABLE.interest, keyHex, owners);
    const current = new Map(claims.map(({ owner, held }) => [owner, held]));

    for (const owner of owners ?? [...known.keys(), ...current.keys()])
      if (update(known, owner, current.get(owner))) this.#notePeer(owner);
    if (known.size === 0) this.#heldByInterestKey.delete(keyHex);
  }

  #refreshMembers(now: number, vni: number, table: NetworkTable, owners?: ReadonlySet<string>): void {
    const concernsAll = owners?.has(this.#self) === true;
    const haveForeignChanged = this.#refreshInterest(vni, concernsAll ? undefined : owners);
    if (!haveForeignChanged) return;

    this.#notePeer(this.#self);
    for (const mac of this.#macsOf(vni, table)) this.#refreshMac(now, vni, table, mac);
  }

  /** Evaluates the records of these hosts, by default of all. True if the foreign hosts have changed. */
  #refreshInterest(vni: number, owners?: ReadonlySet<string>): boolean {
    const table = this.#networks.get(vni)!;
    const hostsIn = (byVni: Map<number, Set<string>>): Set<string> =>
      byVni.getOrInsertComputed(vni, () => new Set());
    const attached = hostsIn(this.#interested);
    const readers = hostsIn(this.#readers);
    const foreign = hostsIn(this.#foreign);

    const claimants = owners && [this.#self, ...owners];
    const claims = this.#source.claims(0, TABLE.interest, interestKeyHex(vni), claimants);
    const values = new Map(claims.map(({ owner, value }) => [owner, value]));

    const own = values.get(this.#self);
    const ours = own && this.#resolveVni(vni, this.#self, own);
    values.delete(this.#self);

    let hasChanged = false;
    const hosts = owners ?? new Set([...values.keys(), ...attached, ...readers, ...foreign]);
    for (const owner of hosts) {
      const value = values.get(owner);
      const theirs = value && this.#resolveVni(vni, owner, value);
      const isForeign = ours !== undefined && theirs !== undefined && theirs !== ours;
      const sharesNetwork = value !== undefined && !isForeign;
      const isReader = sharesNetwork && isReaderOnly(value);
      const isAttached = sharesNetwork && !isReader;

      if (toggle(foreign, owner, isForeign)) hasChanged = true;
      if (toggle(readers, owner, isReader)) this.#notePeer(owner);
      if (toggle(attached, owner, isAttached)) this.#holdFlood(table, owner, isAttached ? 1 : -1);
    }

    return hasChanged;
  }

  #notePeer(host: string): void {
    this.#changedKinds.add('peers');
    this.#changedPeers.add(host);
  }

  #holdFlood(table: NetworkTable, owner: string, delta: 1 | -1): void {
    this.#notePeer(owner);
    const peer = this.#vteps.get(owner)?.peer;
    if (peer !== undefined) table.holdFlood(peer, delta);
  }

  // Static peers

  #placeStatics(peers: readonly StaticPeer[]): void {
    this.#notePeer(this.#self);
    const before = this.#statics;
    this.#statics = [];

    for (const config of peers) {
      const table = this.#networks.get(config.vni);
      if (table === undefined) continue;

      const peer = this.#peers.acquire(config.addr, config.port, true);
      if (peer === undefined) {
        this.#count('peer-table-full');
        continue;
      }

      this.#statics.push({ ...config, peer });
      table.holdFlood(peer, 1);
      for (const mac of config.macs) table.pin(mac, peer);
    }

    const kept = new Map(this.#statics.flatMap((s) => s.macs.map((mac) => [`${s.vni} ${mac}`, s.peer])));
    for (const old of before) {
      const table = this.#networks.get(old.vni)!;
      for (const mac of old.macs) if (!kept.has(`${old.vni} ${mac}`)) table.pin(mac, undefined);
      table.holdFlood(old.peer, -1);
      this.#peers.release(old.peer, true);
    }
  }

  #count(name: string): void {
    this.#counters.set(name, (this.#counters.get(name) ?? 0) + 1);
  }
}
