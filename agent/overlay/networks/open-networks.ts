/** Creates and connects the objects that manage networks on this host. */
import { TABLE } from '../../../proto/state/interface.ts';
import type { State } from '../../../proto/state/replica/state.ts';
import { decodeMeta } from '../../../proto/swim/meta.ts';
import type { ClusterFeature } from '../../cluster/enrolment/feature.ts';
import { ipFamily } from '../../platform/config/address.ts';
import { POD_NETWORK } from '../../platform/config/defaults.ts';
import { polled } from '../../platform/base/signal.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';
import type { RunningConfig } from '../../platform/config/running.ts';
import { defaultTapMtu } from '../../platform/config/underlay.ts';
import type { SwimNode } from '../../../proto/swim/interface.ts';
import type { Reconciler } from '../../datapath/forwarding/reconciler.ts';
import type { PathMtuDriver } from '../../cluster/peers/path-mtu-driver.ts';
import type { TapMtus } from '../../cluster/peers/tap-mtus.ts';
import type { Dataplane } from '../../datapath/dataplane/dataplane.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { DescriptorStore } from '../../platform/io/tap/descriptor-store.ts';
import { interfaceMac } from '../../platform/io/ifreq.ts';
import type { Log } from '../../platform/base/log.ts';
import { setting } from '../../platform/base/setting.ts';
import { StateFile } from '../../platform/store/state-file.ts';
import { ATTACHED_FILE } from './local/attached-file.ts';
import { ConfiguredEncryption } from './local/configured-encryption.ts';
import { ConfiguredNetworks } from './local/configured-networks.ts';
import { NetworkDefinitions } from './definitions/definitions.ts';
import { EgressTable } from './local/egress.ts';
import { TapPorts } from './local/tap-ports.ts';
import { InheritanceReport } from './checks/inheritance-report.ts';
import type { ClusterHosts } from './cluster-hosts.ts';
import { JoinedNetworks } from './local/joined.ts';
import { LocalNetworks } from './local/local-networks.ts';
import { NETWORK_FILE } from './definitions/network-file.ts';
import { NetworkHosts } from './definitions/network-hosts.ts';
import { Networkd } from './local/networkd.ts';
import type { Labels } from './options.ts';
import { OwnSubnets } from './subnets/own-subnets.ts';
import { UncountedEndpoints } from './subnets/uncounted-endpoints.ts';
import { ReceivedCounts } from './local/received-counts.ts';
import { ProtectionFile } from './protections/protection-file.ts';
import { StoredUses } from './definitions/stored-uses.ts';
import type { OtherHosts } from './definitions/stored-uses.ts';

/** Limit of local MACs per TAP: far more than a host runs, and few enough not to harm other hosts. */
export const MAC_QUOTA = 8_192;

export interface NetworkParts {
  readonly config: RunConfig;
  readonly running: RunningConfig;
  readonly state: State;
  readonly swim: Pick<SwimNode, 'self' | 'member' | 'version'>;
  readonly reconciler: Reconciler;
  readonly dataplane: Dataplane;
  readonly descriptors: DescriptorStore;
  readonly tapMtus: TapMtus;
  readonly paths: Pick<PathMtuDriver, 'mtusOf'>;
  readonly keys: { readonly isEncrypted: boolean };
  readonly cluster: Pick<ClusterFeature, 'isEncryptedByDefault' | 'node' | 'joined' | 'founded'>;
  /** Whether the other host, or this one, has left the cluster. */
  readonly hasLeft: (host: string) => boolean;
  readonly otherHosts: () => readonly string[];
  readonly log: Log;
}

export interface OpenNetworks {
  readonly definitions: NetworkDefinitions;
  readonly inheritance: InheritanceReport;
  readonly joined: JoinedNetworks;
  readonly local: LocalNetworks;
  readonly configured: ConfiguredNetworks;
  readonly encryption: ConfiguredEncryption;
  readonly ownSubnets: OwnSubnets;
  readonly hosts: ClusterHosts;
  readonly networkHosts: NetworkHosts;
  readonly receivedCounts: ReceivedCounts;
  /** The labels of each network at the end of the previous run, by its ID. */
  readonly previousLabels: ReadonlyMap<string, Labels>;
  readonly egress: EgressTable;
  readonly networkd: Networkd;
  readonly ports: TapPorts;
  /** Closes all parts except `networkd`, which closes asynchronously. */
  close(): void;
}

