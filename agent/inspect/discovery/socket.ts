/**
 * Serves the Docker API of one network on a Unix socket, and keeps a view of the network while the socket has
 * clients. No client can make another one wait, or make the daemon buffer without a limit.
 */
import { once } from 'node:events';
import { chmod, chown, mkdir } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { Server, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { dirname } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { monotonicMs } from '../../platform/base/clock.ts';
import type { Log } from '../../platform/base/log.ts';
import { claimSocket, listenOn } from '../../platform/io/sockets/unix-socket.ts';
import { waitUntil } from '../../cluster/enrolment/wait.ts';
import type { NetworkDefinition } from '../../overlay/networks/interface.ts';
import { respond } from './docker-api.ts';
import { EventStreams } from './event-streams.ts';
import type { NetworkView } from './view.ts';

const CONNECTIONS_MAX = 128;
/** A request waits this long for the first list. */
const HOLD_MS = 5_000;
/** A view outlasts its last client by more than the usual refresh intervals of Prometheus. */
const IDLE_MS = 600_000;
const DRAIN_MS = { quiet: 250, max: 3_000 };

export interface SocketOptions {
  readonly network: () => NetworkDefinition;
  readonly openView: () => NetworkView;
  /** Called when `view` has been opened or dropped. */
  readonly onView: () => void;
  readonly log: Pick<Log, 'debug'>;
}

export class DiscoverySocket {
  view: NetworkView | undefined;
  readonly #options: SocketOptions;
  readonly #server: Server = createServer((_, response) => this.#handle(response));
  /** The connection whose last request is the oldest comes first. */
  readonly #connections = new Set<Socket>();
  readonly #events = new EventStreams();
  #readMs = -Infinity;
  #isClosing = false;

  constructor(options: SocketOptions) {
    this.#options = options;
    this.#server.on('connection', (connection: Socket) => {
      const [oldest] = this.#connections;
      if (this.#connections.size >= CONNECTIONS_MAX && this.#connections.delete(oldest!)) oldest!.destroy();
      this.#connections.add(connection);
      connection.once('close', () => this.#connections.delete(connection));
    });
  }

  /** `groupId` is the group of the admin socket, if that is not the daemon's own. */
  async listen(path: string, groupId: number | undefined): Promise<void> {
    const server = this.#server;
    await prepareDirectory(dirname(path), groupId);
    await claimSocket(path);
    const listener = { listen: () => once(server.listen(path), 'listening'), close: () => this.close() };
    await listenOn(listener, path, 0o666);
    server.on('error', (err) => this.#options.log.debug({ err, path }, 'a connection could not be accepted'));
  }

  /** Call about once a minute. */
  dropIdleView(): void {
    if (this.view === undefined || this.#events.hasClients || monotonicMs() - this.#readMs < IDLE_MS) return;
    this.view.close();
    this.view = undefined;
    this.#events.forgetHistory();
    this.#options.onView();
  }

  /**
   * Traefik inspects each container of a list, and deletes the routes of those whose request fails. So the
   * socket first refuses new lists, and answers the other requests until they have ended.
   */
  async close(): Promise<void> {
    this.#isClosing = true;
    this.view?.close();
    const endMs = monotonicMs() + DRAIN_MS.max;
    while (monotonicMs() < Math.min(endMs, this.#readMs + DRAIN_MS.quiet)) await sleep(DRAIN_MS.quiet);
    const closed = new Promise((resolve) => this.#server.close(resolve));
    this.#server.closeAllConnections();
    await closed;
  }

  #handle(response: ServerResponse): void {
    const { socket: connection } = response.req;
    // A pipelined request would buffer its response behind one that the client does not read.
    if (response.socket === null) return void connection.destroy();
    if (this.#connections.delete(connection)) this.#connections.add(connection);
    respond(response, {
      network: this.#options.network(),
      containers: (isList) => this.#containers(isList),
      streamEvents: (subscription) => this.#events.add(response, subscription),
    }).catch((err: unknown) => {
      this.#options.log.debug({ err }, "a request for a network's Docker API has failed");
      connection.destroy();
    });
  }

  async #containers(isList: boolean): Promise<NetworkView['containers']> {
    if (this.#isClosing && (isList || this.view === undefined)) return undefined;
    this.#readMs = monotonicMs();
    const view = this.view ?? this.#openView();
    await waitUntil(HOLD_MS, () => view.containers !== undefined);
    return view.containers;
  }

  #openView(): NetworkView {
    this.view = this.#options.openView();
    this.view.changed.watch((changes) => this.#events.publish(changes));
    this.#options.onView();
    return this.view;
  }
}

/**
 * Any user may connect to a socket, and the parent of its directory keeps the users of the host out. A
 * container's mount begins below that parent, so the container needs no group.
 *
 * The directory is never removed, because a container that has mounted it would not see its successor. Docker
 * or an earlier run may have created both directories, so their permissions are always set.
 */
async function prepareDirectory(directory: string, groupId: number | undefined): Promise<void> {
  const parent = dirname(directory);
  await mkdir(directory, { recursive: true });
  await chown(parent, process.geteuid!(), groupId ?? process.getegid!());
  await chmod(parent, 0o750);
  await chmod(directory, 0o755);
}
