/** A daemon that is not there: fixed answers behind the real API, and a note of what it was told to do. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { startApi } from '../../../../agent/platform/api/server.ts';
import type { Finding } from '../../../../agent/platform/base/findings/finding.ts';
import { createLog } from '../../../../agent/platform/base/log.ts';
import { route } from '../../../../agent/platform/api/route.ts';
import type { Route } from '../../../../agent/platform/api/route.ts';
import { captureApi } from '../../../../agent/inspect/capture/api.ts';
import { clusterApi } from '../../../../agent/cluster/enrolment/api.ts';
import { doctorApi, doctorRoutes } from '../../../../agent/inspect/doctor/api.ts';
import { adoptionRoutes } from '../../../../agent/cluster/enrolment/adoption-api.ts';
import { explainApi } from '../../../../agent/inspect/explain/api.ts';
import { storedRulesApi } from '../../../../agent/overlay/policy/api.ts';
import { rulesApi } from '../../../../agent/commands/rules/api.ts';
import { suggestionApi } from '../../../../agent/commands/rules/suggest/api.ts';
import { gossipRoutes } from '../../../../agent/cluster/gossip/api.ts';
import type { MembershipCommands } from '../../../../agent/cluster/gossip/api.ts';
import { identityRoutes } from '../../../../agent/cluster/identity/api.ts';
import type { IdentityCommands } from '../../../../agent/cluster/identity/api.ts';
import { ipamRoutes } from '../../../../agent/overlay/ipam/api.ts';
import type { Addresses, DockerRangeOptions } from '../../../../agent/overlay/ipam/interface.ts';
import { keyringRoutes } from '../../../../agent/cluster/keyring/api.ts';
import type { KeyringCommands } from '../../../../agent/cluster/keyring/api.ts';
import { fdbRoutes, knownNetwork, networkRoutes } from '../../../../agent/overlay/networks/commands/api.ts';
import type { NetworkCommands } from '../../../../agent/overlay/networks/commands/api.ts';
import type { NetworkUpdate } from '../../../../agent/overlay/networks/options.ts';
import type { FdbEntry } from '../../../../agent/overlay/networks/schemas.ts';
import { definitionsApi } from '../../../../agent/commands/networks/definitions-api.ts';
import { portsApi, portsRoutes, servicePortRoutes } from '../../../../agent/overlay/ports/api.ts';
import { removalRoutes } from '../../../../agent/overlay/removal/api.ts';
import { configApi } from '../../../../agent/run/config-api.ts';
import { mirrorApi } from '../../../../agent/runtimes/docker/mirror/api.ts';
import { listingsApi } from '../../../../agent/inspect/listings/api.ts';
import { Signal } from '../../../../agent/platform/base/signal.ts';
import { servicesApi } from '../../../../agent/overlay/services/api.ts';
import { ServicesFeature } from '../../../../agent/overlay/services/feature.ts';
import { attachmentRoutes } from '../../../../agent/runtimes/attachments/api.ts';
import { machineRoutes } from '../../../../agent/runtimes/manual/api.ts';
import { pluginRoutes } from '../../../../agent/runtimes/plugins/api.ts';
import { statusRoutes } from '../../../../agent/inspect/status/api.ts';
import type { StatusReaders } from '../../../../agent/inspect/status/api.ts';
import type { NetworkDetail } from '../../../../agent/overlay/networks/schemas.ts';
import { OverlaydError } from '../../../../agent/platform/base/errors.ts';
import { fakeFlows, flowRoutesOf } from '../../inspect/page/fake-flows.ts';
import { fakeAttachments } from './fake-attachments.ts';
import { fakeClusterRoutes } from './fake-cluster.ts';
import {
  BLUE,
  DUAL,
  FDB,
  FINDINGS,
  IDENTITIES,
  KEYRING,
  NAMED,
  NETWORKS,
  OVERLAY,
  PEERS,
  PING,
  STATUS,
  USES,
} from './fake-data.ts';
import type { NotReady } from '../../../../agent/cluster/gossip/readiness.ts';
import { LONE_HOST, spaceOf } from '../../overlay/services/lone-host.ts';

export interface FakeView extends StatusReaders, MembershipCommands, FakeNetworks, FakeKeys {
  notReadyBy: NotReady | undefined;
  aliveAfter: number;
  readonly joined: string[][];
  /** What the verbs about keys and networks were told, in order. */
  readonly keyed: string[];
  left: number;
  failWith: Error | undefined;
  findings: Finding[];
  readonly moreNetworks: NetworkDetail[];
  doctor(): Promise<Finding[]>;
}

