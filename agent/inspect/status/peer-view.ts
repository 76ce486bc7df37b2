/** The peers as shown to users. Read-only. */
import { toHex } from '../../../proto/bytes.ts';
import { isStandIn } from '../../../proto/stand-in.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import type { StateNode } from '../../../proto/state/interface.ts';
import { isReaderOnly, vniOfKeyHex } from '../../../proto/state/values/interest.ts';
import type { Member, SwimNode } from '../../../proto/swim/interface.ts';
import { announcedFastPathPort, decodeMeta, shownAddress } from '../../../proto/swim/meta.ts';
import type { EchoStatus } from '../../../proto/tunnel/echo.ts';
import type { TunnelStatus } from '../../../proto/tunnel/interface.ts';
import { STATE_VERSIONS, commonVersion } from '../../../proto/versions.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { formatHostPort } from '../../platform/config/address.ts';
import type { RunningConfig } from '../../platform/config/running.ts';
import type { Reconciler } from '../../datapath/forwarding/reconciler.ts';
import { otherMembers } from '../../cluster/gossip/members.ts';
import { refusalReason } from '../../cluster/gossip/version-problems.ts';
import type { NetworkDefinitions } from '../../overlay/networks/definitions/definitions.ts';
import type { JoinedNetwork } from '../../overlay/networks/local/joined.ts';
import type { AdmittedHost } from '../../../proto/enrolment/interface.ts';
import { roleOf } from '../../cluster/enrolment/schemas.ts';
import type { DownHosts } from '../../cluster/peers/down-hosts.ts';
import type { PeerLinks } from '../../cluster/peers/links.ts';
import type { Peer, Status } from './schemas.ts';

export interface PeerViewParts {
  readonly running: RunningConfig;
  readonly downHosts: Pick<DownHosts, 'list'>;
  /** undefined unless the host is a member of this host's closed cluster. */
  readonly admitted: (name: string) => AdmittedHost | undefined;
  /** Includes the members that are down. */
  readonly hostsBehindRouters: () => readonly string[];
  readonly echoes: () => readonly EchoStatus[];
  readonly swim: Pick<SwimNode, 'self' | 'members' | 'outdatedHosts'>;
  readonly state: Pick<StateNode, 'records'>;
  readonly reconciler: Pick<Reconciler, 'view'>;
  readonly definitions: Pick<NetworkDefinitions, 'resolution'>;
  readonly joined: () => readonly JoinedNetwork[];
  readonly links: Pick<PeerLinks, 'sessions' | 'paths' | 'relays' | 'fastPathTo' | 'fastPathProblemTo'>;
}

export class PeerView {
  readonly #parts: PeerViewParts;

  constructor(parts: PeerViewParts) {
    this.#parts = parts;
  }

