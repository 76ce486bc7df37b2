/** Collects the facts for the start-up report. */
import { VERSION } from '../platform/base/version.ts';
import { formatHostPort } from '../platform/config/address.ts';
import { announcedAddresses, isBehindRouter } from '../platform/config/advertise.ts';
import { loweredMtuText } from '../platform/config/network-encryption.ts';
import type { RunConfig } from '../platform/config/run-config.ts';
import type { Dataplane, OpenedTap } from '../datapath/dataplane/dataplane.ts';
import type { DockerSide } from '../runtimes/docker/docker.ts';
import type { GossipEncryption } from '../cluster/keyring/schemas.ts';
import { overlapWarnings } from '../overlay/networks/subnets/route-overlaps.ts';
import type { StartupReport } from './report-schema.ts';

export interface ReportParts {
  readonly config: RunConfig;
  readonly dataplane: Dataplane;
  readonly fastPath: StartupReport['fastPath'];
  readonly docker: DockerSide;
  readonly cluster: StartupReport['cluster'];
  readonly gossipEncryption: GossipEncryption;
  /** Returns the TAP of a configured network. */
  readonly tapOf: (network: string) => OpenedTap | undefined;
}

export function startupReport(parts: ReportParts): StartupReport {
  const { config, dataplane, fastPath, docker, cluster, gossipEncryption, tapOf } = parts;
  const { metricsAddr } = config;
  const announced = announcedAddresses(config);
  const isEncrypting = config.networks.some(({ encrypted }) => encrypted);
  return {
    node: config.nodeName,
    version: VERSION,
    ...(isBehindRouter(config)
      ? { advertiseAddr: config.advertiseAddr, dataPathAddr: config.dataPathAddr, behindRouter: true }
      : { advertiseAddr: announced.gossip, dataPathAddr: announced.data }),
    gossipPort: config.gossipPort,
    dataPort: config.dataPort,
    io: dataplane.ioDescription,
    workers: config.workers,
    fastPath,
    encryption: isEncrypting ? dataplane.cipherDescription : undefined,
    socket: config.socket,
    dockerDriver: docker.driver,
    metricsAddr: metricsAddr === undefined ? undefined : formatHostPort(metricsAddr.host, metricsAddr.port),
    seeds: config.join.map(({ host, port }) => formatHostPort(host, port)),
    cluster,
    gossipEncryption,
    warnings: [
      ...config.networks.flatMap((network) => overlapWarnings(network)),
      ...config.networks.flatMap((network) => loweredMtuText(network) ?? []),
    ],
    networks: config.networks.map(({ name, vni, tap, mtu, subnet, subnet6, gateway, ipRange, encrypted }) => {
      const opened = tapOf(name);
      const facts = { tapExisted: opened?.existed ?? false, mtu: opened?.mtu ?? mtu };
      return { name, vni, tap, ...facts, subnet, subnet6, gateway, ipRange, encrypted };
    }),
  };
}