interface FakeNetworks extends Pick<Addresses, 'ranges' | 'collisions' | 'reclaim'> {
  networks: NetworkCommands['list'];
  network: NetworkCommands['find'];
  networkCreate: NetworkCommands['create'];
  networkUpdate(name: string, update: NetworkUpdate): Promise<NetworkDetail>;
  networkRemove: NetworkCommands['remove'];
  networkAttach: NetworkCommands['attach'];
  networkDetach: NetworkCommands['detach'];
  fdb(network?: string): FdbEntry[];
  dockerRange(name: string, size: number | undefined, family: 4 | 6 | undefined): Promise<string>;
}

interface FakeKeys {
  keyring: KeyringCommands['list'];
  keyringAdd: KeyringCommands['add'];
  keyringUse: KeyringCommands['use'];
  keyringRemove: KeyringCommands['remove'];
  identities: IdentityCommands['list'];
  revoke: IdentityCommands['revoke'];
  identityForget: IdentityCommands['forget'];
}

/** The routes of all features, answered by a view. */
const SETTINGS = { name: 'blue', vni: 7, mtu: 1450, encrypted: false, internal: false, labels: {} };

export function routesOf(view: FakeView, flows = fakeFlows([])): Route[] {
  const networks: NetworkCommands = {
    awaitArrival: async () => [],
    examine: async (network) => network,
    list: () => view.networks(),
    find: (name) => view.network(name),
    create: (spec) => view.networkCreate(spec),
    update: (names, update) => Promise.all(names.map((name) => view.networkUpdate(name, update))),
    remove: (name, force) => view.networkRemove(name, force),
    attach: (name, tap) => view.networkAttach(name, tap),
    detach: (name, force) => view.networkDetach(name, force),
  };
  const nameOf = (nameOrId: string): string => knownNetwork(networks, nameOrId).name;
  const addresses = {
    ranges: (name: string) => view.ranges(name),
    collisions: (name: string) => view.collisions(name),
    reclaim: (host: string) => view.reclaim(host),
    dockerRange: (name: string, { size, family }: DockerRangeOptions = {}) =>
      view.dockerRange(name, size, family),
  };
  const services = new ServicesFeature({
    ...LONE_HOST,
    blocks: { ...LONE_HOST.blocks, spacesOf: () => ['10.42.0.0/16', 'fd00::/64'].map(spaceOf) },
    cache: {
      changed: new Signal(),
      restoredVipHolders: () => ({ held: [], services: [] }),
      saveVipHolders: () => undefined,
      view: {
        winners: () => NAMED,
        endpointWith: () => undefined,
        named: (_vni, name) =>
          NAMED.filter((each) => each.name === name || each.aliases?.includes(name) === true),
      },
    },
    isDown: () => false,
    addressesChanged: new Signal(),
    networksChanged: new Signal(),
    networks: () => [{ id: 'overlay', name: 'overlay', vni: 1, index: 0 }],
    vniOf: (name) => (name === 'overlay' ? 1 : undefined),
    others: () => [],
    publishedServices: () => [],
    sharedPorts: () => undefined,
    nameOf,
    dataplane: {
      apply: () => undefined,
      backendConnections: () => new Map([['1 10.42.0.2', 3]]),
      serviceConnections: () => new Map(),
    },
  });
  return [
    ...statusRoutes(view),
    ...networkRoutes(networks),
    route(definitionsApi.list, () => [
      {
        ...SETTINGS,
        id: '1',
        origin: 'command' as const,
        chosen: [],
        hasConflict: false,
        isOverlapped: false,
      },
    ]),
    route(definitionsApi.create, () => knownNetwork(networks, 'overlay')),
    route(definitionsApi.previewCreation, () => SETTINGS),
    route(definitionsApi.previewUpdate, () => SETTINGS),
    route(definitionsApi.previewRemoval, () => ({ warnings: [] })),
    ...fdbRoutes({ entries: (network) => view.fdb(network) }, nameOf),
    ...services.routes,
    route(servicesApi.localBackends, () => []),
    route(servicesApi.replacements, ({ body }) => ({ ...body, unserved: [], unconfirmed: [] })),
    route(servicesApi.drain, ({ body }) => body),
    route(servicesApi.resume, ({ body }) => body),
    route(servicesApi.confirm, () => ({ unconfirmed: [], hasProxies: false })),
    route(servicesApi.connections, () => ({ open: 0, unobserved: [] })),
    route(mirrorApi.cleanUp, () => ({ removed: ['blue'], inUse: ['red'] })),
    route(listingsApi.containers, ({ query: { network } }) => ({
      rows: view.fdb(network && nameOf(network)),
      missing: [],
    })),
    route(listingsApi.services, ({ query: { network, name } }) => ({
      rows: name === undefined ? services.list(network) : services.show(name, network),
      missing: [],
    })),
    ...flowRoutesOf(flows),
    route(suggestionApi.suggest, () => ({
      network: 'shop',
      mode: 'audit',
      workloads: [],
      unanswered: [],
      warnings: [],
      lost: 0,
      missing: [],
    })),
    route(storedRulesApi.show, () => ({ network: 'shop', entries: [], declined: [] })),
    ...[rulesApi.apply, rulesApi.remove].map((spec) => ({
      spec,
      handle: () => ({
        network: 'shop',
        mode: 'audit',
        dryRun: false,
        changes: [],
        denied: [],
        opened: [],
        unconfirmed: [],
        warnings: [],
        missing: [],
      }),
    })),
    ...ipamRoutes(addresses, nameOf, () => undefined),
    ...gossipRoutes(view),
    ...fakeClusterRoutes(),
    ...adoptionRoutes({ show: () => ({ hosts: [] }), start: () => ({ hosts: [] }) }),
    ...keyringRoutes(() => ({
      list: () => view.keyring(),
      add: (key) => view.keyringAdd(key),
      use: (fingerprint) => view.keyringUse(fingerprint),
      remove: (fingerprint) => view.keyringRemove(fingerprint),
    })),
    ...identityRoutes({
      list: () => view.identities(),
      revoke: (request) => view.revoke(request),
      forget: (name) => view.identityForget(name),
    }),
    ...removalRoutes({ remove: (node) => view.revoke({ node }), progress: () => ({ ranges: [] }) }),
    ...portsRoutes({ list: () => [], servicePorts: () => [], claim: async () => [] }),
    ...servicePortRoutes({
      publish: async () => ({ changed: new Set() }),
      checkFree: async () => undefined,
      publishMany: async () => undefined,
      unpublish: async () => undefined,
    }),
    route(portsApi.check, () => ({ closed: [], unknown: [] })),
    route(portsApi.confirm, () => ({ closed: [], unknown: [] })),
    ...attachmentRoutes(fakeAttachments()),
    ...pluginRoutes(async () => ({ exitCode: 0 })),
    ...machineRoutes({ join: async () => undefined, leave: async () => undefined }),
    route(captureApi.read, () => ({
      frames: [{ timeMs: 1, network: 'overlay', fromPeer: false, length: 60, bytes: 'AAAA' }],
      lost: 0,
    })),
    route(explainApi.explain, () => ({
      from: '10.42.0.2',
      to: '10.42.0.3',
      arrives: true,
      legs: [{ host: 'host-a', network: 'overlay', outcome: 'delivered' as const, to: 'web' }],
    })),
    ...doctorRoutes(() => view.doctor()),
    route(doctorApi.others, () => []),
    route(clusterApi.firewall, () => []),
    route(configApi.show, () => [
      { key: 'join', value: ['192.0.2.1', 'host-b:7946'], from: '--join' },
      { key: 'gossip-port', value: 8000, from: '/etc/overlayd/overlayd.yaml:3:1' },
      { key: 'workers', value: '1', from: 'default' },
    ]),
  ];
}