/** Restores the TAPs of whole networks from an earlier run. */
export async function openNetworks(parts: NetworkParts): Promise<OpenNetworks> {
  const { config, state, reconciler, dataplane, descriptors, tapMtus, paths, log } = parts;
  const family = ipFamily(config.dataPathAddr);
  // This host may have moved to another interface since the start.
  const largestMtu = (encrypted: boolean): number =>
    defaultTapMtu(parts.running.now.underlayMtu, family, encrypted);

  const file = new StateFile(config.stateDir, NETWORK_FILE, log);
  const stored = file.peek()?.made ?? [];
  const createdHere = stored.flatMap(({ subnet, made }) =>
    made.creator === config.nodeName ? [subnet, made.subnet6].filter(Boolean) : [],
  );
  const ownSubnets = new OwnSubnets(config.stateDir, createdHere, log);

  const others = otherHostsOf(parts);
  const storedUses = new StoredUses(config.stateDir, others, state.clock.read(), log);
  const hosts: ClusterHosts = {
    names: () => [config.nodeName, ...parts.otherHosts()],
    capabilitiesOf: (host) => others.capabilitiesOf(host) ?? storedUses.capabilitiesOf(host),
  };

  const versionOf = (host: string): string | undefined =>
    others.versionOf(host) ?? storedUses.versionOf(host);
  const encryption = new ConfiguredEncryption({ ...parts, versionOf });
  const definitions = new NetworkDefinitions({
    self: config.nodeName,
    state,
    limits: {
      largestMtu,
      get hasKeyring() {
        return parts.keys.isEncrypted;
      },
    },
    file,
    ownSubnets,
    isEncryptedByDefault: () => parts.cluster.isEncryptedByDefault(),
    isIngress: config.isIngress,
    configuredEncryption: encryption,
    storedUses,
    uncounted: new UncountedEndpoints((vni) =>
      state.interests().has(vni) ? [...reconciler.view.winners(vni)].length : undefined,
    ),
    hosts,
    protections: new ProtectionFile(config.stateDir, log),
    log,
  });

  const joined = new JoinedNetworks({
    config,
    state,
    reconciler,
    tapMtus,
    pathsOf: (index) => paths.mtusOf(index),
    macOf: interfaceMac,
    largestMtu,
    prepareEncryption: (network) => prepareEncryption(network, parts),
    networksMax: dataplane.limits.networks,
    selectTracked: (...host) => definitions.tracking.select(...host),
  });
  followVnis(state, definitions, joined);

  const ports = new TapPorts({
    dataplane,
    firstPort: config.networks.length,
    descriptors,
    log,
  });
  tapMtus.changing.watch(({ network, mtu }) => ports.setMtu(network, mtu));

  const local = new LocalNetworks({
    definitions,
    joined,
    attachedFile: new StateFile(config.stateDir, ATTACHED_FILE, log),
    ports,
    dataplane,
    reconciler,
    joinAll: config.joinAll,
    permanent: config.isKubernetes ? POD_NETWORK : undefined,
    macQuota: MAC_QUOTA,
    log,
  });

  const configured = new ConfiguredNetworks({
    networks: config.networks,
    joined,
    local,
    ports,
    dataplane,
    reconciler,
    state,
    macQuota: MAC_QUOTA,
    log,
  });

  encryption.switched.watch((networks) => configured.setEncryption(networks));
  encryption.start();

  const unwatchMembers = polled(() => parts.swim.version).watch(() => storedUses.noteCapabilities());
  const close = (): void => {
    unwatchMembers();
    local.close();
    definitions.close();
    storedUses.close();
  };
  try {
    await local.start();
  } catch (error) {
    close();
    throw error;
  }

  const networkd = new Networkd({ taps: () => joined.list().flatMap(({ tap }) => tap ?? []), log });
  return {
    definitions,
    inheritance: new InheritanceReport(config.stateDir, definitions, log),
    joined,
    local,
    configured,
    encryption,
    ownSubnets,
    hosts,
    networkHosts: new NetworkHosts({ self: config.nodeName, definitions, state, hosts }),
    receivedCounts: new ReceivedCounts({ self: config.nodeName, definitions, joined, view: reconciler.view }),
    previousLabels: new Map(stored.map(({ made }) => [made.id, made.labels])),
    egress: new EgressTable(),
    networkd,
    ports,
    close,
  };
}

/**
 * Tells the rights of workers which VNI each network has. A configured network has no definition while its
 * hosts are down, so the networks of this host count too.
 */
function followVnis(state: State, definitions: NetworkDefinitions, joined: JoinedNetworks): void {
  let told = '';
  const tell = (): void => {
    const configured = definitions.configured().map(({ value }) => value);
    const all = [...definitions.created(), ...configured, ...joined.list()];
    const networks = new Map(all.map(({ name, vni }) => [`${name} ${vni}`, { name, vni }]));
    const text = [...networks.keys()].sort().join();
    if (text === told) return;

    told = text;
    state.setNetworkVnis(monotonicMs(), [...networks.values()]);
  };

  definitions.resolved.watch(tell);
  joined.changed.watch(tell);
  tell();
}

function otherHostsOf({ state, swim, cluster, hasLeft }: NetworkParts): OtherHosts {
  const self = swim.self.name;
  const isOther = (name: string): boolean => name !== self;
  return {
    present: () => Array.from(state.records(0, TABLE.vtep), ({ owner }) => owner).filter(isOther),
    members: () => [...cluster.node.members().keys()].filter(isOther),
    keyOf: (host) => state.identities.usableKeyOf(host),
    nameOf: (key) => state.identities.nameOf(key),
    hasLeft,
    versionOf(host) {
      const member = swim.member(host);
      return member && decodeMeta(member.meta)?.version;
    },
    capabilitiesOf(host) {
      const member = swim.member(host);
      return member && (decodeMeta(member.meta)?.capabilities ?? 0);
    },
  };
}

/** Without encryption an encrypted network must not run at all. */
function prepareEncryption(network: string, { keys }: NetworkParts): void {
  if (keys.isEncrypted) return;
  throw new OverlaydError(
    'OVL_KEYRING_MISSING',
    `network "${network}" is encrypted, and this host has no keyring`,
    {
      hint: `Close the cluster with "overlayd init --adopt", or set ${setting('keyring')} and restart overlayd, using the same key on all hosts.`,
    },
  );
}
