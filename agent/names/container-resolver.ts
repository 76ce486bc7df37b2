/**
 * Answers the questions of one container, and passes on to Docker's resolver what it does not know, unchanged but for the
 * message's number. Everything it holds is bounded; what a container sends too much is dropped.
 */
import { createSocket } from 'node:dgram';
import type { RemoteInfo, Socket } from 'node:dgram';
import type { Verdict } from '../../proto/names/answer.ts';
import type { Transport } from '../../proto/names/message.ts';
import { OverlaydError } from '../base/errors.ts';
import { redirectAdded, redirectRemoved } from '../conntrack/redirect.ts';
import type { Redirect } from '../conntrack/redirect.ts';
import { AF_INET, SOL_SOCKET, bind, close, setsockopt } from '../io/libc.ts';
import { systemError } from '../io/system-error.ts';
import type { NamespaceSockets } from './namespace-sockets.ts';
import { QueryGate } from './query-gate.ts';
import { DNS_PORT, PAST_US_MARK, RESOLVER, redirectQuestions, removeRedirect } from './redirection.ts';

export type Outcome = 'answered' | 'forwarded' | 'malformed' | 'flood';

export interface ResolverOptions {
  readonly answer: (query: Uint8Array, transport: Transport) => Verdict;
  /** Queries wait while this returns false. */
  readonly isReady: () => boolean;
  readonly count: (outcome: Outcome) => void;
  /** A socket failed: it answers no more, and is to be opened anew. */
  onFailure(error: Error): void;
  /** Stale conntrack entries could not be deleted. The resolver keeps working. */
  onConntrackFailure(error: Error): void;
}

interface Asker {
  readonly id: number;
  readonly address: string;
  readonly port: number;
}

/** Questions that wait for Docker; the oldest gives way. */
const WAITING_MAX = 1_024;
const SO_MARK = 36;
const SOCKADDR_IN_BYTES = 16;

export class ContainerResolver {
  readonly #options: ResolverOptions;
  readonly #questions: Socket;
  readonly #docker: Socket;
  readonly #netlink: number;
  readonly #redirect: Redirect;
  readonly #waiting = new Map<number, Asker>();
  readonly #gate: QueryGate;
  #nextId = 0;

  private constructor(options: ResolverOptions, questions: Socket, docker: Socket, netlink: number) {
    this.#options = options;
    this.#gate = new QueryGate(options.isReady);
    this.#questions = questions;
    this.#docker = docker;
    this.#netlink = netlink;
    this.#redirect = { address: RESOLVER, port: DNS_PORT, toPort: questions.address().port };
    questions.on('message', (message, from) => this.#take(message, from));
    docker.on('message', (message) => this.#giveBack(message));
    for (const socket of [questions, docker]) socket.on('error', (error) => options.onFailure(error));
  }

  /** The sockets are its own from now on, also when it throws OverlaydError. */
  static async open(
    [questionsFd, dockerFd, netlink]: NamespaceSockets['names'],
    options: ResolverOptions,
  ): Promise<ContainerResolver> {
    const opened: Socket[] = [];
    try {
      prepare(questionsFd, dockerFd);
      for (const fd of [questionsFd, dockerFd]) opened.push(await take(fd));
      const [questions, docker] = opened as [Socket, Socket];
      const failure = redirectQuestions(netlink, questions.address().port);
      if (failure !== undefined) throw refusedRule(failure);
      const resolver = new ContainerResolver(options, questions, docker, netlink);
      await redirectAdded(netlink, resolver.#redirect).catch((error: Error) =>
        options.onConntrackFailure(error),
      );
      return resolver;
    } catch (error) {
      close(netlink);
      for (const [index, fd] of [questionsFd, dockerFd].entries()) {
        if (opened[index] === undefined) close(fd);
        else opened[index].close();
      }
      throw error;
    }
  }

  /** Removes the rule before it returns, so another resolver can be opened at once. Never rejects. */
  async close(): Promise<void> {
    this.#gate.close();
    removeRedirect(this.#netlink);
    this.#questions.close();
    this.#docker.close();
    await redirectRemoved(this.#netlink, this.#redirect).catch((error: Error) =>
      this.#options.onConntrackFailure(error),
    );
    close(this.#netlink);
  }

  #take(message: Uint8Array, from: RemoteInfo): void {
    if (!this.#gate.admit(() => this.#ask(message, from))) this.#options.count('flood');
  }

  #ask(message: Uint8Array, { address, port }: RemoteInfo): void {
    const { answer, count } = this.#options;
    const verdict = answer(message, 'udp');
    if (verdict === 'malformed') return count(verdict);
    if (verdict !== 'unknown') {
      count('answered');
      this.#gate.charge(verdict.length);
      this.#questions.send(verdict, port, address, ignore);
      return;
    }
    count('forwarded');
    const view = viewOf(message);
    const id = this.#nextId;
    this.#nextId = (id + 1) & 0xffff;
    this.#waiting.delete(id);
    this.#waiting.set(id, { id: view.getUint16(0), address, port });
    if (this.#waiting.size > WAITING_MAX) this.#waiting.delete(this.#waiting.keys().next().value!);
    view.setUint16(0, id);
    this.#docker.send(message, DNS_PORT, RESOLVER, ignore);
  }

  #giveBack(message: Uint8Array): void {
    if (message.length < 2) return;
    const view = viewOf(message);
    const id = view.getUint16(0);
    const asker = this.#waiting.get(id);
    if (asker === undefined) return;
    this.#waiting.delete(id);
    view.setUint16(0, asker.id);
    this.#questions.send(message, asker.port, asker.address, ignore);
  }
}

/** A datagram that cannot be sent is as one that is lost: the container asks again. */
function ignore(): void {}

function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
}

/** Binds the one to any port of 127.0.0.1, and has the rule let the other through. */
function prepare(questions: number, docker: number): void {
  const address = new Uint8Array(SOCKADDR_IN_BYTES);
  new DataView(address.buffer).setUint16(0, AF_INET, true);
  address.set([127, 0, 0, 1], 4);
  const mark = new Uint8Array(4);
  new DataView(mark.buffer).setUint32(0, PAST_US_MARK, true);
  if (bind(questions, address, address.length) < 0)
    throw systemError('OVL_NAMES', 'cannot bind a DNS socket');
  if (setsockopt(docker, SOL_SOCKET, SO_MARK, mark, mark.length) < 0)
    throw systemError('OVL_NAMES', 'cannot mark a DNS socket');
}

/** The socket of a descriptor, which it closes at its end. */
function take(fd: number): Promise<Socket> {
  return new Promise((resolve, reject) => {
    const socket = createSocket('udp4');
    socket.once('error', reject);
    socket.bind({ fd }, () => {
      socket.off('error', reject);
      resolve(socket);
    });
  });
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
