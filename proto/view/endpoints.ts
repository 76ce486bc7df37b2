/**
 * Announces the endpoints on this host: writes this host's endpoint records from the MACs and IP addresses
 * that the data path learns, and from the endpoints that the agent declares.
 *
 * If another host claims a MAC that is seen here, the MAC is announced with the next mobility sequence
 * number, so that all hosts follow it. If another live claim outranks this host's claim, this host withdraws
 * it. The same applies to IP addresses, where the later claim wins (ip-owner.ts). A MAC or IP address that
 * moves here too often is ignored for a while; otherwise two machines with one address would raise the
 * sequence number forever.
 *
 * A claim on a floating address lasts only while its MAC answers for it (address-checks.ts). An address
 * counts as floating if it has moved between MACs, or if a declared endpoint uses it besides its assigned and
 * link-local addresses.
 *
 * Nothing else writes this host's endpoint records. Failures are counted and never block the data path.
 */
import { bytesToIp, ipToBytes } from '../address.ts';
import { encodeText } from '../bytes.ts';
import type { Claim, StateChange, StateNode } from '../state/interface.ts';
import { TABLE } from '../state/interface.ts';
import { limitAliases } from '../state/values/aliases.ts';
import {
  ENDPOINT_FLOATING,
  ENDPOINT_IPS_MAX,
  ENDPOINT_NAME_MAX_BYTES,
  ENDPOINT_PORTS_MAX,
  MOBILITY_MAX,
  NO_ROLE,
  decodeEndpoint,
  encodeEndpoint,
  mobilityOf,
} from '../state/values/endpoint.ts';
import type { PublishedPorts, ServiceRole } from '../state/values/endpoint.ts';
import { macKey, macKeyHex, macOfKeyHex } from '../state/values/mac.ts';
import { AddressChecks } from './address-checks.ts';
import type { CheckEvent, LocalAddress } from './address-checks.ts';
import { AddressClaims } from './address-claims.ts';
import type { AddressClaimsOptions } from './address-claims.ts';
import { AliasWriter } from './alias-records.ts';
import type { ForwardingView } from './forwarding.ts';
import { claimedIps, isLinkLocal } from './ip-owner.ts';
import type { ClaimedIp } from './ip-owner.ts';
import { MOVE_LIMIT, MOVE_WINDOW_MS, MoveDamper, isVirtualRouterMac } from './move-damper.ts';
import { servicesSince } from './network-table.ts';

/**
 * The limit that an endpoint has hit: `addresses` per record, or the replicated state has no room for its
 * `record`.
 */
export type EndpointCut = 'addresses' | 'record';
export type CutEndpoint = { readonly vni: number; readonly mac: number; readonly name: string };

export interface EndpointOptions extends AddressClaimsOptions {
  /**
   * The current owners of MACs and IP addresses. The view must process each change before the announcer does.
   * Claims of foreign hosts are ignored.
   */
  readonly view: Pick<ForwardingView, 'isForeign' | 'ipOwner' | 'ipsOf' | 'named'>;
  readonly onCut?: (kind: EndpointCut, endpoint: CutEndpoint) => void;
  /**
   * A restored MAC is withdrawn after this time without traffic. It equals the ageing time of the data path.
   */
  readonly ageingMs?: number;
  readonly moveLimit?: number;
  readonly moveWindowMs?: number;
}

/**
 * An endpoint that a runtime or an operator has declared, as opposed to one that was only learned from its
 * frames.
 */
export interface AnnouncedEndpoint {
  readonly ips: readonly string[];
  /** The endpoint's name, which may be empty. */
  readonly name: string;
  /** The endpoint's other DNS names. */
  readonly aliases?: readonly string[];
  readonly ports?: readonly PublishedPorts[];
  readonly role?: Omit<ServiceRole, 'sinceMs'>;
  readonly digest?: string | undefined;
  readonly startedMs?: number | undefined;
}

/** An endpoint that this host announced before the daemon restarted. */
export interface RestoredEndpoint {
  readonly vni: number;
  readonly mac: number;
  readonly ips: readonly string[];
  /** The floating addresses that the MAC has or had. */
  readonly floating?: readonly string[] | undefined;
}