  list(): Peer[] {
    const networks = this.#networksByOwner();
    const sessions = new Map(this.#parts.links.sessions().map((session) => [session.peer, session]));
    const echoes = new Map(this.#parts.echoes().map((echo) => [echo.peer, echo]));
    const peers = new Map<string, Peer>();
    for (const member of otherMembers(this.#parts.swim)) {
      const { name, state } = member;
      const peer = this.#peer(member, networks.get(name) ?? [], sessions.get(name));
      const blocked = state === 'alive' ? this.#blocked(peer, echoes.get(name)) : undefined;
      peers.set(name, { ...peer, ...(blocked && { blocked }) });
    }
    for (const { name, addr, since } of this.#parts.downHosts.list()) {
      const peer = peers.get(name) ?? { name, addr, state: 'dead', sealed: false, networks: [] };
      peers.set(name, { ...peer, downSince: since });
    }
    const behind = new Set(this.#parts.hostsBehindRouters());
    const outdated = this.#parts.swim.outdatedHosts(monotonicMs());
    return Array.from(peers.values(), (peer) => ({
      ...peer,
      ...(outdated.has(peer.name) && { incompatible: refusalReason(outdated.get(peer.name)!) }),
      ...(behind.has(peer.name) && { behindRouter: true }),
      ...admissionOf(this.#parts.admitted(peer.name)),
    }));
  }

  /** Across a router, only the port of the reachable host can be opened. */
  #blocked({ routerPath }: Peer, echo: EchoStatus | undefined): Peer['blocked'] {
    if (echo?.state !== 'silent' && echo?.state !== 'shut-here') return undefined;
    const isHere = routerPath === 'router' ? isStandIn(echo.addr.ip) : echo.state === 'shut-here';
    return isHere
      ? { direction: 'inbound', port: this.#parts.running.now.dataPort }
      : { direction: 'outbound', port: echo.addr.port };
  }

  #dataPath({ name, addr }: Member): Pick<Peer, 'dataPathAddr' | 'routerPath' | 'mapping'> {
    const { swim, reconciler } = this.#parts;
    const vtep = reconciler.view.vtep(name);
    if (vtep === undefined) return {};
    const isBehindRouter = isStandIn(swim.self.addr.ip);
    const row = vtep.peer === undefined ? undefined : reconciler.view.peerRow(vtep.peer);
    if (!isStandIn(vtep.ip)) {
      const routerPath = row?.isAcrossRouter ? 'router' : 'lan';
      return { dataPathAddr: vtep.ip, ...((isBehindRouter || isStandIn(addr.ip)) && { routerPath }) };
    }
    const to = row?.mapping;
    return {
      routerPath: isBehindRouter ? 'relay' : 'router',
      ...(to && { dataPathAddr: to.ip, mapping: formatHostPort(to.ip, to.port) }),
    };
  }

  #peer(member: Member, networks: readonly string[], session: TunnelStatus | undefined): Peer {
    const vtep = this.#parts.reconciler.view.vtep(member.name);
    const dataPath = this.#dataPath(member);
    const path = this.#parts.links.paths.path(member.name);
    const relay = this.#parts.links.relays.relayOf(member.name);
    const fastPath = this.#parts.links.fastPathTo(member.name);
    const fastPathProblem = this.#parts.links.fastPathProblemTo(member.name);
    const fastPathPort = announcedFastPathPort(member.meta);
    const version = decodeMeta(member.meta)?.version;
    const rttMs = path?.rttMs ?? member.rttMs;
    const reachable = member.state === 'alive' || member.state === 'suspect';
    return {
      name: member.name,
      addr: shownAddress(member),
      ...dataPath,
      state: member.state,
      sealed: session?.ageMs !== undefined,
      ...(session === undefined ? {} : { session: sessionOf(session) }),
      ...(rttMs === undefined ? {} : { rttMs: Math.round(rttMs * 1_000) / 1_000 }),
      ...(path?.proven === undefined ? {} : { pathMtu: path.proven }),
      ...(path?.proven === undefined || path.loss === undefined
        ? {}
        : { loss: Math.round(path.loss * 1_000) / 1_000 }),
      ...(reachable && vtep !== undefined && (relay !== undefined || dataPath.routerPath !== 'relay')
        ? { path: relay === undefined ? ('direct' as const) : (`relay:${relay}` as const) }
        : {}),
      ...(fastPath !== undefined && { fastPath }),
      ...(fastPathProblem !== undefined && { fastPathProblem }),
      ...(fastPathPort !== undefined && { fastPathPort }),
      ...(version !== undefined && { version }),
      ...versionsOf(member, session),
      networks: [...networks].sort(),
    };
  }

  /** Names of the networks that each host is attached to. */
  #networksByOwner(): Map<string, string[]> {
    const { state, definitions } = this.#parts;
    const { networks, apart } = definitions.resolution;
    const names = new Map([...apart, ...networks].map(({ value }) => [value.vni, value.name]));
    for (const network of this.#parts.joined()) names.set(network.vni, network.name);
    const found = new Map<string, string[]>();
    for (const { owner, key, value } of state.records(0, TABLE.interest)) {
      const vni = vniOfKeyHex(toHex(key));
      if (vni === undefined || isReaderOnly(value)) continue;
      found.getOrInsertComputed(owner, () => []).push(names.get(vni) ?? `vni-${vni}`);
    }
    return found;
  }
}

export function countByState(peers: readonly Pick<Peer, 'state'>[]): Status['peers'] {
  const counts = { alive: 0, suspect: 0, dead: 0, left: 0 };
  for (const { state } of peers) counts[state]++;
  return counts;
}

function versionsOf({ meta: bytes }: Member, session: TunnelStatus | undefined): Pick<Peer, 'protocol'> {
  const meta = decodeMeta(bytes);
  if (meta === undefined) return {};
  const state = commonVersion(STATE_VERSIONS, { min: meta.stateProtocolMin, max: meta.stateProtocolMax });
  const tunnel = session?.version;
  return state === undefined ? {} : { protocol: { state, ...(tunnel !== undefined && { tunnel }) } };
}

function sessionOf({ state, ageMs, rekeys, lastError }: TunnelStatus): NonNullable<Peer['session']> {
  return {
    state,
    ...(ageMs === undefined ? {} : { ageSeconds: Math.round(ageMs / 1_000) }),
    rekeys,
    ...(lastError === undefined ? {} : { error: lastError }),
  };
}

const admissionOf = (host: AdmittedHost | undefined): Partial<Peer> | undefined =>
  host && { ...roleOf(host.grant?.networks), ...(host.isEphemeral && { ephemeral: true }) };
