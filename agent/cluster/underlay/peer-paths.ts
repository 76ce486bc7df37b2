/**
 * Decides through which interfaces the traffic for each peer may leave this host.
 *
 * The kernel routes by destination alone. When the route through a VPN vanishes, packets for the VPN's
 * addresses follow the default route, even from a socket that is bound to the VPN's address. So each peer has
 * a path: at first the interface that has this host's data path address, and later the interfaces through
 * which that peer has last answered a probe. path-rules.ts drops the rest.
 *
 * A static peer answers no probes. Its path follows every route except a default route.
 */
import type { Finding } from '../../platform/base/findings/finding.ts';
import { listed } from '../../platform/base/findings/limits.ts';
import type { Log } from '../../platform/base/log.ts';
import type { PeerPath } from '../../platform/store/underlay-file.ts';

export interface PathPeer {
  readonly name: string;
  /** The peer's data path address. */
  readonly ip: string;
  /** False for a peer that never answers a probe. */
  readonly isProbed: boolean;
}

export interface PeerRoute {
  /** A multipath route has several. */
  readonly interfaces: readonly string[];
  readonly isDefault: boolean;
}

export interface PeerPathsOptions {
  /** The interface of the data path address. */
  readonly home: string;
  /** The paths of an earlier run. */
  readonly paths: readonly PeerPath[];
  /** The route from the data path address; undefined if the kernel would send nothing. */
  readonly routeTo: (ip: string) => PeerRoute | undefined;
  /** Sends one probe along the current route. It contains no traffic of containers. */
  readonly probe: (peer: PathPeer, onAnswer: () => void) => void;
  /** Called when an answer has changed a path. */
  readonly onChange: () => void;
  readonly log: Log;
}

/** A peer that is routed through an interface outside its path. */
interface Diversion {
  readonly peer: PathPeer;
  readonly route: PeerRoute;
  readonly sinceMs: number;
  probedMs: number;
  isReported: boolean;
}

export const LOOPBACK = 'lo';
const PROBE_INTERVAL_MS = 500;
/** A peer that is reachable answers sooner. */
const REPORT_MS = 3_000;
const NAMED_MAX = 5;
/** The number of paths that are kept for hosts that are no peers now. The oldest are dropped. */
const ABSENT_MAX = 1_000;

export class PeerPaths {
  readonly #options: PeerPathsOptions;
  #home: string;
  /** By address. A peer without an entry uses the home interface. */
  readonly #paths: Map<string, PeerPath>;
  /** By address. */
  #peers = new Map<string, PathPeer>();
  #diversions = new Map<string, Diversion>();
  /** By address. A change of members does not cost a lookup for each peer. */
  #routes = new Map<string, PeerRoute | undefined>();

  constructor(options: PeerPathsOptions) {
    this.#options = options;
    this.#home = options.home;
    this.#paths = new Map(options.paths.map((path) => [path.ip, path]));
  }

  get home(): string {
    return this.#home;
  }