interface Local {
  readonly mobility: number;
  readonly name: string;
  readonly aliases: readonly string[];
  readonly ports: readonly PublishedPorts[];
  readonly role: ServiceRole;
  readonly digest: string | undefined;
  readonly startedMs: number | undefined;
  readonly ips: readonly ClaimedIp[];
  /**
   * The time at which a restored MAC is withdrawn unless it is seen. Infinity for all other MACs, because the
   * data path reports when those expire.
   */
  confirmByMs: number;
  /** The data path has seen the MAC, and has not reported it as expired. */
  isSeen: boolean;
}

const AGEING_MS = 300_000;
const UNNAMED = {
  name: '',
  aliases: [],
  ports: [],
  role: NO_ROLE,
  digest: undefined,
  startedMs: undefined,
} as const;
const RESTORED = { sinceMs: 0, isAssigned: false } as const;
/** Counter names. */
const REFUSED = 'endpoint-refused';
const FROZEN = 'endpoint-frozen';
const ASSIGNED = 'ip-assigned-elsewhere';
const BAD_IP = 'bad-ip';

export class EndpointAnnouncer {
  readonly #state: StateNode;
  readonly #aliases: AliasWriter;
  readonly #self: string;
  readonly #ageingMs: number;
  readonly #damper: MoveDamper;
  readonly #locals = new Map<number, Map<number, Local>>();
  readonly #addresses: AddressClaims;
  readonly #checks = new AddressChecks((address) => this.#addresses.stateOf(address));
  /** The declared endpoints, by VNI and MAC. They stay announced without traffic. */
  readonly #declared = new Map<number, Map<number, AnnouncedEndpoint>>();
  readonly #view: EndpointOptions['view'];
  readonly #onCut: EndpointOptions['onCut'];
  readonly #counters = new Map<string, number>();
  #restoredLeft = 0;
  #isChanged = false;

  constructor(options: EndpointOptions, state: StateNode) {
    this.#state = state;
    this.#aliases = new AliasWriter(state);
    this.#self = options.self;
    this.#addresses = new AddressClaims(options);
    this.#view = options.view;
    this.#onCut = options.onCut;
    this.#ageingMs = options.ageingMs ?? AGEING_MS;
    this.#damper = new MoveDamper(options.moveLimit ?? MOVE_LIMIT, options.moveWindowMs ?? MOVE_WINDOW_MS);
  }

