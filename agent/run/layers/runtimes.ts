/** Opens the runtimes layer: the adapters that turn containers into endpoints. */
import { openDocker } from '../../docker/docker.ts';
import type { DockerSide } from '../../docker/docker.ts';
import type { NamedContainer } from '../../names/feature.ts';
import type { OverlayLayer } from './overlay.ts';

export interface RuntimesLayer extends OverlayLayer {
  readonly docker: DockerSide;
  readonly containers: () => readonly NamedContainer[];
}

export async function openRuntimes(below: OverlayLayer): Promise<RuntimesLayer> {
  const { config, running, features, log, keys, cluster, driverStore, tapRecovery, containerFile } = below;
  const { networks, addresses, isolation, names, services, gateway, sourceRouting, conntrack, ports } = below;
  const { definitions, guard, joined, local } = networks.open;
  let containersHere: readonly NamedContainer[] = [];
  const docker = features.add(
    await openDocker({
      plugin: config.dockerPlugin,
      socket: config.dockerSocket,
      scope: config.dockerScope,
      store: driverStore,
      containerFile,
      sealingProblem: () => (keys.isEncrypted ? undefined : 'this host has no keyring'),
      networks: local,
      isMirroring: () => ({ on: true, off: false, auto: cluster.isClosed() })[running.now.dockerNetworks],
      isAttached: (id) => joined.isAttachedByHand(id),
      addresses,
      tapNetwork: (name) => joined.list().find(({ tap }) => tap === name)?.name,
      exitsOf: async (network) => {
        await networks.firstRecords();
        return gateway.exitsOf(network);
      },
      ports: ports.publisher,
      onLeft: (ips) => conntrack.containerLeft(ips),
      hasInterface: (endpoint) => local.hasInterface(endpoint),
      recoverTap: (endpoint) => tapRecovery.recover(endpoint),
      onJoin: (sandbox, network) => names.expect(sandbox, network),
      onNetworks: (found) => isolation.setDockerNetworks(found),
      onSwarmVips: (vips) =>
        services.setVips(
          vips.flatMap(({ network, ...vip }) => {
            const vni = definitions.find(network)?.vni;
            return vni === undefined ? [] : { vni, ...vip };
          }),
        ),
      onContainers: (containers) => {
        names.setContainers(containers);
        containersHere = containers;
        ports.setContainers(containers);
        sourceRouting.setContainers(containers);
      },
      log,
    }),
  );
  guard.askBy((endpoint) => docker.isNetAdmin(endpoint));
  networks.useDocker(docker.mirror);
  networks.dropForgotten();
  return { ...below, docker, containers: () => containersHere };
}