  /** The paths that differ from the home interface. */
  list(): PeerPath[] {
    return [...this.#paths.values()];
  }

  /** The peers whose traffic is dropped until they answer. */
  diverted(): PathPeer[] {
    return Array.from(this.#diversions.values(), ({ peer }) => peer);
  }

  /**
   * The peers keep their paths, because the answer of one member proves nothing about the routes to the
   * others.
   */
  setHome(home: string): void {
    if (home === this.#home) return;
    const before = Array.from(this.#peers.values(), (peer) => [peer, this.#interfacesOf(peer.ip)] as const);
    this.#home = home;
    for (const [peer, interfaces] of before) this.#setPath(peer, interfaces);
  }

  /** Call when the routes or the data path address may have changed. */
  forgetRoutes(): void {
    this.#routes.clear();
  }

  /** Adds a peer whose route matches its path. Returns false if it needs an `update` instead. */
  add(peer: PathPeer): boolean {
    // The peer may have had a path at a former address.
    if (this.#paths.size > 0 && this.#peers.get(peer.ip)?.name !== peer.name) return false;
    const route = this.#routes.get(peer.ip) ?? this.#options.routeTo(peer.ip);
    this.#routes.set(peer.ip, route);
    this.#peers.set(peer.ip, peer);
    return route === undefined || this.#isAllowed(peer.ip, route);
  }

  /** Compares the route of each peer with its path, and probes. */
  update(nowMs: number, peers: readonly PathPeer[]): void {
    this.#peers = new Map(peers.map((peer) => [peer.ip, peer]));
    this.#prune();
    const [routes, diversions] = [this.#routes, this.#diversions];
    [this.#routes, this.#diversions] = [new Map(), new Map()];
    for (const peer of this.#peers.values()) {
      const route = routes.has(peer.ip) ? routes.get(peer.ip) : this.#options.routeTo(peer.ip);
      this.#routes.set(peer.ip, route);
      if (route === undefined || this.#isAllowed(peer.ip, route)) continue;
      if (!peer.isProbed && this.#isDeliberate(peer.ip, route)) this.#setPath(peer, route.interfaces);
      else this.#divert(nowMs, peer, route, diversions.get(peer.ip));
    }
    this.#report(nowMs);
  }

  findings(): Finding[] {
    const reported = [...this.#diversions.values()].filter(({ isReported }) => isReported);
    return reported.length === 0
      ? []
      : [{ check: 'address', severity: 'error', ...this.#describe(reported) }];
  }

  /** A host without containers leaves the cluster when it stops, so its path is kept for its return. */
  #prune(): void {
    const names = new Set(Array.from(this.#peers.values(), ({ name }) => name));
    const absent = this.list().filter(({ ip }) => !this.#peers.has(ip));
    for (const [index, { ip, name }] of absent.entries())
      if (names.has(name) || index < absent.length - ABSENT_MAX) this.#paths.delete(ip);
  }

  #interfacesOf(ip: string): readonly string[] {
    return this.#paths.get(ip)?.interfaces ?? [this.#home];
  }

  #isAllowed(ip: string, { interfaces }: PeerRoute): boolean {
    const allowed = this.#interfacesOf(ip);
    return interfaces.every((name) => name === LOOPBACK || allowed.includes(name));
  }

  /**
   * An address on the loopback interface selects no path, so the first route of a peer counts, whatever it
   * is.
   */
  #isDeliberate(ip: string, { isDefault }: PeerRoute): boolean {
    return !isDefault || (this.#home === LOOPBACK && !this.#paths.has(ip));
  }

  #setPath({ name, ip }: PathPeer, interfaces: readonly string[]): void {
    if (interfaces.every((each) => each === this.#home)) this.#paths.delete(ip);
    else this.#paths.set(ip, { name, ip, interfaces: [...interfaces] });
  }

  #divert(nowMs: number, peer: PathPeer, route: PeerRoute, before: Diversion | undefined): void {
    const diversion =
      before !== undefined && isSameRoute(before.route, route)
        ? before
        : { peer, route, sinceMs: nowMs, probedMs: -Infinity, isReported: false };
    this.#diversions.set(peer.ip, diversion);
    if (!peer.isProbed || nowMs - diversion.probedMs < PROBE_INTERVAL_MS) return;
    diversion.probedMs = nowMs;
    this.#options.probe(peer, () => this.#handleAnswer(diversion));
  }

  #handleAnswer(diversion: Diversion): void {
    const { peer, route } = diversion;
    const { routeTo, onChange, log } = this.#options;
    // If the former route is back, the probe may have taken that one.
    if (this.#diversions.get(peer.ip) !== diversion || !isSameRoute(route, routeTo(peer.ip))) return;
    this.#diversions.delete(peer.ip);
    this.#setPath(peer, route.interfaces);
    log.info(
      { peer: peer.name, addr: peer.ip },
      `traffic to this peer now leaves through ${route.interfaces.join(' and ')}, where the peer has answered`,
    );
    onChange();
  }

  #report(nowMs: number): void {
    const due = [...this.#diversions.values()].filter(
      ({ isReported, sinceMs }) => !isReported && nowMs - sinceMs >= REPORT_MS,
    );
    if (due.length === 0) return;
    for (const diversion of due) diversion.isReported = true;
    const { what, cure } = this.#describe(due);
    this.#options.log.error({ count: due.length }, `${what}. ${cure}`);
  }

  #describe(diversions: readonly Diversion[]): Required<Pick<Finding, 'what' | 'cure'>> {
    const named = diversions.map(({ peer: { name, ip }, route }) => {
      const who = name === ip ? ip : `${name} (${ip})`;
      return `${who} through ${route.interfaces.join(' and ')} instead of ${this.#interfacesOf(ip).join(' and ')}`;
    });
    const forStatic = diversions.some(({ peer }) => !peer.isProbed)
      ? ' A static peer cannot answer: add a route for its address.'
      : '';
    return {
      what: `this host drops the traffic to peers whose route has left its interface: ${listed(named, NAMED_MAX)}`,
      cure: `Restore the route, for example by starting the VPN. The traffic also continues when a peer answers through the new interface.${forStatic}`,
    };
  }
}

function isSameRoute(a: PeerRoute, b: PeerRoute | undefined): boolean {
  return a.interfaces.join() === b?.interfaces.join();
}
