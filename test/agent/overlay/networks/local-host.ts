/** Networks on one host over a data path that only remembers; state, reconciler and files are real. */
import { rmSync } from 'node:fs';
import type { Test } from 'tap';
import { Signal } from '../../../../agent/platform/base/signal.ts';
import { monotonicMs, wallMs } from '../../../../agent/platform/base/clock.ts';
import type { RunConfig } from '../../../../agent/platform/config/run-config.ts';
import { TapMtus } from '../../../../agent/cluster/peers/tap-mtus.ts';
import { Reconciler } from '../../../../agent/datapath/forwarding/reconciler.ts';
import type {
  Dataplane,
  DataplaneEvent,
  OpenedTap,
  PortBinding,
  TableChange,
  TapSpec,
} from '../../../../agent/datapath/dataplane/dataplane.ts';
import { OverlaydError } from '../../../../agent/platform/base/errors.ts';
import { NO_DESCRIPTORS } from '../../../../agent/platform/io/tap/descriptor-store.ts';
import type { DescriptorStore } from '../../../../agent/platform/io/tap/descriptor-store.ts';
import { ConfiguredNetworks } from '../../../../agent/overlay/networks/local/configured-networks.ts';
import { NetworkDefinitions } from '../../../../agent/overlay/networks/definitions/definitions.ts';
import { TapPorts } from '../../../../agent/overlay/networks/local/tap-ports.ts';
import { JoinedNetworks } from '../../../../agent/overlay/networks/local/joined.ts';
import { ATTACHED_FILE } from '../../../../agent/overlay/networks/local/attached-file.ts';
import { StateFile } from '../../../../agent/platform/store/state-file.ts';
import { EndpointJournal } from '../../../../agent/overlay/endpoints/endpoint-journal.ts';
import { Endpoints } from '../../../../agent/overlay/endpoints/endpoints.ts';
import type { NewEndpoint } from '../../../../agent/overlay/endpoints/endpoints.ts';
import { Links } from '../../../../agent/overlay/endpoints/links.ts';
import { LocalNetworks } from '../../../../agent/overlay/networks/local/local-networks.ts';
import { NETWORK_FILE } from '../../../../agent/overlay/networks/definitions/network-file.ts';
import { Lag } from '../../../../proto/lag.ts';
import { TABLE } from '../../../../proto/state/interface.ts';
import { State } from '../../../../proto/state/replica/state.ts';
import { toHex } from '../../../../proto/bytes.ts';
import { decodeEndpoint } from '../../../../proto/state/values/endpoint.ts';
import { encodeInterest, interestKey } from '../../../../proto/state/values/interest.ts';
import { encodeNetwork, networkKey } from '../../../../proto/state/values/network.ts';
import { SeededRng } from '../../../../proto/rng.ts';
import { fakeSigner, fakeVerifier } from '../../../proto/state/fake-identity.ts';
import { scratchDirectory } from '../../platform/api/fake-view.ts';
import { recordingLog, type Line } from '../../recording-log.ts';

export const WEB = {
  id: 'e1',
  runtime: 'test',
  network: 'blue',
  link: { tap: 'ovd-test-e1' },
  mac: '02:42:0a:2b:00:02',
  ips: ['10.43.0.2'],
  workload: { name: 'web' },
} satisfies NewEndpoint;

/** Of state, removed with the test. */
export function directoryOf(test: Test): string {
  const directory = scratchDirectory();
  test.teardown(() => rmSync(directory, { recursive: true }));
  return directory;
}

