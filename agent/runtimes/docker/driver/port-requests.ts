/**
 * Turns Docker's calls about published ports into requests of endpoints.
 *
 * Docker joins a container's networks in random order, and publishes the ports through each interim gateway.
 * A port that is in use on this host may therefore be a mesh port of a network that the container has yet to
 * join. Its ports are then postponed until it does. A container without such a network is refused at once.
 */
import { OverlaydError } from '../../../platform/base/errors.ts';
import type { Endpoint, PortMapping, PortRequest } from '../../../overlay/endpoints/endpoint.ts';
import { optionOf } from '../../../overlay/networks/options.ts';
import { PORT_TAKEN } from '../../../overlay/ports/reserve.ts';
import { wantedText } from '../../../overlay/ports/wanted-text.ts';
import { AskingContainers } from './askers.ts';
import type { DriverDeps } from './deps.ts';

export class PortRequests {
  readonly #deps: DriverDeps;
  readonly #asking: AskingContainers;

  constructor(deps: DriverDeps) {
    this.#deps = deps;
    this.#asking = new AskingContainers(deps);
  }

  /** Call when the endpoint has joined its container. Rejects if postponed ports cannot be opened. */
  async join(id: string, ports: readonly PortMapping[]): Promise<void> {
    const { endpoints } = this.#deps;
    if (ports.length === 0) return;
    await endpoints.update(id, { wantedPorts: wantedText(ports) });

    const endpoint = endpoints.known(id);
    if (!this.#isMesh(endpoint.network)) return;

    const all = this.#endpointsOfContainer(endpoint);
    if (all.some(({ published }) => published !== undefined)) {
      await this.#tryRequest(id, { ports, kind: 'offer' });
      return;
    }
    // The request of a gateway without outbound access through this host has had no effect so far.
    for (const { id: gateway, portRequest } of all)
      if (portRequest !== undefined && portRequest.kind === undefined)
        await this.publish(gateway, { ...portRequest });
  }

  /** Resolves when the ports are open or postponed. Rejects if one of them cannot be opened. */
  async publish(id: string, request: PortRequest): Promise<void> {
    if (request.ports.length === 0 || (await this.#tryRequest(id, request))) return;
    await this.#deps.endpoints.update(id, { portRequest: { ...request, kind: 'postponed' } });
  }

  async revoke(id: string): Promise<void> {
    const { endpoints } = this.#deps;
    const { portRequest, published } = endpoints.get(id) ?? {};
    if (portRequest?.ports.length || published) await endpoints.update(id, { portRequest: { ports: [] } });
  }

  /** Returns false if a port is in use, and the container may still join a mesh network. */
  async #tryRequest(id: string, portRequest: PortRequest): Promise<boolean> {
    const { endpoints } = this.#deps;
    try {
      await endpoints.update(id, { portRequest });
      return true;
    } catch (error) {
      const isTaken = error instanceof OverlaydError && error.code === PORT_TAKEN;
      if (isTaken && (await this.#mayJoinMeshNetwork(endpoints.known(id)))) return false;
      throw error;
    }
  }

  async #mayJoinMeshNetwork(endpoint: Endpoint): Promise<boolean> {
    const joined = this.#endpointsOfContainer(endpoint).flatMap(({ runtimeNetwork }) => runtimeNetwork ?? []);
    const { store, networks } = this.#deps;
    // A Docker network may find its overlay network only when a container joins it.
    const mayBeMesh = (overlay = ''): boolean =>
      networks.find(overlay) === undefined || this.#isMesh(overlay);
    const others = [...store.networks].flatMap(([id, { overlay }]) =>
      !joined.includes(id) && mayBeMesh(overlay?.id) ? id : [],
    );
    return others.length > 0 && this.#asking.mayBeStarting(joined, others);
  }

  #isMesh(overlay: string): boolean {
    return optionOf(this.#deps.networks.find(overlay) ?? {}, 'mesh');
  }

  #endpointsOfContainer({ id, netns }: Endpoint): Endpoint[] {
    return this.#deps.endpoints
      .list()
      .filter((each) => each.id === id || (netns !== undefined && each.netns === netns));
  }
}
