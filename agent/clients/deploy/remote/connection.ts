/**
 * This machine's end of a link: requests, and the host's sockets as Unix sockets of this machine.
 *
 * Every error is an OverlaydError that names the host.
 */
import { once } from 'node:events';
import { connect, constants } from 'node:http2';
import type { ClientHttp2Session, ClientHttp2Stream } from 'node:http2';
import { createServer } from 'node:net';
import type { Server, Socket } from 'node:net';
import type { Duplex, Readable } from 'node:stream';
import { json } from 'node:stream/consumers';
import { errorOf, problemSchema } from '../../../platform/api/problem.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { reasonOf } from '../../../platform/base/reason.ts';
import { printable } from '../../../platform/cli/output.ts';
import { checkSocketPath } from '../../../platform/io/sockets/unix-socket.ts';
import { SESSION_OPTIONS, SILENCE_SECONDS, splice, supervise } from './protocol.ts';
import type { Target } from './protocol.ts';

const NAMES: Readonly<Record<Target, string>> = { docker: 'Docker', daemon: "overlayd's daemon" };
/** The codes with which the clients of the two sockets report a broken or silent connection. */
const UNREACHABLE_CODES = ['OVL_DOCKER_ABSENT', 'OVL_DAEMON_UNREACHABLE'];

export class Connection {
  readonly #host: string;
  readonly #transport: Duplex;
  readonly #session: ClientHttp2Session;
  readonly #servers: Server[] = [];
  readonly #sockets = new Set<Socket>();
  readonly #paths = new Map<Target, string>();
  /** Why the host could not open the latest connection to each socket. */
  readonly #refusals = new Map<Target, OverlaydError>();
  #loss: OverlaydError | undefined;

  constructor(host: string, transport: Duplex) {
    this.#host = host;
    this.#transport = transport;
    this.#session = connect('http://host', { ...SESSION_OPTIONS, createConnection: () => transport });
    const onEnd = (): void => this.close();
    this.#session.on('error', onEnd).once('close', onEnd);
    transport.on('error', onEnd).once('end', onEnd).once('close', onEnd);
    this.#session.once('connect', () =>
      supervise(this.#session, transport, () => this.close(`it has been silent for ${SILENCE_SECONDS} s`)),
    );
  }

  /** Fails the requests that are under way, and all later ones. */
  close(reason = 'it was closed'): void {
    if (this.#loss !== undefined) return;
    this.#loss = new OverlaydError(
      'OVL_DEPLOY_CONNECTION_LOST',
      printable(`lost the connection to host ${this.#host}: ${reason}`),
      {
        hint: 'Check that host and the network, and run this command again.',
        details: { host: this.#host },
        exitCode: 3,
      },
    );
    for (const server of this.#servers) server.close();
    for (const socket of this.#sockets) socket.destroy();
    this.#session.destroy();
    this.#transport.destroy();
  }

  async request(path: string, request: unknown, body?: Readable): Promise<unknown> {
    let bodyError: unknown;
    let stream: ClientHttp2Stream | undefined;
    const cancel = new AbortController();
    try {
      stream = this.#open(path, cancel.signal);
      stream.write(`${JSON.stringify(request ?? null)}\n`);
      // Unlike `close`, a signal resets the stream without ending the body, which would look complete.
      body?.on('error', (error) => cancel.abort((bodyError = error)));
      if (body === undefined) stream.end();
      else body.pipe(stream);
      await accepted(stream);
      return await json(stream.iterator({ destroyOnReturn: false }));
    } catch (error) {
      throw bodyError ?? this.#loss ?? this.#named(error);
    } finally {
      body?.destroy();
      if (stream?.closed === false) cancel.abort();
    }
  }

  /** Offers one of the host's sockets under `path`. */
  async offer(target: Target, path: string): Promise<void> {
    checkSocketPath(path, 'TMPDIR');
    const server = createServer({ allowHalfOpen: true }, (socket) => void this.#tunnel(target, socket));
    this.#servers.push(server);
    this.#paths.set(target, path);
    await once(server.listen(path).unref(), 'listening');
  }

  /** Rewrites the error of a client that knows only the socket on this machine. */
  explain(target: Target, error: unknown): unknown {
    if (!(error instanceof OverlaydError) || 'host' in error.details) return error;
    if (!UNREACHABLE_CODES.includes(error.code)) return this.#named(error);
    const message = `${NAMES[target]} does not answer: ${reasonOf(error.cause)}`;
    const hint = 'Run "overlayd doctor" on that host.';
    const silence = new OverlaydError(error.code, message, { hint, exitCode: 3, cause: error.cause });
    return this.#loss ?? this.#named(this.#refusals.get(target) ?? silence);
  }

  async #tunnel(target: Target, socket: Socket): Promise<void> {
    this.#sockets.add(socket);
    socket.on('error', () => undefined).once('close', () => this.#sockets.delete(socket));
    let stream: ClientHttp2Stream | undefined;
    try {
      stream = this.#open(`/tunnel/${target}`);
      // The request does not wait for the response, which saves a round trip for each connection.
      socket.pipe(stream);
      await accepted(stream);
      this.#refusals.delete(target);
      if (socket.destroyed) stream.resume().close();
      else splice(socket, stream);
    } catch (error) {
      if (error instanceof OverlaydError) this.#refusals.set(target, error);
      socket.destroy();
      stream?.close(constants.NGHTTP2_CANCEL);
    }
  }

  #open(path: string, signal?: AbortSignal): ClientHttp2Stream {
    const stream = this.#session.request({ ':method': 'POST', ':path': path }, signal && { signal });
    return stream.on('error', () => undefined);
  }

  #named(error: unknown): OverlaydError {
    const known = error instanceof OverlaydError ? error : new OverlaydError('OVL_INTERNAL', reasonOf(error));
    const { code, hint, exitCode, details, cause } = known;
    let { message } = known;
    for (const path of this.#paths.values()) message = message.replaceAll(` on ${path}`, '');
    return new OverlaydError(code, printable(`on host ${this.#host}, ${message}`), {
      ...(hint !== undefined && { hint: printable(hint) }),
      details: { ...details, host: this.#host },
      exitCode,
      cause,
    });
  }
}

/** Resolves at a response with the status 200, and throws the problem of any other. */
async function accepted(stream: ClientHttp2Stream): Promise<void> {
  const status = await new Promise((resolve, reject) => {
    stream.once('response', (headers) => resolve(headers[':status']));
    stream.once('close', () => reject(new Error('the request has ended without a response')));
  });
  if (status === 200) return;
  throw errorOf(problemSchema.parse(await json(stream.iterator({ destroyOnReturn: false }))));
}