export class FakeDataplane {
  readonly limits = { ports: 8, networks: 4, bindingIps: 4 };
  readonly open = new Map<number, TapSpec>();
  /** Known as there before. */
  readonly existing = new Set<string>();
  readonly taps = new Map<number, OpenedTap>();
  readonly networks = new Map<number, number>();
  readonly removed: string[] = [];
  /** MTUs that were set, by port. */
  readonly mtus = new Map<number, number>();
  /** Names of TAPs that take none. */
  readonly stubborn = new Set<string>();
  /** Names of TAPs that are in containers, out of reach. */
  readonly away = new Set<string>();
  failWith: Error | undefined;
  /** Of this TAP alone. */
  failFor: string | undefined;
  /** The next time that this TAP is closed. */
  failCloseOf: string | undefined;
  /** By port, as last bound. */
  readonly bindings = new Map<number, PortBinding | undefined>();
  readonly announced: string[] = [];
  readonly events = new Signal<DataplaneEvent>();

  apply(changes: readonly TableChange[]): void {
    for (const change of changes) {
      if (change.op === 'network-put') this.networks.set(change.network, change.vni);
      if (change.op === 'network-del') this.networks.delete(change.network);
    }
  }

  openPort(spec: TapSpec): OpenedTap {
    const { name, mtu } = spec;
    if (this.failWith !== undefined && (this.failFor ?? name) === name) throw this.failWith;
    this.open.set(spec.port, spec);
    this.bindings.set(spec.port, spec.binding);
    const opened = { name, mtu, offload: true, udpOffload: true, existed: this.existing.has(name) };
    this.taps.set(spec.port, opened);
    return opened;
  }

  updateBinding(port: number, binding: PortBinding | undefined): void {
    this.bindings.set(port, binding);
  }

  announceFrom(port: number, ip: string): void {
    this.announced.push(`${port} ${ip}`);
  }

  /** Nothing speaks here. */
  forgetMac(): void {}

  async closePort(port: number, removeTap: boolean): Promise<void> {
    const spec = this.open.get(port);
    this.open.delete(port);
    this.taps.delete(port);
    if (spec !== undefined && spec.name === this.failCloseOf) {
      this.failCloseOf = undefined;
      throw new OverlaydError('OVL_TAP_BUSY', `TAP ${spec.name} is in use`);
    }
    if (removeTap && spec !== undefined) this.removed.push(spec.name);
    await Promise.resolve();
  }

  setTapMtu(port: number, mtu: number): void {
    const name = this.open.get(port)?.name ?? CONFIGURED.tap;
    if (this.away.has(name)) throw new OverlaydError('OVL_CAPABILITY', 'this process lacks CAP_SYS_ADMIN');
    if (this.stubborn.has(name)) throw new OverlaydError('OVL_LINK', `cannot set the MTU of ${name}`);
    this.mtus.set(port, mtu);
  }

  emit(event: DataplaneEvent): void {
    this.events.emit(event);
  }

  fdb(): [] {
    return [];
  }
}

export interface LocalHost {
  readonly state: State;
  readonly dataplane: FakeDataplane;
  readonly definitions: NetworkDefinitions;
  readonly networks: LocalNetworks;
  readonly endpoints: Endpoints;
  readonly links: Links;
  /** The addresses that the store has released. */
  readonly released: string[];
  readonly configured: ConfiguredNetworks;
  readonly joined: JoinedNetworks;
  readonly reconciler: Reconciler;
  readonly tapMtus: TapMtus;
  readonly lines: readonly Line[];
  /** Endpoint records of a VNI: "mac name ip ip". */
  records(vni: number): string[];
  /** VNIs that we say we take part in. */
  interests(): number[];
  close(): void;
}

export const CONFIGURED_TAP_MAC = 0x02_00_00_00_00_01;
export const CONFIGURED = {
  name: 'overlay',
  vni: 4_096,
  subnet: '10.42.0.0/16',
  gateway: undefined,
  ipRange: undefined,
  tap: 'tap0',
  mtu: 1_450,
  encrypted: false,
};

