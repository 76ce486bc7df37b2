/** Connects published ports to the cluster's records, the packet core and Docker's containers. */
import type { StateNode } from '../../proto/state/interface.ts';
import { PROTOCOL_NUMBERS } from '../base/ip-protocols.ts';
import type { Log } from '../base/log.ts';
import { ipFamily } from '../config/address.ts';
import type { RunningConfig } from '../config/running.ts';
import type { Dataplane } from '../dataplane/dataplane.ts';
import type { DriverStore } from '../docker/driver/driver-store.ts';
import type { Reconciler } from '../forwarding/reconciler.ts';
import type { OpenNetworks } from '../networks/open-networks.ts';
import { ServiceRows } from '../services/service-rows.ts';
import type { CoreService } from '../services/service-rows.ts';
import { StateFile } from '../store/state-file.ts';
import { PortsFeature } from './feature.ts';
import type { PortsOptions } from './feature.ts';
import { Mesh } from './mesh.ts';
import { meshNetworks } from './mesh-networks.ts';
import { MESH_FILE, MESH_IPS } from './mesh-targets.ts';
import type { MeshPort } from './mesh-ports.ts';
import type { PublisherOptions } from './publisher.ts';
import { KeptServicePorts } from './service-ports.ts';

export interface PortsParts {
  readonly running: RunningConfig;
  readonly state: StateNode;
  readonly networks: Pick<OpenNetworks, 'definitions' | 'joined' | 'local'>;
  readonly reconciler: Pick<Reconciler, 'version'>;
  readonly view: Pick<Reconciler['view'], 'winners' | 'named'>;
  readonly store: DriverStore;
  readonly dataplane: Pick<Dataplane, 'apply' | 'hostLink'>;
  readonly gateway: PublisherOptions['gateway'];
  readonly whyNoGateway: PortsOptions['whyNoGateway'];
  readonly log: Log;
}

/** In the core. Those before are of services in networks. */
const ROWS = { firstIndex: 8_192, servicesMax: 8_192, backendsMax: 32_768 } as const;

/** Throws OverlaydError. */
export function openPorts(parts: PortsParts): PortsFeature {
  const { running, state, networks, reconciler, view, store, dataplane, gateway, log } = parts;
  const { nodeName: self, stateDir, isIngress, hasHostLink } = running.now;
  const { definitions, joined, local } = networks;
  const services = new KeptServicePorts({
    self,
    state,
    isGone: (network) => definitions.isGone(network),
    stateDir,
    onChange: () => feature.touch(),
    log,
  });
  const rows = new ServiceRows({ dataplane, ...ROWS });
  const mesh = new Mesh({
    networks: () =>
      meshNetworks({
        self,
        networks: definitions.mesh,
        joined,
        view,
        services: services.list(),
        endpoints: store.endpoints,
      }),
    setPorts: (ports) => {
      rows.update([...ports].flatMap((port) => coreServices(port, dataplane.hostLink.network)));
      return rows.leftOut;
    },
    isIngress,
    file: new StateFile(stateDir, MESH_FILE, log),
  });
  const feature: PortsFeature = new PortsFeature({
    store,
    gateway,
    mesh,
    services,
    version: () => definitions.version + reconciler.version,
    network: (id) => local.find(id),
    othersWith: (name) =>
      joined.list().flatMap(({ name: network, vni }) => (view.named(vni, name).length > 0 ? network : [])),
    unread: () => {
      const read = new Set(mesh.networks.map(({ name }) => name));
      const all = isIngress ? definitions.mesh.map(({ value }) => value) : [];
      return all.filter(({ name }) => !read.has(name));
    },
    source: () => running.now.advertiseAddr,
    hasHostLink,
    whyNoGateway: parts.whyNoGateway,
    log,
  });
  return feature;
}

/** One of each address family. */
function coreServices({ protocol, hostPort, network, backends }: MeshPort, host: number): CoreService[] {
  return network.families.map((family) => ({
    network: host,
    ip: MESH_IPS[family],
    protocol: PROTOCOL_NUMBERS[protocol],
    port: hostPort,
    backends: [...backends.values()]
      .filter(({ ip }) => ipFamily(ip) === family)
      .map(({ ip, port, isServing }) => ({ network: network.index, ip, port, isDraining: !isServing })),
  }));
}
