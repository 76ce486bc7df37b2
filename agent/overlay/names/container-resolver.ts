/**
 * Answers the DNS queries of one network namespace over UDP and TCP. Queries for other names are forwarded to the
 * upstream resolver, or refused if there is none. A forwarded UDP query changes only in its ID. All queues are bounded,
 * and queries that exceed them are dropped and counted.
 */
import { randomInt } from 'node:crypto';
import { createSocket } from 'node:dgram';
import type { Socket } from 'node:dgram';
import { once } from 'node:events';
import { createServer } from 'node:net';
import type { AddressInfo, Server } from 'node:net';
import { viewOf } from '../../../proto/bytes.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { redirectAdded, redirectRemoved } from '../../platform/conntrack/redirect.ts';
import type { Redirect } from '../../platform/conntrack/redirect.ts';
import { close } from '../../platform/io/libc.ts';
import type { NamespaceSockets } from '../../platform/io/socket-source.ts';
import { ContainerQueries } from './container-queries.ts';
import type { QueryOptions } from './container-queries.ts';
import { bindToLoopback, bypassRedirect } from './dns-sockets.ts';
import { DNS_PORT, redirectQueries, removeRedirect } from './redirection.ts';
import { TcpForwarder } from './tcp-forwarder.ts';

export interface ResolverOptions extends QueryOptions {
  /** The IPv4 address of the name server that the container sends its queries to. */
  readonly intercept: string;
  /** The IPv4 address of the resolver for all other names, as seen from the container. */
  readonly upstream?: string;
  /** Opens a TCP socket in the container's network namespace. Throws OverlaydError. */
  readonly openTcpSocket: () => Promise<number>;
  /** A socket failed. The resolver must be closed and opened again. */
  onFailure(error: Error): void;
  /** Stale conntrack entries could not be deleted. The resolver keeps working. */
  onConntrackFailure(error: Error): void;
}

interface Sockets {
  readonly udp: Socket;
  readonly tcp: Server;
  /** Sends UDP queries to the upstream resolver. */
  readonly forward: Socket;
  readonly netlink: number;
}

/** The sender of a forwarded UDP query. */
interface Client {
  readonly id: number;
  readonly respond: (response: Uint8Array) => void;
}

/** The limit on forwarded UDP queries that wait for a response. At the limit, the oldest is forgotten. */
const WAITING_MAX = 1_024;

export class ContainerResolver {
  readonly #options: ResolverOptions;
  readonly #sockets: Sockets;
  readonly #redirect: Redirect;
  readonly #queries: ContainerQueries;
  readonly #waiting = new Map<number, Client>();

  private constructor(options: ResolverOptions, sockets: Sockets) {
    const { udp, tcp, forward } = sockets;
    const forwarder = new TcpForwarder(options.openTcpSocket);
    this.#options = options;
    this.#sockets = sockets;
    this.#redirect = { address: options.intercept, port: DNS_PORT, toPort: udp.address().port };
    this.#queries = new ContainerQueries(options, {
      accepts: () => options.upstream !== undefined,
      forwardUdp: (query, respond) => this.#forwardUdp(query, respond),
      forwardTcp: (query, signal) => forwarder.forward(query, options.upstream!, signal),
    });
    udp.on('message', (query, from) => this.#queries.handleDatagram(udp, query, from));
    tcp.on('connection', (socket) => this.#queries.handleConnection(socket));
    forward.on('message', (response, from) => {
      if (from.address === options.upstream) this.#handleUpstreamResponse(response);
    });
    for (const socket of [udp, tcp, forward]) socket.on('error', (error: Error) => options.onFailure(error));
  }

  /** Takes ownership of the descriptors, also when it throws OverlaydError. */
  static async open(
    [udpFd, forwardFd, netlink]: NamespaceSockets['names'],
    options: ResolverOptions,
  ): Promise<ContainerResolver> {
    // Each descriptor, with the Node.js socket that has taken it over.
    const owners = new Map<number, Socket | Server | undefined>(
      [udpFd, forwardFd, netlink].map((fd) => [fd, undefined]),
    );
    try {
      const tcpFd = await options.openTcpSocket();
      owners.set(tcpFd, undefined);
      bindToLoopback(udpFd);
      bindToLoopback(tcpFd);
      bypassRedirect(forwardFd);
      const udp = createSocket('udp4');
      const forward = createSocket('udp4');
      const tcp = createServer({ allowHalfOpen: true, noDelay: true });
      const takeOver = async (fd: number, socket: Socket | Server): Promise<void> => {
        const listening = once(socket, 'listening');
        if ('bind' in socket) socket.bind({ fd });
        else socket.listen({ fd });
        await listening;
        owners.set(fd, socket);
      };
      await takeOver(udpFd, udp);
      await takeOver(forwardFd, forward);
      await takeOver(tcpFd, tcp);
      const failure = redirectQueries(netlink, options.intercept, {
        udp: udp.address().port,
        tcp: (tcp.address() as AddressInfo).port,
      });
      if (failure !== undefined) throw refusedRule(failure);
      const resolver = new ContainerResolver(options, { udp, tcp, forward, netlink });
      await redirectAdded(netlink, resolver.#redirect).catch((error: Error) =>
        options.onConntrackFailure(error),
      );
      return resolver;
    } catch (error) {
      for (const [fd, owner] of owners) {
        if (owner === undefined) close(fd);
        else owner.close();
      }
      throw error;
    }
  }

  /** Removes the redirect synchronously, so another resolver can be opened at once. Never rejects. */
  async close(): Promise<void> {
    const { udp, tcp, forward, netlink } = this.#sockets;
    this.#queries.close();
    removeRedirect(netlink);
    for (const socket of [udp, tcp, forward]) socket.close();
    await redirectRemoved(netlink, this.#redirect).catch((error: Error) =>
      this.#options.onConntrackFailure(error),
    );
    close(netlink);
  }

  #forwardUdp(query: Uint8Array, respond: Client['respond']): true {
    const view = viewOf(query);
    // An unpredictable ID makes it harder to forge the response of a remote resolver (RFC 5452).
    let id: number;
    do id = randomInt(0x1_0000);
    while (this.#waiting.has(id));
    this.#waiting.set(id, { id: view.getUint16(0), respond });
    if (this.#waiting.size > WAITING_MAX) this.#waiting.delete(this.#waiting.keys().next().value!);
    view.setUint16(0, id);
    this.#sockets.forward.send(query, DNS_PORT, this.#options.upstream, ignore);
    return true;
  }

  #handleUpstreamResponse(response: Uint8Array): void {
    if (response.length < 2) return;
    const view = viewOf(response);
    const id = view.getUint16(0);
    const client = this.#waiting.get(id);
    if (client === undefined) return;
    this.#waiting.delete(id);
    view.setUint16(0, client.id);
    client.respond(response);
  }
}

/** A datagram that cannot be sent counts as lost, and the container repeats its query. */
function ignore(): void {}

function refusedRule(failure: string): OverlaydError {
  return new OverlaydError(
    'OVL_NAMES',
    `the kernel rejected the nftables rule that redirects DNS queries to overlayd: ${failure}`,
    {
      hint: 'Name resolution across hosts needs Linux 5.12 or newer with nf_tables (modules nft_chain_nat, nft_redir and nft_limit).',
    },
  );
}