/** `directory` is its disk: a second one over the same folder is the next run. */
export async function localHost(
  test: Test,
  directory: string,
  more: {
    readonly joinAll?: boolean;
    readonly seals?: boolean;
    readonly isIngress?: boolean;
    readonly paths?: (number | undefined)[];
    readonly descriptors?: DescriptorStore;
  } = {},
): Promise<LocalHost> {
  const { log, lines } = recordingLog();
  const state = new State(
    { node: 'a', epoch: BigInt(Date.now()) },
    { rng: new SeededRng(1), lag: new Lag(), wall: wallMs, signer: fakeSigner('a'), verifier: fakeVerifier },
  );
  const now = monotonicMs();
  const definition = { ...CONFIGURED, gateway: '' };
  state.put(now, 0, TABLE.interest, interestKey(CONFIGURED.vni), encodeInterest());
  state.put(now, 0, TABLE.network, networkKey(CONFIGURED.name), encodeNetwork(definition));
  const dataplane = new FakeDataplane();
  const path = dataplane as unknown as Dataplane;
  const network = { network: 0, vni: CONFIGURED.vni, suppress: true, encrypted: false };
  const options = { self: 'a', networks: [network], staticPeers: [], maxPayload: 1_472, log };
  const reconciler = new Reconciler(options, state, path);
  const definitions = new NetworkDefinitions({
    self: 'a',
    state,
    limits: { largestMtu: () => 1_450, hasKeyring: true },
    file: new StateFile(directory, NETWORK_FILE, log),
    isIngress: more.isIngress ?? false,
    log,
  });
  // As Cluster and the daemon do it: a write is handed out as a change.
  state.onWrite = () => definitions.touch();
  const tapMtus = new TapMtus({ networks: [CONFIGURED], overhead: () => 50, stateDir: directory, log });
  const ports = new TapPorts({
    dataplane,
    firstPort: 1,
    descriptors: more.descriptors ?? NO_DESCRIPTORS,
    log,
  });
  tapMtus.changing.watch(({ network: index, mtu }) => ports.setMtu(index, mtu));
  const joined = new JoinedNetworks({
    config: { networks: [CONFIGURED] } as unknown as RunConfig,
    state,
    reconciler,
    tapMtus,
    pathsOf: () => more.paths ?? [],
    macOf: (name) => (name === CONFIGURED.tap ? CONFIGURED_TAP_MAC : undefined),
    largestMtu: () => 1_450,
    prepareEncryption: () => {
      if (more.seals !== true) throw new OverlaydError('OVL_KEYRING_MISSING', 'no keyring');
    },
    networksMax: dataplane.limits.networks,
    selectTracked: (...host) => definitions.tracking.select(...host),
  });
  const networks = new LocalNetworks({
    definitions,
    joined,
    attachedFile: new StateFile(directory, ATTACHED_FILE, log),
    ports,
    dataplane,
    reconciler,
    joinAll: more.joinAll ?? false,
    retryMs: 10,
    macQuota: 100,
    log,
  });
  const configured = new ConfiguredNetworks({
    networks: [CONFIGURED],
    joined,
    local: networks,
    ports,
    dataplane,
    reconciler,
    state,
    macQuota: 100,
    log,
  });
  await networks.start();
  const journal = new EndpointJournal(directory);
  const links = new Links({
    networks: { local: networks, joined, ports },
    portPolicy: () => undefined,
    dataplane,
    reconciler,
    log,
  });
  const released: string[] = [];
  const endpoints = new Endpoints({
    self: 'self',
    journal,
    links,
    networks,
    addresses: { release: async (_network, ip) => void released.push(ip) },
    egress: async () => [4],
    log,
  });
  const close = (): void => {
    links.stop();
    journal.close();
    networks.close();
    definitions.close();
    reconciler.close();
  };
  test.teardown(close);
  return {
    state,
    dataplane,
    definitions,
    networks,
    endpoints,
    links,
    released,
    configured,
    joined,
    reconciler,
    tapMtus,
    lines,
    records: (vni) =>
      [...state.records(vni, TABLE.endpoint)]
        .map(({ key, value }) => {
          const { ips, name } = decodeEndpoint(value);
          return [toHex(key), name, ...ips].join(' ');
        })
        .sort(),
    interests: () => [...state.interests()].sort((a, b) => a - b),
    close,
  };
}
