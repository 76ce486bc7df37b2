import type { Address } from '../../../proto/env.ts';
import type { Signer } from '../../../proto/signing.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import type { StateNode } from '../../../proto/state/interface.ts';
import { encodeVtep, vtepKey } from '../../../proto/state/values/vtep.ts';
import type { EncryptionDeps } from '../../../proto/swim/encryption.ts';
import { decodeMeta, encodeMeta } from '../../../proto/swim/meta.ts';
import { isSameAddress } from '../../../proto/swim/peer.ts';
import { relocatedMeta } from '../../../proto/swim/relocation.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { unwatchAll } from '../../platform/base/signal.ts';
import type { Watchable } from '../../platform/base/signal.ts';
import { announcedAddresses, isBehindRouter, publicAddrFor } from '../../platform/config/advertise.ts';
import { HOST_LINK } from '../../platform/config/defaults.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';
import type { RunningConfig } from '../../platform/config/running.ts';
import { thisMachine } from '../../platform/config/underlay.ts';
import type { Dataplane } from '../../datapath/dataplane/dataplane.ts';
import { concernsHost } from '../../platform/io/netlink/host-changes.ts';
import { monitorNetlink } from '../../platform/io/netlink/netlink-monitor.ts';
import type { Log } from '../../platform/base/log.ts';
import type { AddressFile } from '../../platform/store/address-file.ts';
import type { KnownPeers } from '../../platform/store/known-peers.ts';
import type { StoredUnderlay, UnderlayFile } from '../../platform/store/underlay-file.ts';
import type { ClusterFeature } from '../enrolment/feature.ts';
import type { Gossip } from '../gossip/gossip.ts';
import { membersAt } from '../gossip/member-query.ts';
import { otherMembers } from '../gossip/members.ts';
import { HostAddress } from './host-address.ts';
import type { PathGuard } from './path-guard.ts';
import { UnderlayMemory } from './underlay-memory.ts';
import type { PeerLinks } from '../peers/links.ts';

export interface HostAddressParts {
  readonly running: RunningConfig;
  readonly gossip: Gossip;
  readonly dataplane: Dataplane;
  readonly links: Pick<
    PeerLinks,
    'setAddress' | 'sessions' | 'renewSession' | 'echo' | 'keptMappings' | 'announceMappings'
  >;
  readonly state: StateNode;
  readonly signer: Signer;
  /** Signals the address of this host at which a joining host has reached it. */
  readonly reached: Watchable<string>;
  readonly known: Pick<KnownPeers, 'addresses' | 'hosts'>;
  readonly cluster: Pick<ClusterFeature, 'info' | 'node' | 'joined' | 'uplinkOpened'>;
  readonly encryption: EncryptionDeps;
  readonly guard: Pick<PathGuard, 'changed' | 'home' | 'paths' | 'setAddress'>;
  readonly addressFile: AddressFile;
  readonly file: UnderlayFile;
  /** The content of `file` at the start. */
  readonly stored: StoredUnderlay | undefined;
  readonly log: Log;
}

const ASKED_MAX = 8;
const ANSWER_MS = 2_000;

/**
 * Connects the HostAddress to the sockets, the VTEP records and membership, so that all follow the underlay
 * address.
 */
export function openHostAddress(parts: HostAddressParts): HostAddress {
  const { running, gossip, cluster, dataplane, links, guard, stored, log } = parts;
  const memory = openMemory(parts, () => address.interfaceName);
  const address: HostAddress = new HostAddress({
    machine: thisMachine,
    config: () => running.now,
    others: () => {
      const reachable = cluster.node.uplinks().map(({ addr }) => gossip.addressMap.toLocal(addr.ip));
      return reachable.length > 0 ? reachable : gossip.otherAddresses();
    },
    seeds: () => {
      const issuer = cluster.info().joinedThrough?.addr;
      return issuer === undefined ? gossip.seedAddresses().map(({ ip }) => ip) : [issuer];
    },
    isAnswered: (from) => isAnswered(parts, from),
    memory,
    interfaceBefore: stored?.advertised.interfaceName,
    members: [gossip.changed.members, gossip.changed.clusterRecords],
    isAlone: () => gossip.isAlone(),
    isExcluded: (interfaceName) =>
      interfaceName === HOST_LINK || [...dataplane.taps.values()].some(({ name }) => name === interfaceName),
    bind: async (ip) => {
      if (running.now.isAddrChosen.dataPath) bindDataPath(ip, await mtuAt(ip, running.now));
      await gossip.setAddress(ip);
    },
    bindDataPath: async (ip) => bindDataPath(ip, await mtuAt(ip, running.now)),
    announce: (ip) =>
      announce(parts, {
        advertiseAddr: ip,
        publicAddr: publicAddrFor(thisMachine, ip, running.now.publicAddr),
      }),
    listenAlso: (ips) => gossip.listenAlso(ips),
    kernel: {
      watch: (listener) =>
        monitorNetlink(['links', 'addresses', 'routes'], () => listener(), concernsHost).unwatch,
    },
    onClose: unwatchAll(...[guard.changed, gossip.left].map((source) => source.watch(() => memory.save()))),
    now: monotonicMs,
    log,
  });
  parts.reached.watch((ip) => address.reached(ip));
  gossip.joining.watch((hosts) => address.approach(hosts.map(({ ip }) => ip)));
  // Of the addresses in a token, only the one that has answered shows which interface leads to the cluster.
  cluster.joined.watch(({ addr }) => {
    const before = running.now.advertiseAddr;
    void address.approach([addr.ip]).then(() => {
      if (running.now.advertiseAddr === before) return;
      gossip.swim.join(monotonicMs(), [addr]);
      gossip.touch();
    });
  });
  return address;

  function bindDataPath(ip: string, underlayMtu: number): void {
    guard.setAddress(ip);
    dataplane.setAddress(ip);
    links.setAddress(ip, underlayMtu);
    const missingAddrs = running.now.missingAddrs?.filter((missing) => missing !== ip);
    running.now = { ...running.now, underlayMtu, missingAddrs };
  }
}