export function fakeView(): FakeView {
  const view: FakeView = {
    notReadyBy: undefined,
    aliveAfter: 0,
    joined: [],
    keyed: [],
    left: 0,
    failWith: undefined,
    findings: FINDINGS,
    moreNetworks: [],
    status() {
      if (view.failWith !== undefined) throw view.failWith;
      view.aliveAfter--;
      const alive = view.aliveAfter > 0 ? 0 : STATUS.peers.alive;
      const ready = view.notReadyBy === undefined;
      return { ...STATUS, ready, notReady: view.notReadyBy, peers: { ...STATUS.peers, alive } };
    },
    peers: () => PEERS,
    ping: (name) => Promise.resolve({ ...PING, name }),
    networks: () => [...STATUS.networks, ...view.moreNetworks],
    network: (name) =>
      [...NETWORKS, ...view.moreNetworks].find(({ name: its, id }) => its === name || id === name),
    fdb: (network) => FDB.filter((entry) => network === undefined || entry.network === network),
    join(addresses) {
      view.joined.push([...addresses]);
      const errors = addresses
        .filter((addr) => addr.startsWith('down'))
        .map((addr) => ({ addr, error: 'connection refused' }));
      return Promise.resolve({ joined: addresses.length - errors.length, errors });
    },
    networkCreate(spec) {
      view.keyed.push(`create ${JSON.stringify(spec)}`);
      return Promise.resolve({ ...OVERLAY, ...BLUE, ...spec, labels: { ...spec.labels } });
    },
    networkUpdate(name, update) {
      view.keyed.push(`update ${name} ${JSON.stringify(update)}`);
      return Promise.resolve({ ...BLUE, mesh: update.mesh ?? false });
    },
    networkRemove(name, force) {
      view.keyed.push(`remove ${name} ${force}`);
      if (force || name !== 'blue') return Promise.resolve({ name, id: BLUE.id, cut: force ? USES : [] });
      return Promise.reject(
        new OverlaydError('OVL_NETWORK_IN_USE', `network "${name}" is in use`, { hint: 'Give --force.' }),
      );
    },
    networkAttach(name, tap = 'ov5000000') {
      view.keyed.push(`attach ${name} ${tap}`);
      return Promise.resolve({ ...BLUE, tap });
    },
    networkDetach(name, force) {
      view.keyed.push(`detach ${name} ${force}`);
      return Promise.resolve(BLUE);
    },
    ranges: (name) => {
      if (name !== 'overlay') return [];
      const rest = { family: 4, moving: [] } as const;
      return [
        {
          ...rest,
          host: 'host-a',
          cidrs: ['10.42.0.0/17'],
          docker: ['10.42.127.0/24'],
          guardians: ['host-b', 'host-c'],
          free: '32000',
        },
        {
          ...rest,
          host: 'host-b',
          cidrs: ['10.42.128.0/18', '10.42.224.0/19'],
          docker: [],
          guardians: ['host-a'],
          moving: [{ cidr: '10.42.192.0/19', to: 'host-c' }],
          free: '>=16384',
        },
      ];
    },
    collisions: (name) => {
      if (name !== 'overlay') return [];
      return [
        { address: '10.42.0.9', hosts: ['host-a', 'host-b'], owner: 'host-a', kind: 'duplicate' },
        { address: '10.42.127.9', hosts: ['host-b'], owner: 'host-a', kind: 'docker-range' },
        { address: '10.42.3.9', hosts: ['host-b'], owner: 'host-a', kind: 'foreign' },
        { address: '10.42.200.1', hosts: ['host-a'], owner: undefined, kind: 'reclaimed' },
      ];
    },
    dockerRange(name, size, family) {
      view.keyed.push(`docker-range ${name} ${size} ${family}`);
      return Promise.resolve(family === undefined && name === DUAL.name ? '10.44.3.0/24' : 'fd00::100/120');
    },
    reclaim(host) {
      view.keyed.push(`reclaim ${host}`);
      const hint = 'Stop overlayd there first.';
      const done = { network: 'overlay', cidrs: ['10.42.64.0/18'] };
      if (host === 'host-x') return Promise.resolve([done]);
      if (host === 'host-y') {
        const refused = new OverlaydError('OVL_RECLAIM_ELSEWHERE', 'host-c has the copy', {
          hint: 'Run this there.',
        });
        return Promise.resolve([{ network: 'blue', cidrs: [], refused }, done]);
      }
      return Promise.reject(
        new OverlaydError('OVL_RECLAIM_ALIVE', `host "${host}" was heard just now`, { hint }),
      );
    },
    leave() {
      view.left++;
      return Promise.resolve();
    },
    keyring: () => KEYRING,
    keyringAdd(key) {
      view.keyed.push(`add ${key}`);
      return KEYRING[0]!;
    },
    keyringUse(fingerprint) {
      view.keyed.push(`use ${fingerprint}`);
      return KEYRING[1]!;
    },
    keyringRemove(fingerprint) {
      view.keyed.push(`remove ${fingerprint}`);
      return KEYRING[2]!;
    },
    doctor: () => Promise.resolve(view.findings),
    identities: () => IDENTITIES,
    revoke({ node, fingerprint = '', undo = false }) {
      view.keyed.push(`revoke ${node} ${fingerprint} ${undo}`);
      if (undo) return { identity: IDENTITIES[1]!, gossipKey: 'kept' };
      return { identity: IDENTITIES[2]!, gossipKey: 'rotating' };
    },
    identityForget(name) {
      view.keyed.push(`forget ${name}`);
      return { identity: IDENTITIES[2]!, gossipKey: 'clear' };
    },
  };
  return view;
}

export const silentLog = createLog({ level: 'error', format: 'json' }, { write: () => undefined });

export interface FakeDaemon {
  readonly view: FakeView;
  readonly socket: string;
  close(): Promise<void>;
}

/** The real API over a fake view, on a socket of its own. */
export async function startFakeDaemon(): Promise<FakeDaemon> {
  const directory = scratchDirectory();
  const socket = join(directory, 'overlayd.sock');
  const view = fakeView();
  const api = await startApi(routesOf(view), socket, silentLog);
  return {
    view,
    socket,
    async close() {
      await api.close();
      rmSync(directory, { recursive: true });
    },
  };
}

export function scratchDirectory(): string {
  return mkdtempSync(join(tmpdir(), 'overlayd-test-'));
}
