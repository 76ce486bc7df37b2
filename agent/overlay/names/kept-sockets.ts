/**
 * Keeps the sockets of containers' resolvers in the descriptor store. The netlink socket among them owns the
 * redirect (redirection.ts), so the redirect outlives the daemon, and queries wait in the other sockets for
 * the next run.
 *
 * A socket keeps its network namespace alive. The sockets are therefore dropped with their resolver, and the
 * next run drops all that it does not take. They are named after the path of the namespace, which Docker
 * never uses twice.
 *
 * The sockets that no service manager keeps outlive the daemon only in a handover.
 */
import { createHash } from 'node:crypto';
import type { CloseOptions } from '../../platform/feature/feature.ts';
import type { DescriptorStore } from '../../platform/io/tap/descriptor-store.ts';
import { discardMessages } from '../../platform/io/netlink/netlink.ts';
import { closeAll } from '../../platform/io/sockets/passed-descriptors.ts';
import { socketKind } from '../../platform/io/sockets/socket-kind.ts';
import type { ResolverSockets } from './container-resolver.ts';
import { bypassesRedirect } from './dns-sockets.ts';
import { removeRedirect } from './redirection.ts';

export const SOCKETS_PER_CONTAINER = 4;
/**
 * The sockets of further containers are not kept, so that the store has room for all TAPs
 * (packaging/overlayd.service).
 */
export const KEPT_CONTAINERS_MAX = 1_000;

export class KeptSockets {
  readonly #store: DescriptorStore;
  /** The namespaces whose sockets the service manager keeps. */
  readonly #kept = new Set<string>();
  readonly #handedOver = new Set<string>();

  constructor(store: DescriptorStore) {
    this.#store = store;
  }

  /** Whether the next run will get the sockets of this namespace. */
  has(netns: string): boolean {
    return this.#kept.has(netns) || this.#handedOver.has(netns);
  }

  /** Passes the sockets of the earlier run to the caller. Within the limit, they stay stored until `drop`. */
  take(netns: string): ResolverSockets | undefined {
    const fds = this.#store.take(nameOf(netns));
    if (fds.length === 0) return undefined;
    if (this.#hasRoom) this.#kept.add(netns);
    else this.#store.drop(nameOf(netns));
    // The service manager does not promise any order.
    const find = (role: string): number | undefined => fds.find((fd) => roleOf(fd) === role);
    const [udp, forward, netlink, tcp] = ['udp', 'forward', 'netlink', 'tcp'].map(find);
    // The earlier run may have died in the middle of a request.
    if (netlink !== undefined) discardMessages(netlink);
    if (udp !== undefined && forward !== undefined && netlink !== undefined && tcp !== undefined)
      return [udp, forward, netlink, tcp];
    // A full store has accepted only some of them.
    if (netlink !== undefined) removeRedirect(netlink);
    this.drop(netns);
    closeAll(fds);
    return undefined;
  }

  keep(netns: string, fds: readonly number[]): void {
    if (!this.#hasRoom || this.has(netns)) return;
    if (this.#store.keep(nameOf(netns), fds)) this.#kept.add(netns);
  }

  /** In a handover, passes the sockets directly, unless the service manager keeps them. */
  handOver(netns: string, fds: readonly number[], options: CloseOptions | undefined): void {
    if (options?.handOver === undefined || this.has(netns)) return;
    options.handOver(nameOf(netns), fds);
    this.#handedOver.add(netns);
  }

  drop(netns: string): void {
    if (this.#kept.delete(netns)) this.#store.drop(nameOf(netns));
  }

  get #hasRoom(): boolean {
    return this.#store.isKeeping && this.#kept.size < KEPT_CONTAINERS_MAX;
  }
}

/**
 * The name is no longer than that of an interface, because all names together must fit into one environment
 * variable.
 */
function nameOf(netns: string): string {
  return `dns/${createHash('sha256').update(netns).digest('base64url').slice(0, 11)}`;
}

function roleOf(fd: number): string | undefined {
  const kind = socketKind(fd);
  return kind === 'udp' && bypassesRedirect(fd) ? 'forward' : kind;
}
