/**
 * Answers the DNS queries of one container over UDP and TCP, and forwards the others to Docker's resolver. A forwarded UDP
 * query changes only in its ID. All queues are bounded, and what exceeds them is dropped and counted.
 */
import { createSocket } from 'node:dgram';
import type { RemoteInfo, Socket } from 'node:dgram';
import { once } from 'node:events';
import { createServer } from 'node:net';
import type { AddressInfo, Server } from 'node:net';
import type { Verdict } from '../../proto/names/answer.ts';
import type { Transport } from '../../proto/names/message.ts';
import { OverlaydError } from '../base/errors.ts';
import { redirectAdded, redirectRemoved } from '../conntrack/redirect.ts';
import type { Redirect } from '../conntrack/redirect.ts';
import { close } from '../io/libc.ts';
import { bindToLoopback, markForDocker } from './namespace-sockets.ts';
import type { NamespaceSockets } from './namespace-sockets.ts';
import { QueryGate } from './query-gate.ts';
import { DNS_PORT, RESOLVER, redirectQueries, removeRedirect } from './redirection.ts';
import { TcpConnections } from './tcp-connections.ts';
import { TcpForwarder } from './tcp-forwarder.ts';

export type Outcome = 'answered' | 'forwarded' | 'malformed' | 'flood';

export interface ResolverOptions {
  readonly answer: (query: Uint8Array, transport: Transport) => Verdict;
  /** Opens a TCP socket in the container's network namespace. Throws OverlaydError. */
  readonly openTcpSocket: () => Promise<number>;
  /** Queries wait while this returns false. */
  readonly isReady: () => boolean;
  readonly count: (outcome: Outcome) => void;
  /** A socket failed. The resolver must be closed and opened again. */
  onFailure(error: Error): void;
  /** Stale conntrack entries could not be deleted. The resolver keeps working. */
  onConntrackFailure(error: Error): void;
}

interface Sockets {
  readonly udp: Socket;
  readonly tcp: Server;
  /** Forwards UDP queries. */
  readonly docker: Socket;
  readonly netlink: number;
}

/** The sender of a forwarded UDP query. */
interface Client {
  readonly id: number;
  readonly address: string;
  readonly port: number;
}

/** Of UDP queries that wait for Docker. At the limit, the oldest is forgotten. */
const WAITING_MAX = 1_024;
/** For the rate limit, a response counts as one further query for each time that it contains this size. */
const BYTES_PER_QUERY = 512;
/** Forwarding over TCP opens a connection, which costs as much as this number of queries. */
const TCP_FORWARD_QUERIES = 10;

export class ContainerResolver {
  readonly #options: ResolverOptions;
  readonly #sockets: Sockets;
  readonly #redirect: Redirect;
  readonly #gate: QueryGate;
  readonly #connections: TcpConnections;
  readonly #waiting = new Map<number, Client>();
  #nextId = 0;
  #isClosed = false;

