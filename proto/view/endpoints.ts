/**
 * Announces the endpoints on this host: maintains our endpoint records from what the data path learns.
 *
 * A MAC seen here that another host claims is announced with the next mobility sequence, so that all hosts follow it.
 * If another live claim outranks ours, ours is withdrawn. The same applies to IP addresses, where the later claim
 * wins (ip-owner.ts). A MAC or IP that moves here too often is ignored for a while; otherwise two machines with one
 * address would raise the sequence forever.
 *
 * Nothing else writes our endpoint records. Failures are counted and never block the data path.
 */
import { bytesToIp, ipToBytes } from '../address.ts';
import { encodeText } from '../bytes.ts';
import type { Claim, StateChange, StateNode } from '../state/interface.ts';
import { TABLE } from '../state/interface.ts';
import { limitAliases } from '../state/values/aliases.ts';
import {
  ENDPOINT_IPS_MAX,
  ENDPOINT_NAME_MAX_BYTES,
  ENDPOINT_PORTS_MAX,
  MOBILITY_MAX,
  NO_ROLE,
  SINCE_MAX_MS,
  decodeEndpoint,
  encodeEndpoint,
  mobilityOf,
} from '../state/values/endpoint.ts';
import type { PublishedPorts, ServiceRole } from '../state/values/endpoint.ts';
import { macKey, macKeyHex, macOfKeyHex } from '../state/values/mac.ts';
import { AliasWriter } from './alias-records.ts';
import type { ForwardingView } from './forwarding.ts';
import { claimedIps, outranks } from './ip-owner.ts';
import type { ClaimedIp, IpOwner } from './ip-owner.ts';
import { MOVE_LIMIT, MOVE_WINDOW_MS, MoveDamper } from './move-damper.ts';
import { servicesSince } from './services-since.ts';

/** `addresses`: the endpoint uses more addresses than a record holds. `record`: the state has no room for its record. */
export type EndpointCut = 'addresses' | 'record';
export type CutEndpoint = { readonly vni: number; readonly mac: number; readonly name: string };

export interface EndpointOptions {
  readonly self: string;
  /** Ms since 1970. Orders the claims on an IP. */
  readonly wall: () => number;
  /**
   * The current owners of MACs and IPs. It must process a change before this object does. Claims of foreign owners
   * are ignored.
   */
  readonly view: Pick<ForwardingView, 'isForeign' | 'ipOwner' | 'ipsOf' | 'named'>;
  readonly onCut?: (kind: EndpointCut, endpoint: CutEndpoint) => void;
  /** Restored MACs without traffic for this long are withdrawn. Equals the ageing time of the data path. */
  readonly ageingMs?: number;
  readonly moveLimit?: number;
  readonly moveWindowMs?: number;
}

/** An endpoint that is known from Docker or an operator, not only from its frames. */
export interface AnnouncedEndpoint {
  readonly ips: readonly string[];
  /** Short name for display; may be empty. */
  readonly name: string;
  /** Its other DNS names. */
  readonly aliases?: readonly string[];
  readonly ports?: readonly PublishedPorts[];
  readonly role?: Omit<ServiceRole, 'sinceMs'>;
}

/** An endpoint of an earlier run of this daemon. */
export interface RestoredEndpoint {
  readonly vni: number;
  readonly mac: number;
  readonly ips: readonly string[];
}

interface Local {
  readonly mobility: number;
  readonly name: string;
  readonly aliases: readonly string[];
  readonly ports: readonly PublishedPorts[];
  readonly role: ServiceRole;
  readonly ips: readonly ClaimedIp[];
  /**
   * When to withdraw a restored MAC that was not seen yet. Infinity: the data path knows it and reports when it ages.
   */
  confirmByMs: number;
  /** The data path has seen it and not reported that it aged. */
  isSeen: boolean;
}