/**
 * Changes the addresses in the running configuration, and tells the other hosts. The sockets are not moved.
 */
export function announce(
  { running, gossip, cluster, state, signer }: HostAddressParts,
  change: Partial<RunConfig>,
): void {
  const { swim } = gossip;
  const now = monotonicMs();
  const changed = { ...running.now, ...change };
  const { nodeName, advertiseAddr, publicAddr, isAddrChosen, gossipPort, dataPort } = changed;
  running.now = { ...changed, ...(isAddrChosen.dataPath && { dataPathAddr: advertiseAddr }) };
  const announced = announcedAddresses(running.now);
  const vtep = { ip: announced.data, port: dataPort };
  const to = { ip: announced.gossip, port: gossipPort };
  const meta = {
    ...decodeMeta(swim.self.meta)!,
    localIp: publicAddr && advertiseAddr,
    ...(!isBehindRouter(changed) && { routerIp: undefined }),
  };
  if (isSameAddress(to, swim.self.addr)) swim.setMeta(now, encodeMeta({ ...meta, vtep }));
  else swim.relocate(now, to, relocatedMeta(signer, nodeName, meta, to, vtep));
  state.put(now, 0, TABLE.vtep, vtepKey(nodeName), encodeVtep(vtep));
  if (isBehindRouter(changed)) cluster.node.renewUplinks(now);
  gossip.touch();
}

function openMemory(parts: HostAddressParts, advertisedInterface: () => string | undefined): UnderlayMemory {
  const { running, gossip, known, cluster, guard, file, stored, log } = parts;
  return new UnderlayMemory({
    file,
    stored,
    current: () => {
      const { advertiseAddr, dataPathAddr, underlayMtu } = running.now;
      const interfaceName = advertisedInterface();
      if (interfaceName === undefined) return undefined;
      return {
        advertised: { ip: advertiseAddr, interfaceName },
        dataPath: { ip: dataPathAddr, interfaceName: guard.home },
        mtu: underlayMtu,
        paths: guard.paths,
      };
    },
    hasLeft: () => gossip.hasLeftOnRequest,
    knowsOthers: () => {
      if (!gossip.isAlone()) return true;
      const { members } = cluster.info();
      return members === undefined ? running.now.join.length + known.hosts.length > 0 : members > 1;
    },
    hasStaticPeers: () => running.now.staticPeers.length > 0,
    log,
  });
}

/** Asks the hosts that are routed from this address for their members. The query announces nothing. */
async function isAnswered({ gossip, known, encryption }: HostAddressParts, from: string): Promise<boolean> {
  const alive = otherMembers(gossip.swim).filter(({ state }) => state === 'alive');
  const all = [...alive.map(({ addr }) => addr), ...gossip.seedAddresses(), ...known.addresses.toReversed()];
  const asked: Address[] = [];
  for (const { ip, port } of new Map(all.map((each) => [`${each.ip} ${each.port}`, each])).values()) {
    const to = { ip: gossip.addressMap.toLocal(ip), port };
    if (asked.length < ASKED_MAX && to.ip !== from && (await thisMachine.sourceTo(to.ip)) === from)
      asked.push(to);
  }
  // Without gossip keys, another cluster at the same address would answer too.
  const names = new Set([...alive, ...known.hosts].map(({ name }) => name));
  const ask = async (to: Address): Promise<true> => {
    const members = await membersAt(to, { from, encryption, timeoutMs: ANSWER_MS });
    if (members?.some(({ name }) => names.size === 0 || names.has(name)) === true) return true;
    throw new Error('no member has answered');
  };
  return Promise.any(asked.map(ask)).catch(() => false);
}

async function mtuAt(ip: string, { underlayMtu }: RunConfig): Promise<number> {
  const found = thisMachine.addresses().find((address) => address.ip === ip);
  return (found && (await thisMachine.mtu(found.interfaceName))) ?? underlayMtu;
}