  private constructor(options: ResolverOptions, sockets: Sockets) {
    const { udp, tcp, docker } = sockets;
    const forwarder = new TcpForwarder(options.openTcpSocket);
    this.#options = options;
    this.#sockets = sockets;
    this.#redirect = { address: RESOLVER, port: DNS_PORT, toPort: udp.address().port };
    this.#gate = new QueryGate(options.isReady);
    this.#connections = new TcpConnections({
      gate: this.#gate,
      answer: (query) => this.#answer(query, 'tcp'),
      forward: (query, signal) => forwarder.forward(query, signal),
      count: options.count,
    });
    udp.on('message', (query, from) => {
      if (!this.#gate.admit(() => this.#handleDatagram(query, from))) options.count('flood');
    });
    tcp.on('connection', (socket) => this.#connections.accept(socket));
    docker.on('message', (response) => this.#handleDockerResponse(response));
    for (const socket of [udp, tcp, docker]) socket.on('error', (error: Error) => options.onFailure(error));
  }

  /** Takes ownership of the descriptors, also when it throws OverlaydError. */
  static async open(
    [udpFd, dockerFd, netlink]: NamespaceSockets['names'],
    options: ResolverOptions,
  ): Promise<ContainerResolver> {
    // Each descriptor, with the Node.js socket that has taken it over.
    const owners = new Map<number, Socket | Server | undefined>(
      [udpFd, dockerFd, netlink].map((fd) => [fd, undefined]),
    );
    try {
      const tcpFd = await options.openTcpSocket();
      owners.set(tcpFd, undefined);
      bindToLoopback(udpFd);
      bindToLoopback(tcpFd);
      markForDocker(dockerFd);
      const udp = createSocket('udp4');
      const docker = createSocket('udp4');
      const tcp = createServer({ allowHalfOpen: true, noDelay: true });
      const takeOver = async (fd: number, socket: Socket | Server): Promise<void> => {
        const listening = once(socket, 'listening');
        if ('bind' in socket) socket.bind({ fd });
        else socket.listen({ fd });
        await listening;
        owners.set(fd, socket);
      };
      await takeOver(udpFd, udp);
      await takeOver(dockerFd, docker);
      await takeOver(tcpFd, tcp);
      const failure = redirectQueries(netlink, {
        udp: udp.address().port,
        tcp: (tcp.address() as AddressInfo).port,
      });
      if (failure !== undefined) throw refusedRule(failure);
      const resolver = new ContainerResolver(options, { udp, tcp, docker, netlink });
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

  /** Removes the rule before it returns, so another resolver can be opened at once. Never rejects. */
  async close(): Promise<void> {
    const { udp, tcp, docker, netlink } = this.#sockets;
    this.#isClosed = true;
    this.#connections.close();
    this.#gate.close();
    removeRedirect(netlink);
    for (const socket of [udp, tcp, docker]) socket.close();
    await redirectRemoved(netlink, this.#redirect).catch((error: Error) =>
      this.#options.onConntrackFailure(error),
    );
    close(netlink);
  }

  #answer(query: Uint8Array, transport: Transport): Verdict {
    const { answer, count } = this.#options;
    const verdict = answer(query, transport);
    if (verdict === 'malformed') count(verdict);
    else if (verdict === 'unknown') {
      count('forwarded');
      if (transport === 'tcp') this.#gate.charge(TCP_FORWARD_QUERIES);
    } else {
      count('answered');
      this.#gate.charge(Math.floor(verdict.length / BYTES_PER_QUERY));
    }
    return verdict;
  }

  #handleDatagram(query: Uint8Array, { address, port }: RemoteInfo): void {
    // A container can send from port 0 through a raw socket, and `send` throws for that port.
    if (port === 0) return this.#options.count('malformed');
    if (this.#isClosed) return;
    const verdict = this.#answer(query, 'udp');
    if (verdict === 'malformed') return;
    if (verdict !== 'unknown') return this.#sockets.udp.send(verdict, port, address, ignore);
    const view = viewOf(query);
    const id = this.#nextId;
    this.#nextId = (id + 1) & 0xffff;
    this.#waiting.delete(id);
    this.#waiting.set(id, { id: view.getUint16(0), address, port });
    if (this.#waiting.size > WAITING_MAX) this.#waiting.delete(this.#waiting.keys().next().value!);
    view.setUint16(0, id);
    this.#sockets.docker.send(query, DNS_PORT, RESOLVER, ignore);
  }

  #handleDockerResponse(response: Uint8Array): void {
    if (response.length < 2) return;
    const view = viewOf(response);
    const id = view.getUint16(0);
    const client = this.#waiting.get(id);
    if (client === undefined) return;
    this.#waiting.delete(id);
    view.setUint16(0, client.id);
    this.#sockets.udp.send(response, client.port, client.address, ignore);
  }
}

/** A datagram that cannot be sent counts as lost, and the container repeats its query. */
function ignore(): void {}

function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
}

function refusedRule(failure: string): OverlaydError {
  return new OverlaydError(
    'OVL_NAMES',
    `the kernel refuses the rule that brings DNS questions here: ${failure}`,
    {
      hint: 'Names across hosts need Linux 5.12 or newer with nf_tables (modules nft_chain_nat, nft_redir and nft_limit).',
    },
  );
}
