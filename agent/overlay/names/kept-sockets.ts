/**
 * Keeps the sockets of containers' resolvers in the descriptor store. The netlink socket among them owns the
 * redirect (redirection.ts), so the redirect outlives the daemon, and queries wait in the other sockets for
 * the next run.
 *
 * A socket keeps its network namespace alive. The sockets are therefore dropped with their resolver, and the
 * next run drops all that it does not take. They are named after the path of the namespace, which Docker
 * never uses twice.
 */
import { createHash } from 'node:crypto';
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
  /** The namespaces whose sockets this run has taken or stored. */
  readonly #kept = new Set<string>();

  constructor(store: DescriptorStore) {
    this.#store = store;
  }

  has(netns: string): boolean {
    return this.#kept.has(netns);
  }

  /** Passes the sockets of the earlier run to the caller. They stay stored until `drop`. */
  take(netns: string): ResolverSockets | undefined {
    const fds = this.#store.take(nameOf(netns));
    if (fds.length === 0) return undefined;
    this.#kept.add(netns);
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
    if (!this.#store.isKeeping || this.has(netns) || this.#kept.size >= KEPT_CONTAINERS_MAX) return;
    if (this.#store.keep(nameOf(netns), fds)) this.#kept.add(netns);
  }

  drop(netns: string): void {
    if (this.#kept.delete(netns)) this.#store.drop(nameOf(netns));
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
