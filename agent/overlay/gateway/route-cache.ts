/**
 * Keeps this host's routes and addresses between two changes. The kernel lists a multicast route for each
 * interface of an endpoint, so reading them takes longer with every container.
 */
import { HOST_LINK } from '../../platform/config/defaults.ts';
import { thisMachine } from '../../platform/config/underlay.ts';
import type { LocalAddress } from '../../platform/config/underlay.ts';
import { hostLinkRoutes, localRoutes } from '../networks/subnets/local-routes.ts';
import type { LocalRoute } from '../networks/subnets/local-routes.ts';

export class RouteCache {
  /** Set this while `forget` is called after every change in the kernel. Otherwise nothing is kept. */
  isWatched = false;
  #local: readonly LocalRoute[] | undefined;
  #linked: readonly string[] | undefined;
  #addresses: readonly LocalAddress[] | undefined;

  /** All routes except those that overlayd created. */
  local(): readonly LocalRoute[] {
    return this.isWatched ? (this.#local ??= localRoutes()) : localRoutes();
  }

  /** The destinations of the routes through the host link. */
  linked(): readonly string[] {
    return this.isWatched ? (this.#linked ??= hostLinkRoutes()) : hostLinkRoutes();
  }

  /** The addresses of this host's interfaces, except those of the host link. */
  addresses(): readonly LocalAddress[] {
    if (!this.isWatched || this.#addresses === undefined)
      this.#addresses = thisMachine.addresses().filter(({ interfaceName }) => interfaceName !== HOST_LINK);
    return this.#addresses;
  }

  forget(): void {
    this.#local = this.#linked = this.#addresses = undefined;
  }
}