  /**
   * Call when the data path sees a MAC on a local port: a new MAC, or one that moved from another host or
   * port.
   */
  handleMacLearned(now: number, vni: number, mac: number): void {
    const local = this.#locals.get(vni)?.get(mac);
    if (local !== undefined) {
      this.#confirm(local);
      local.isSeen = true;
    }
    const key = `${vni} ${mac}`;
    if (this.#damper.isFrozen(now, key)) {
      this.#count(FROZEN);
      return;
    }
    const rival = this.#rivalMobility(vni, mac);
    if (rival === undefined && local !== undefined) return;
    if (rival !== undefined && local !== undefined && local.mobility > rival) return;
    if (rival !== undefined && !isVirtualRouterMac(mac)) this.#damper.moved(now, key);
    const declared = this.#declared.get(vni)?.get(mac);
    const ips =
      local?.ips ?? (declared ? this.#addresses.assign(vni, mac, declared.ips) : this.#rivalIps(vni, mac));
    const { name, aliases = [], ports = [], digest, startedMs } = local ?? declared ?? UNNAMED;
    const role = local?.role ?? { ...NO_ROLE, ...declared?.role };
    const seen = { mobility: mobilityAfter(rival), confirmByMs: Infinity, isSeen: true };
    this.#write(now, vni, mac, { name, aliases, ports, role, digest, startedMs, ips, ...seen });
  }

  /**
   * Announces an endpoint immediately, whether or not it sends traffic, until it is withdrawn. Names and
   * lists that exceed the limits of a record are truncated. Malformed addresses are omitted and counted.
   */
  announce(now: number, vni: number, mac: number, announced: AnnouncedEndpoint): void {
    const { ips, name, aliases = [], ports = [], role, digest, startedMs } = announced;
    const texts = ips.map(canonical).filter((ip) => ip !== undefined);
    if (texts.length < ips.length) this.#count(BAD_IP);
    const declared = {
      ips: [...new Set(texts)].slice(0, ENDPOINT_IPS_MAX),
      name: shortName(name),
      aliases: limitAliases(aliases).kept,
      ports: ports.slice(0, ENDPOINT_PORTS_MAX),
      ...(role && { role }),
      digest,
      startedMs,
    };
    this.#declared.getOrInsertComputed(vni, () => new Map<number, AnnouncedEndpoint>()).set(mac, declared);
    this.#announceNow(now, vni, mac, declared);
  }

  /**
   * Withdraws a declared endpoint. If the data path still sees its MAC, the MAC stays announced without a
   * name.
   */
  withdraw(now: number, vni: number, mac: number): void {
    const all = this.#declared.get(vni);
    if (all?.delete(mac) !== true) return;
    if (all.size === 0) this.#declared.delete(vni);
    const local = this.#locals.get(vni)?.get(mac);
    if (local?.isSeen !== true) return this.#deleteRecord(now, vni, mac);
    const ips = local.ips.map((claimed) => ({ ...claimed, isAssigned: false }));
    this.#write(now, vni, mac, { ...local, ...UNNAMED, ips });
  }

  #announceNow(now: number, vni: number, mac: number, declared: AnnouncedEndpoint): void {
    const local = this.#locals.get(vni)?.get(mac);
    if (local !== undefined) this.#confirm(local);
    const rival = this.#rivalMobility(vni, mac);
    const isOwn = local !== undefined && (rival === undefined || local.mobility > rival);
    const mobility = isOwn ? local.mobility : mobilityAfter(rival);
    const assigned = this.#addresses.assign(vni, mac, declared.ips, local?.ips);
    for (const { ip } of assigned) this.#dropFromOther(now, vni, mac, ip);
    const others = local?.ips.filter(({ ip, isAssigned }) => !isAssigned && !declared.ips.includes(ip)) ?? [];
    const ips = [...assigned, ...others].slice(0, ENDPOINT_IPS_MAX);
    const seen = { confirmByMs: Infinity, isSeen: local?.isSeen ?? false };
    const { name, aliases = [], ports = [], digest, startedMs } = declared;
    const role = { ...NO_ROLE, ...declared.role, sinceMs: this.#servicesSince(vni, declared, assigned) };
    this.#write(now, vni, mac, { mobility, name, aliases, ports, role, digest, startedMs, ips, ...seen });
  }

  /**
   * The time at which the oldest of an endpoint's services began, or 0 if this endpoint is the first backend.
   * Each backend copies the time from the existing backends, so a service keeps its age after its first
   * backend has gone.
   */
  #servicesSince(vni: number, { name, aliases = [] }: AnnouncedEndpoint, ips: readonly ClaimedIp[]): number {
    const others = [name.toLowerCase(), ...aliases].flatMap((each) => this.#view.named(vni, each));
    const first = Math.min(...others.map(servicesSince));
    return first < servicesSince({ ips }) ? first : 0;
  }

  /** Call when the data path has not seen a local MAC for the ageing time. */
  handleMacExpired(now: number, vni: number, mac: number): void {
    const local = this.#locals.get(vni)?.get(mac);
    if (local === undefined) return;
    local.isSeen = false;
    if (this.#declared.get(vni)?.has(mac) !== true) this.#deleteRecord(now, vni, mac);
  }

  /**
   * Call when a local MAC uses an IP address. Each address belongs to one MAC: the MAC that it was assigned
   * to, or else the last MAC that used it. Returns false if this MAC does not get the address.
   */
  handleIpLearned(now: number, vni: number, mac: number, ip: string): boolean {
    const text = canonical(ip);
    if (text === undefined) {
      this.#count(BAD_IP);
      return false;
    }
    const local = this.#locals.get(vni)?.get(mac);
    if (local === undefined) return false;
    this.#confirm(local);
    const own = local.ips.find((claimed) => claimed.ip === text);
    // A restored claim on a floating address keeps its time of 0. With the current time, the reply to a probe
    // would outrank an announcement on another host whose record has not arrived yet.
    const keepsTime = own !== undefined && (own.sinceMs > 0 || this.#checks.has({ vni, mac, ip: text }));
    if (keepsTime && !this.#addresses.isOutranked(vni, mac, own)) return true;
    const claim = this.#addresses.newClaim(vni, text, own?.isAssigned ?? false);
    const holder = this.#addresses.localRival(vni, mac, text);
    if (holder?.isAssigned === true || this.#addresses.isOutranked(vni, mac, claim)) {
      this.#count(ASSIGNED);
      return false;
    }
    const key = `${vni} ${text}`;
    const isMove = holder !== undefined || this.#addresses.remoteRival(vni, mac, text) !== undefined;
    const isAdditional = this.#declared.get(vni)?.has(mac) === true && !isLinkLocal(text);
    if (isMove || isAdditional) this.#checks.add({ vni, mac, ip: text });
    if (this.#damper.isFrozen(now, key) && this.#addresses.stateOf({ vni, mac, ip: text }) !== 'none') {
      this.#count(FROZEN);
      return false;
    }
    if (isMove) this.#damper.moved(now, key);
    this.#dropFromOther(now, vni, mac, text);
    const ips = [...local.ips.filter((known) => known !== own), claim];
    if (ips.length > ENDPOINT_IPS_MAX) {
      // The endpoint's name resolves to its assigned addresses, so the oldest learned address is dropped.
      const oldest = ips.findIndex(({ isAssigned }) => !isAssigned);
      ips.splice(oldest, 1);
      this.#onCut?.('addresses', { vni, mac, name: local.name });
    }
    return this.#write(now, vni, mac, { ...local, ips });
  }

  /**
   * Call instead of `handleIpLearned` if the frame was a reply to the router. A reply to a probe takes no
   * address from another MAC, because that MAC has claimed the address after the probe was sent.
   */
  handleIpSolicited(now: number, address: LocalAddress): void {
    if (this.#checks.has(address) && this.#addresses.stateOf(address) === 'rival') return;
    this.handleIpLearned(now, address.vni, address.mac, address.ip);
  }

  /**
   * Restores an address that a local MAC used before the daemon restarted. Every other claim on the address
   * outranks it.
   */
  restoreIp(now: number, vni: number, mac: number, ip: string): void {
    const local = this.#locals.get(vni)?.get(mac);
    if (local === undefined) return;
    this.#checks.add({ vni, mac, ip });
    if (
      this.hasIp(vni, mac, ip) ||
      this.#addresses.localRival(vni, mac, ip) !== undefined ||
      this.#addresses.remoteRival(vni, mac, ip) !== undefined
    )
      return;
    const ips = [...local.ips, { ip, ...RESTORED }].slice(0, ENDPOINT_IPS_MAX);
    this.#write(now, vni, mac, { ...local, ips });
  }

  /** Withdraws all addresses of a local MAC except `ips`. */
  keepOnlyIps(now: number, vni: number, mac: number, ips: readonly string[]): void {
    for (const { ip } of this.#locals.get(vni)?.get(mac)?.ips ?? []) {
      if (ips.includes(ip)) continue;
      this.#dropIp(now, vni, mac, ip);
      this.#checks.delete({ vni, mac, ip });
    }
  }

  /** Starts to check floating addresses. Call when the local MACs can reply. */
  startChecks(now: number): void {
    this.#checks.start(now);
  }

  /**
   * Call when a local MAC has replied to a probe. Returns true if the address must be announced, because
   * clients may still have another MAC for it. A link-local address may be a router's, whose router flag an
   * announcement would clear.
   */
  handleProbeReply(now: number, address: LocalAddress): boolean {
    const { vni, mac, ip } = address;
    if (!this.#checks.handleReply(address) || this.#addresses.stateOf(address) === 'rival') return false;
    return this.handleIpLearned(now, vni, mac, ip) && !isLinkLocal(ip);
  }

  /** Whether this host announces the IP address for this local MAC. */
  hasIp(vni: number, mac: number, ip: string): boolean {
    return this.#addresses.has(vni, mac, ip);
  }

  /** Handles a changed record. Withdraws this host's claim if the claim of another live host outranks it. */
  handleChange(now: number, change: StateChange): void {
    if (change.table !== TABLE.endpoint) return;
    const mac = macOfKeyHex(change.keyHex);
    const vni = change.scope;
    if (mac === undefined) return;
    for (const { ip } of this.#view.ipsOf(vni, mac)) this.#yieldIp(now, vni, mac, ip);
    const declared = this.#declared.get(vni)?.get(mac);
    const isLocal = this.#locals.get(vni)?.has(mac) === true;
    if (!isLocal && declared === undefined) return;
    const [best] = this.#claims(vni, mac);
    const isRemote = best !== undefined && best.owner !== this.#self && !best.held;
    if (isLocal && isRemote) this.#deleteRecord(now, vni, mac);
    // Another host claimed the MAC of a declared endpoint for a while, and has withdrawn it or is down.
    else if (!isLocal && !isRemote) this.#announceNow(now, vni, mac, declared!);
  }

  /**
   * Announces the endpoints from before a restart again, so that no host's tables change. They expire unless
   * they send traffic.
   */
  restore(now: number, endpoints: readonly RestoredEndpoint[]): void {
    for (const { vni, mac, ips, floating = [] } of endpoints) {
      if (this.#rivalMobility(vni, mac) !== undefined) continue;
      for (const ip of floating.map(canonical)) if (ip !== undefined) this.#checks.add({ vni, mac, ip });
      const texts = ips
        .map(canonical)
        .filter((ip) => ip !== undefined)
        .filter((ip) => !this.#addresses.remoteRival(vni, mac, ip));
      if (this.#locals.get(vni)?.has(mac) === true) {
        for (const ip of texts) if (this.#checks.has({ vni, mac, ip })) this.restoreIp(now, vni, mac, ip);
        continue;
      }
      // A restored claim counts as older than every other, because the address may have been unused for a
      // long time.
      const claimed = texts.slice(0, ENDPOINT_IPS_MAX).map((ip) => ({ ip, ...RESTORED }));
      const confirmByMs = now + this.#ageingMs;
      const local = { ...UNNAMED, mobility: 0, ips: claimed, confirmByMs, isSeen: false };
      if (this.#write(now, vni, mac, local)) this.#restoredLeft++;
    }
  }

  /** Withdraws all of this host's claims in a network that it has left. */
  removeNetwork(now: number, vni: number): void {
    this.#declared.delete(vni);
    for (const mac of this.#locals.get(vni)?.keys() ?? []) this.#deleteRecord(now, vni, mac);
  }

  /**
   * Returns the probes to send, and the addresses that were withdrawn because their probes were not answered.
   */
  handleDeadline(now: number): CheckEvent[] {
    this.#damper.takeThawed(now);
    for (const [vni, locals] of this.#restoredLeft === 0 ? [] : this.#locals) {
      for (const [mac, local] of locals) if (local.confirmByMs <= now) this.#deleteRecord(now, vni, mac);
    }
    const events = this.#checks.handleDeadline(now);
    for (const { type, vni, mac, ip } of events) if (type === 'unanswered') this.#dropIp(now, vni, mac, ip);
    return events;
  }

  nextDeadline(): number {
    let next = Math.min(this.#damper.nextThaw(), this.#checks.nextDeadline());
    if (this.#restoredLeft === 0) return next;
    for (const locals of this.#locals.values()) {
      for (const local of locals.values()) next = Math.min(next, local.confirmByMs);
    }
    return next;
  }

  /** The endpoints to restore after the next restart. */
  *announced(): Generator<RestoredEndpoint> {
    for (const [vni, locals] of this.#locals) {
      for (const [mac, { ips }] of locals) {
        const floating = this.#checks.ipsOf(vni, mac);
        yield { vni, mac, ips: ips.map(({ ip }) => ip), ...(floating.length > 0 && { floating }) };
      }
    }
  }

  /** Whether an endpoint of this host was written or deleted since the last call. */
  takeIsChanged(): boolean {
    const isChanged = this.#isChanged;
    this.#isChanged = false;
    return isChanged;
  }

  /** The number of this host's endpoints on a network, not counting the MAC `except`. */
  count(vni: number, except?: number): number {
    const locals = this.#locals.get(vni);
    if (locals === undefined) return 0;
    return locals.size - (except !== undefined && locals.has(except) ? 1 : 0);
  }

  *locals(vni: number): Generator<AnnouncedEndpoint & { readonly mac: number }> {
    for (const [mac, { ips, name }] of this.#locals.get(vni) ?? [])
      yield { mac, ips: ips.map(({ ip }) => ip), name };
  }

  /**
   * Counts failures by cause: "endpoint-refused" (the replicated state is full), "endpoint-frozen" (an
   * address moves too often), "ip-assigned-elsewhere" (an address is used here but assigned to another
   * endpoint) and "bad-ip".
   */
  counters(): ReadonlyMap<string, number> {
    return this.#counters;
  }

  /**
   * The highest mobility sequence number among the claims of other hosts on a MAC, if there is such a claim.
   */
  #rivalMobility(vni: number, mac: number): number | undefined {
    let highest: number | undefined;
    for (const { owner, value } of this.#claims(vni, mac)) {
      const mobility = owner === this.#self ? undefined : mobilityOf(value);
      if (mobility !== undefined && (highest === undefined || mobility > highest)) highest = mobility;
    }
    return highest;
  }

  /** The addresses that a MAC had on its previous host. It keeps them after a move until it uses others. */
  #rivalIps(vni: number, mac: number): readonly ClaimedIp[] {
    for (const { owner, value, hlc } of this.#claims(vni, mac)) {
      if (owner === this.#self || mobilityOf(value) === undefined) continue;
      return claimedIps(decodeEndpoint(value), hlc).map((claimed) => ({ ...claimed, isAssigned: false }));
    }
    return [];
  }

  #dropFromOther(now: number, vni: number, mac: number, ip: string): void {
    const holder = this.#addresses.localRival(vni, mac, ip);
    if (holder !== undefined) this.#displace(now, vni, holder.mac, ip);
  }

  /** The MAC may still have the address that it loses, so it is asked when the winner's claim ends. */
  #displace(now: number, vni: number, mac: number, ip: string): void {
    this.#checks.add({ vni, mac, ip });
    this.#dropIp(now, vni, mac, ip);
  }

  /**
   * Withdraws a local claim on an IP address that a MAC on another host has won, unless the address was
   * assigned locally.
   */
  #yieldIp(now: number, vni: number, mac: number, ip: string): void {
    const holder = this.#addresses.localRival(vni, mac, ip);
    if (holder === undefined || holder.isAssigned || !this.#addresses.isOutranked(vni, holder.mac, holder))
      return;
    this.#displace(now, vni, holder.mac, ip);
  }

  #claims(vni: number, mac: number): readonly Claim[] {
    const claims = this.#state.claims(vni, TABLE.endpoint, macKeyHex(mac));
    return claims.filter(({ owner }) => owner === this.#self || !this.#view.isForeign(vni, owner));
  }

  #write(now: number, vni: number, mac: number, local: Local): boolean {
    try {
      const { mobility, name, ports, role, digest, startedMs, ips: claims } = local;
      const aliases = this.#aliases.write(now, vni, mac, local.aliases);
      const ips = claims.map(({ ip }) => ip);
      const floats = claims.some(({ ip, isAssigned }) => !isAssigned && this.#checks.has({ vni, mac, ip }));
      const flags = floats ? ENDPOINT_FLOATING : 0;
      const value = encodeEndpoint({
        mobility,
        ips,
        claims,
        flags,
        name,
        ...aliases,
        ports,
        role,
        digest,
        startedMs,
      });
      this.#state.put(now, vni, TABLE.endpoint, macKey(mac), value);
    } catch (error) {
      if (!(error instanceof RangeError)) throw error;
      this.#count(REFUSED);
      this.#onCut?.('record', { vni, mac, name: local.name });
      return false;
    }
    const locals = this.#locals.getOrInsertComputed(vni, () => new Map<number, Local>());
    this.#addresses.replace(vni, mac, locals.get(mac)?.ips ?? [], local.ips);
    locals.set(mac, local);
    this.#isChanged = true;
    return true;
  }

  #deleteRecord(now: number, vni: number, mac: number): void {
    this.#aliases.write(now, vni, mac, []);
    for (const ip of this.#checks.ipsOf(vni, mac)) this.#checks.delete({ vni, mac, ip });
    const locals = this.#locals.get(vni);
    const local = locals?.get(mac);
    if (local === undefined) return;
    this.#confirm(local);
    this.#addresses.replace(vni, mac, local.ips, []);
    locals!.delete(mac);
    this.#isChanged = true;
    if (locals!.size === 0) this.#locals.delete(vni);
    this.#state.delete(now, vni, TABLE.endpoint, macKey(mac));
  }

  #dropIp(now: number, vni: number, mac: number, ip: string): void {
    const local = this.#locals.get(vni)?.get(mac);
    if (local === undefined) return;
    this.#write(now, vni, mac, { ...local, ips: local.ips.filter((known) => known.ip !== ip) });
  }

  #confirm(local: Local): void {
    if (local.confirmByMs === Infinity) return;
    local.confirmByMs = Infinity;
    this.#restoredLeft--;
  }

  #count(name: string): void {
    this.#counters.set(name, (this.#counters.get(name) ?? 0) + 1);
  }
}

function mobilityAfter(rival: number | undefined): number {
  return rival === undefined ? 0 : Math.min(rival + 1, MOBILITY_MAX);
}

/** Truncates a name to the length that fits a record. */
function shortName(name: string): string {
  let short = name;
  while (encodeText(short).length > ENDPOINT_NAME_MAX_BYTES) short = short.slice(0, -1);
  return short;
}

/** The canonical text of an IP address, or undefined if the address is malformed. */
function canonical(ip: string): string | undefined {
  const bytes = ipToBytes(ip);
  return bytes && bytesToIp(bytes);
}
