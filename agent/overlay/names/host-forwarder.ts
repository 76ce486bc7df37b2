/**
 * Forwards DNS queries to this host's own DNS servers. The queries leave from the host's network namespace,
 * so a server on a loopback address works too, such as the stub of systemd-resolved.
 *
 * Like glibc, the forwarder tries up to three servers in the order of resolv.conf. Each attempt has its own
 * connected socket and a random ID, so a forged response must guess both the port and the ID (RFC 5452,
 * section 9).
 */
import { randomInt } from 'node:crypto';
import { createSocket } from 'node:dgram';
import { on, once, setMaxListeners } from 'node:events';
import { connect } from 'node:net';
import { addAbortSignal } from 'node:stream';
import { viewOf } from '../../../proto/bytes.ts';
import { isResponseTo, isServerFailure, isStandardQuery } from '../../../proto/names/forwarding.ts';
import { DNS_PORT, writeFailure } from '../../../proto/names/message.ts';
import type { Transport } from '../../../proto/names/message.ts';
import { hasFreeSlot } from '../../platform/base/findings/limits.ts';
import { ipFamily } from '../../platform/config/address.ts';
import type { Upstream } from './container-queries.ts';
import { SERVERS_MAX } from '../../platform/io/host-servers.ts';
import type { HostServers } from '../../platform/io/host-servers.ts';
import { exchangeOverTcp } from './tcp-forwarder.ts';

/** The third server is then asked before the container gives up, which most clients do after 5 s. */
const NEXT_SERVER_MS = 2_000;
/** A server's response still counts after the next server was asked. Docker waits 4 s for each. */
const RESPONSE_MS = 5_000;
/**
 * Each forwarded UDP query occupies a socket for each server until a response arrives. These limits on
 * queries are per container and per host.
 */
const FORWARDS_MAX = 256;
const ALL_FORWARDS_MAX = 4_096;

export class HostForwarder {
  readonly #servers: Pick<HostServers, 'current'>;
  #forwardCount = 0;

  constructor(servers: Pick<HostServers, 'current'>) {
    this.#servers = servers;
  }

  /**
   * The upstream resolver of one container. `closed` ends its UDP queries, and the limits on connections
   * bound its TCP queries.
   */
  upstream(ownServers: () => readonly string[] | undefined, closed: AbortSignal): Upstream {
    let forwardCount = 0;
    setMaxListeners(FORWARDS_MAX, closed);
    return {
      accepts: isStandardQuery,
      forwardTcp: (query, signal) => this.#forward(query, 'tcp', signal, ownServers()),
      forwardUdp: (query, respond) => {
        if (forwardCount >= FORWARDS_MAX || !hasFreeSlot(forwardCount, this.#forwardCount, ALL_FORWARDS_MAX))
          return false;
        forwardCount++;
        this.#forwardCount++;
        void this.#forward(query, 'udp', closed, ownServers()).then((response) => {
          forwardCount--;
          this.#forwardCount--;
          respond(response);
        });
        return true;
      },
    };
  }

  /**
   * Resolves to the response of a server, or to SERVFAIL if none responds or `signal` is aborted. Never
   * rejects. The container's `ownServers`, if it has any, replace the host's.
   */
  #forward(
    query: Uint8Array,
    transport: Transport,
    signal: AbortSignal,
    ownServers: readonly string[] = [],
  ): Promise<Uint8Array> {
    const servers = ownServers.length > 0 ? ownServers.slice(0, SERVERS_MAX) : this.#servers.current();
    return firstResponse(servers, query, transport, signal);
  }
}

/** Asks the next server when one has failed or is slow. */
async function firstResponse(
  servers: readonly string[],
  query: Uint8Array,
  transport: Transport,
  signal: AbortSignal,
): Promise<Uint8Array> {
  const all = new AbortController();
  const abort = (): void => all.abort();
  signal.addEventListener('abort', abort);
  const attempts: Promise<void>[] = [];
  let best: Uint8Array | undefined;
  for (const server of servers) {
    if (signal.aborted || all.signal.aborted) break;
    await new Promise<void>((askNext) => {
      const timer = setTimeout(askNext, NEXT_SERVER_MS);
      const attempt = ask(server, query, transport, all.signal).then((response) => {
        const isFinal = response !== undefined && !isServerFailure(response);
        best = isFinal ? response : (best ?? response);
        if (isFinal) abort();
        clearTimeout(timer);
        askNext();
      });
      attempts.push(attempt);
    });
  }
  await Promise.all(attempts);
  signal.removeEventListener('abort', abort);
  return best ?? writeFailure(query);
}

/** Resolves to the server's response with the ID of `query`, or to undefined if there is none. */
async function ask(
  server: string,
  query: Uint8Array,
  transport: Transport,
  signal: AbortSignal,
): Promise<Uint8Array | undefined> {
  const attempt = new AbortController();
  const abort = (): void => attempt.abort();
  const timer = setTimeout(abort, RESPONSE_MS);
  signal.addEventListener('abort', abort);
  try {
    const sent = Uint8Array.from(query);
    viewOf(sent).setUint16(0, randomInt(0x1_0000));
    const response = await (transport === 'udp' ? askOverUdp : askOverTcp)(server, sent, attempt.signal);
    response.set(query.subarray(0, 2));
    return response;
  } catch {
    return undefined;
  } finally {
    clearTimeout(timer);
    signal.removeEventListener('abort', abort);
  }
}

/** Rejects at once if the server's port is closed, because a connected socket receives the ICMP error. */
async function askOverUdp(server: string, query: Uint8Array, signal: AbortSignal): Promise<Uint8Array> {
  const socket = createSocket(ipFamily(server) === 4 ? 'udp4' : 'udp6').on('error', () => undefined);
  try {
    socket.connect(DNS_PORT, server);
    await once(socket, 'connect', { signal });
    socket.send(query);
    for await (const [response] of on(socket, 'message', { signal }) as AsyncIterable<[Uint8Array]>)
      if (isResponseTo(query, response)) return response;
    throw new Error('the socket was closed');
  } finally {
    socket.close();
  }
}

function askOverTcp(server: string, query: Uint8Array, signal: AbortSignal): Promise<Uint8Array> {
  return exchangeOverTcp(addAbortSignal(signal, connect(DNS_PORT, server)), query);
}