const AGEING_MS = 300_000;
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
  readonly #macOfIp = new Map<string, number>();
  /** Endpoints that were announced explicitly. They stay without traffic. */
  readonly #said = new Map<number, Map<number, AnnouncedEndpoint>>();
  readonly #wall: () => number;
  readonly #view: EndpointOptions['view'];
  readonly #onCut: EndpointOptions['onCut'];
  readonly #counters = new Map<string, number>();
  #restoredLeft = 0;

  constructor(options: EndpointOptions, state: StateNode) {
    this.#state = state;
    this.#aliases = new AliasWriter(state);
    this.#self = options.self;
    this.#wall = options.wall;
    this.#view = options.view;
    this.#onCut = options.onCut;
    this.#ageingMs = options.ageingMs ?? AGEING_MS;
    this.#damper = new MoveDamper(options.moveLimit ?? MOVE_LIMIT, options.moveWindowMs ?? MOVE_WINDOW_MS);
  }

  /** The data path saw a MAC on a local port: new, moved here, or moved between ports. */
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
    if (rival !== undefined) this.#damper.moved(now, key);
    const said = this.#said.get(vni)?.get(mac);
    const ips = local?.ips ?? (said ? this.#assign(vni, mac, said) : this.#rivalIps(vni, mac));
    const { name, aliases = [], ports = [] } = local ?? said ?? { name: '' };
    const role = local?.role ?? { ...NO_ROLE, ...said?.role };
    const seen = { confirmByMs: Infinity, isSeen: true };
    this.#write(now, vni, mac, { mobility: mobilityAfter(rival), name, aliases, ports, role, ips, ...seen });
  }

  /**
   * Announces an endpoint immediately, whether or not it sends traffic, until it is withdrawn. Cuts off what exceeds
   * the limits; omits and counts malformed addresses.
   */
  announce(now: number, vni: number, mac: number, announced: AnnouncedEndpoint): void {
    const { ips, name, aliases = [], ports = [], role } = announced;
    const texts = ips.map(canonical).filter((ip) => ip !== undefined);
    if (texts.length < ips.length) this.#count(BAD_IP);
    const said = {
      ips: [...new Set(texts)].slice(0, ENDPOINT_IPS_MAX),
      name: shortName(name),
      aliases: limitAliases(aliases).kept,
      ports: ports.slice(0, ENDPOINT_PORTS_MAX),
      ...(role && { role }),
    };
    const all = this.#said.get(vni);
    if (all === undefined) this.#said.set(vni, new Map([[mac, said]]));
    else all.set(mac, said);
    this.#announceNow(now, vni, mac, said);
  }

  /** Withdraws an endpoint. If the data path still sees its MAC, that stays announced without a name. */
  withdraw(now: number, vni: number, mac: number): void {
    const all = this.#said.get(vni);
    if (all?.delete(mac) !== true) return;
    if (all.size === 0) this.#said.delete(vni);
    const local = this.#locals.get(vni)?.get(mac);
    if (local?.isSeen !== true) return this.#deleteRecord(now, vni, mac);
    const ips = local.ips.map((claimed) => ({ ...claimed, isAssigned: false }));
    this.#write(now, vni, mac, { ...local, name: '', aliases: [], ports: [], role: NO_ROLE, ips });
  }

  #announceNow(now: number, vni: number, mac: number, said: AnnouncedEndpoint): void {
    const local = this.#locals.get(vni)?.get(mac);
    if (local !== undefined) this.#confirm(local);
    const rival = this.#rivalMobility(vni, mac);
    const isOurs = local !== undefined && (rival === undefined || local.mobility > rival);
    const mobility = isOurs ? local.mobility : mobilityAfter(rival);
    const assigned = this.#assign(vni, mac, said);
    for (const { ip } of assigned) this.#dropFromOther(now, vni, mac, ip);
    const others = local?.ips.filter(({ ip, isAssigned }) => !isAssigned && !said.ips.includes(ip)) ?? [];
    const ips = [...assigned, ...others].slice(0, ENDPOINT_IPS_MAX);
    const isSeen = local?.isSeen ?? false;
    const { name, aliases = [], ports = [] } = said;
    const role = { ...NO_ROLE, ...said.role, sinceMs: this.#servicesSince(vni, said, assigned) };
    this.#write(now, vni, mac, { mobility, name, aliases, ports, role, ips, confirmByMs: Infinity, isSeen });
  }

  /** A service is as old as its first member, also when that has gone: so each member takes it from those before. */
  #servicesSince(vni: number, { name, aliases = [] }: AnnouncedEndpoint, ips: readonly ClaimedIp[]): number {
    const others = [name.toLowerCase(), ...aliases].flatMap((each) => this.#view.named(vni, each));
    const first = Math.min(...others.map(servicesSince));
    return first < servicesSince({ ips }) ? first : 0;
  }

  /** Keeps the time of an existing claim, unless another endpoint has the IP now. */
  #assign(vni: number, mac: number, { ips }: AnnouncedEndpoint): ClaimedIp[] {
    const known = this.#locals.get(vni)?.get(mac)?.ips ?? [];
    return ips.map((ip) => {
      const before = known.find((claimed) => claimed.ip === ip && claimed.isAssigned);
      if (before !== undefined && !this.#isOutranked(vni, mac, before)) return before;
      return { ip, sinceMs: this.#sinceNow(vni, ip), isAssigned: true };
    });
  }

  /** The data path has not seen a local MAC for the ageing time. */
  handleMacExpired(now: number, vni: number, mac: number): void {
    const local = this.#locals.get(vni)?.get(mac);
    if (local === undefined) return;
    local.isSeen = false;
    if (this.#said.get(vni)?.has(mac) !== true) this.#deleteRecord(now, vni, mac);
  }

  /**
   * A local MAC uses an address. Each address belongs to one MAC: the one that it was assigned to, or else the last
   * one that used it. False if this MAC doesn't get it.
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
    const ours = local.ips.find((claimed) => claimed.ip === text);
    if (ours !== undefined && ours.sinceMs > 0 && !this.#isOutranked(vni, mac, ours)) return true;
    const claim = { ip: text, sinceMs: this.#sinceNow(vni, text), isAssigned: ours?.isAssigned ?? false };
    const holder = this.#otherHolder(vni, mac, text);
    if (holder?.isAssigned === true || this.#isOutranked(vni, mac, claim)) {
      this.#count(ASSIGNED);
      return false;
    }
    const key = `${vni} ${text}`;
    if (this.#damper.isFrozen(now, key)) {
      this.#count(FROZEN);
      return false;
    }
    if (holder !== undefined || this.#rivalFor(vni, mac, text) !== undefined) this.#damper.moved(now, key);
    this.#dropFromOther(now, vni, mac, text);
    const ips = [...local.ips.filter((known) => known !== ours), claim];
    if (ips.length > ENDPOINT_IPS_MAX) {
      // The endpoint's name resolves to its assigned addresses, so the oldest of the others gives way.
      const oldest = ips.findIndex(({ isAssigned }) => !isAssigned);
      ips.splice(oldest, 1);
      this.#onCut?.('addresses', { vni, mac, name: local.name });
    }
    return this.#write(now, vni, mac, { ...local, ips });
  }

  /** Restores an address that a local MAC used in an earlier run. All other claims count as later. */
  restoreIp(now: number, vni: number, mac: number, ip: string): void {
    const local = this.#locals.get(vni)?.get(mac);
    if (local === undefined || this.hasIp(vni, mac, ip)) return;
    if (this.#otherHolder(vni, mac, ip) !== undefined || this.#rivalFor(vni, mac, ip) !== undefined) return;
    const ips = [...local.ips, { ip, ...RESTORED }].slice(0, ENDPOINT_IPS_MAX);
    this.#write(now, vni, mac, { ...local, ips });
  }

  /** Withdraws all other addresses of a local MAC. */
  keepOnlyIps(now: number, vni: number, mac: number, ips: readonly string[]): void {
    for (const { ip } of this.#locals.get(vni)?.get(mac)?.ips ?? [])
      if (!ips.includes(ip)) this.#dropIp(now, vni, mac, ip);
  }

  /** Whether we announce this IP for this local MAC. */
  hasIp(vni: number, mac: number, ip: string): boolean {
    return this.#macOfIp.get(`${vni} ${ip}`) === mac;
  }

  /** Handles a change of a key. Withdraws our claim if another live owner outranks it. */
  handleChange(now: number, change: StateChange): void {
    if (change.table !== TABLE.endpoint) return;
    const mac = macOfKeyHex(change.keyHex);
    const vni = change.scope;
    if (mac === undefined) return;
    for (const { ip } of this.#view.ipsOf(vni, mac)) this.#yieldIp(now, vni, mac, ip);
    const said = this.#said.get(vni)?.get(mac);
    const isLocal = this.#locals.get(vni)?.has(mac) === true;
    if (!isLocal && said === undefined) return;
    const [best] = this.#claims(vni, mac);
    const isOthers = best !== undefined && best.owner !== this.#self && !best.held;
    if (isLocal && isOthers) this.#deleteRecord(now, vni, mac);
    // Another host had it for a while and is gone.
    else if (!isLocal && !isOthers) this.#announceNow(now, vni, mac, said!);
  }

  /**
   * Announces the endpoints of the last run again, so that no host's tables change. Those that show no traffic
   * expire.
   */
  restore(now: number, endpoints: readonly RestoredEndpoint[]): void {
    for (const { vni, mac, ips } of endpoints) {
      if (this.#locals.get(vni)?.has(mac) === true || this.#rivalMobility(vni, mac) !== undefined) continue;
      const texts = ips.map(canonical).filter((ip) => ip !== undefined && !this.#rivalFor(vni, mac, ip));
      // Older than every other claim, because the address may have been unused for a long time.
      const claimed = texts.slice(0, ENDPOINT_IPS_MAX).map((ip) => ({ ip: ip!, ...RESTORED }));
      const confirmByMs = now + this.#ageingMs;
      const local = {
        mobility: 0,
        name: '',
        aliases: [],
        ports: [],
        role: NO_ROLE,
        ips: claimed,
        confirmByMs,
        isSeen: false,
      };
      if (this.#write(now, vni, mac, local)) this.#restoredLeft++;
    }
  }

  /** This host left the network: withdraws all our claims in it. */
  removeNetwork(now: number, vni: number): void {
    this.#said.delete(vni);
    for (const mac of this.#locals.get(vni)?.keys() ?? []) this.#deleteRecord(now, vni, mac);
  }

  handleDeadline(now: number): void {
    this.#damper.takeThawed(now);
    if (this.#restoredLeft === 0) return;
    for (const [vni, locals] of this.#locals) {
      for (const [mac, local] of locals) if (local.confirmByMs <= now) this.#deleteRecord(now, vni, mac);
    }
  }

  nextDeadline(): number {
    let next = this.#damper.nextThaw();
    if (this.#restoredLeft === 0) return next;
    for (const locals of this.#locals.values()) {
      for (const local of locals.values()) next = Math.min(next, local.confirmByMs);
    }
    return next;
  }

  /** The endpoints to restore in the next run. */
  *announced(): Generator<RestoredEndpoint> {
    for (const [vni, locals] of this.#locals) {
      for (const [mac, { ips }] of locals) yield { vni, mac, ips: ips.map(({ ip }) => ip) };
    }
  }

  /** Number of endpoints of this host on a network, optionally without one of them. */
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
   * "endpoint-refused" (state is full), "endpoint-frozen" (moves too often), "ip-assigned-elsewhere" (in use here,
   * but assigned to another endpoint), "bad-ip".
   */
  counters(): ReadonlyMap<string, number> {
    return this.#counters;
  }

  /** Highest mobility sequence among the claims of others; undefined when there is none. */
  #rivalMobility(vni: number, mac: number): number | undefined {
    let highest: number | undefined;
    for (const { owner, value } of this.#claims(vni, mac)) {
      const mobility = owner === this.#self ? undefined : mobilityOf(value);
      if (mobility !== undefined && (highest === undefined || mobility > highest)) highest = mobility;
    }
    return highest;
  }

  /** A MAC that moves here keeps its addresses until it uses others. */
  #rivalIps(vni: number, mac: number): readonly ClaimedIp[] {
    for (const { owner, value, hlc } of this.#claims(vni, mac)) {
      if (owner === this.#self || mobilityOf(value) === undefined) continue;
      return claimedIps(decodeEndpoint(value), hlc).map((claimed) => ({ ...claimed, isAssigned: false }));
    }
    return [];
  }

  /** The endpoint of another host that has this IP now, with another MAC. */
  #rivalFor(vni: number, mac: number, ip: string): IpOwner | undefined {
    const best = this.#view.ipOwner(vni, ip);
    return best === undefined || best.owner === this.#self || best.mac === mac ? undefined : best;
  }

  #isOutranked(vni: number, mac: number, claimed: ClaimedIp): boolean {
    const rival = this.#rivalFor(vni, mac, claimed.ip);
    return rival !== undefined && outranks(rival, { owner: this.#self, held: false, mac, ...claimed });
  }

  /** The time for a new claim: now, or later than the superseded claim if clocks differ. */
  #sinceNow(vni: number, ip: string): number {
    const before = this.#view.ipOwner(vni, ip)?.sinceMs ?? 0;
    return Math.min(Math.max(Math.floor(this.#wall()), before + 1), SINCE_MAX_MS);
  }

  /** The claim on this IP by another MAC of this host. */
  #otherHolder(vni: number, mac: number, ip: string): (ClaimedIp & { readonly mac: number }) | undefined {
    const holder = this.#macOfIp.get(`${vni} ${ip}`);
    if (holder === undefined || holder === mac) return undefined;
    const claimed = this.#locals
      .get(vni)
      ?.get(holder)
      ?.ips.find((known) => known.ip === ip);
    return claimed && { ...claimed, mac: holder };
  }

  #dropFromOther(now: number, vni: number, mac: number, ip: string): void {
    const holder = this.#otherHolder(vni, mac, ip);
    if (holder !== undefined) this.#dropIp(now, vni, holder.mac, ip);
  }

  /** Another host's MAC claims an IP. If it wins, withdraws our claim, unless the IP was assigned to ours. */
  #yieldIp(now: number, vni: number, mac: number, ip: string): void {
    const holder = this.#otherHolder(vni, mac, ip);
    if (holder === undefined || holder.isAssigned || !this.#isOutranked(vni, holder.mac, holder)) return;
    this.#dropIp(now, vni, holder.mac, ip);
  }

  #claims(vni: number, mac: number): readonly Claim[] {
    const claims = this.#state.claims(vni, TABLE.endpoint, macKeyHex(mac));
    return claims.filter(({ owner }) => owner === this.#self || !this.#view.isForeign(vni, owner));
  }

  #write(now: number, vni: number, mac: number, local: Local): boolean {
    try {
      const { mobility, name, ports, role, ips: claims } = local;
      const aliases = this.#aliases.write(now, vni, mac, local.aliases);
      const ips = claims.map(({ ip }) => ip);
      const value = encodeEndpoint({ mobility, ips, claims, flags: 0, name, ...aliases, ports, role });
      this.#state.put(now, vni, TABLE.endpoint, macKey(mac), value);
    } catch (error) {
      if (!(error instanceof RangeError)) throw error;
      this.#count(REFUSED);
      this.#onCut?.('record', { vni, mac, name: local.name });
      return false;
    }
    this.#forgetIps(vni, mac);
    for (const { ip } of local.ips) this.#macOfIp.set(`${vni} ${ip}`, mac);
    const locals = this.#locals.get(vni);
    if (locals === undefined) this.#locals.set(vni, new Map([[mac, local]]));
    else locals.set(mac, local);
    return true;
  }

  #deleteRecord(now: number, vni: number, mac: number): void {
    this.#aliases.write(now, vni, mac, []);
    const locals = this.#locals.get(vni);
    const local = locals?.get(mac);
    if (local === undefined) return;
    this.#confirm(local);
    this.#forgetIps(vni, mac);
    locals!.delete(mac);
    if (locals!.size === 0) this.#locals.delete(vni);
    this.#state.delete(now, vni, TABLE.endpoint, macKey(mac));
  }

  #dropIp(now: number, vni: number, mac: number, ip: string): void {
    const local = this.#locals.get(vni)?.get(mac);
    if (local === undefined) return;
    this.#write(now, vni, mac, { ...local, ips: local.ips.filter((known) => known.ip !== ip) });
  }

  #forgetIps(vni: number, mac: number): void {
    for (const { ip } of this.#locals.get(vni)?.get(mac)?.ips ?? []) {
      if (this.#macOfIp.get(`${vni} ${ip}`) === mac) this.#macOfIp.delete(`${vni} ${ip}`);
    }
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

/** Cuts a name to the maximum length. */
function shortName(name: string): string {
  let short = name;
  while (encodeText(short).length > ENDPOINT_NAME_MAX_BYTES) short = short.slice(0, -1);
  return short;
}

/** Canonical text of an address; undefined if it is malformed. */
function canonical(ip: string): string | undefined {
  const bytes = ipToBytes(ip);
  return bytes && bytesToIp(bytes);
}
