/**
 * Opens sockets and TAPs in the network namespaces of containers. If this process may not enter a namespace,
 * it asks the privileged helper (names/helper.ts) that the systemd unit overlayd-names.socket starts.
 * Requests are sent one at a time. An idle connection is closed, which ends the helper.
 */
import { OverlaydError } from '../../base/errors.ts';
import { SerialQueue } from '../../base/serial-queue.ts';
import {
  AF_INET,
  AF_UNIX,
  SOCK_CLOEXEC,
  SOCK_DGRAM,
  SOCK_NONBLOCK,
  SOCK_RAW,
  SOCK_SEQPACKET,
  SOCK_STREAM,
  close,
  connect,
  socket,
  watchReadable,
  write,
} from '../libc.ts';
import { inNamespace, isOutOfReach } from '../netns.ts';
import { closeAll, receiveDescriptors } from './passed-descriptors.ts';
import { AF_NETLINK, NETLINK_NETFILTER, NETLINK_ROUTE } from '../netlink/netlink.ts';
import { socketAddress } from './service-manager.ts';
import { NETLINK_SOCK_DIAG } from './sock-diag.ts';
import { systemError } from '../system-error.ts';

/** The file descriptors that are opened for each purpose. */
export interface NamespaceSockets {
  readonly names: readonly [queries: number, upstream: number, netfilter: number];
  readonly tcp: readonly [socket: number];
  readonly routes: readonly [netlink: number];
  readonly netfilter: readonly [netlink: number];
  readonly listeners: readonly [netlink: number];
}

type Purpose = keyof NamespaceSockets;

const KINDS = {
  names: [
    [AF_INET, SOCK_DGRAM, 0],
    [AF_INET, SOCK_DGRAM, 0],
    [AF_NETLINK, SOCK_RAW, NETLINK_NETFILTER],
  ],
  tcp: [[AF_INET, SOCK_STREAM, 0]],
  routes: [[AF_NETLINK, SOCK_RAW, NETLINK_ROUTE]],
  netfilter: [[AF_NETLINK, SOCK_RAW, NETLINK_NETFILTER]],
  listeners: [[AF_NETLINK, SOCK_RAW, NETLINK_SOCK_DIAG]],
} as const;

export const HELPER_SOCKET = '/run/overlayd-names.sock';
const IDLE_MS = 5_000;
/** The time to wait for the helper. It includes the start of Node.js on a busy machine. */
const RESPONSE_MS = 20_000;
const TEXT_MAX_BYTES = 4_096;

export class SocketSource {
  readonly #path: string;
  #connection: { readonly fd: number; readonly stopWatching: () => void } | undefined;
  #onReadable: () => void = () => undefined;
  readonly #queue = new SerialQueue();
  #idle: NodeJS.Timeout | undefined;

  constructor(path: string = HELPER_SOCKET) {
    this.#path = path;
  }

  /** The caller closes the sockets. Throws OverlaydError. */
  async open<P extends Purpose>(namespace: string, purpose: P): Promise<NamespaceSockets[P]> {
    try {
      return openSockets(namespace, purpose);
    } catch (error) {
      if (!needsHelper(error)) throw error;
    }
    const request = purpose === 'names' ? namespace : `${namespace} ${purpose}`;
    return (await this.#requestInTurn(request, KINDS[purpose].length)) as unknown as NamespaceSockets[P];
  }

  /**
   * Asks the helper to attach to a container's TAP. The caller closes the descriptor. Throws OverlaydError.
   */
  openTap(namespace: string, name: string, mac: string): Promise<readonly number[]> {
    return this.#requestInTurn(`${namespace} tap ${name} ${mac} 1`, 1);
  }

  /** Asks the helper for the map of kernel rows with this ID. The caller closes it. Throws OverlaydError. */
  async openRowMap(id: number): Promise<number> {
    return (await this.#requestInTurn(`rows ${id}`, 1))[0]!;
  }

  #requestInTurn(request: string, count: number): Promise<readonly number[]> {
    return this.#queue.run(() => this.#request(request, count));
  }

  close(): void {
    clearTimeout(this.#idle);
    this.#connection?.stopWatching();
    if (this.#connection !== undefined) close(this.#connection.fd);
    this.#connection = undefined;
  }

  async #request(request: string, count: number): Promise<readonly number[]> {
    clearTimeout(this.#idle);
    const { fd } = (this.#connection ??= this.#connect());
    const bytes = new TextEncoder().encode(request);
    const hasResponded = write(fd, bytes, bytes.length) === bytes.length && (await this.#readable());
    const response = hasResponded ? receiveDescriptors(fd, TEXT_MAX_BYTES, count) : undefined;
    if (response === undefined || response.message.length === 0) {
      this.close();
      throw absentHelperError(this.#path, 'it did not respond');
    }
    this.#idle = setTimeout(() => this.close(), IDLE_MS);
    if (response.fds.length === count) return response.fds;
    closeAll(response.fds);
    throw new OverlaydError('OVL_NAMES', new TextDecoder().decode(response.message));
  }

  #readable(): Promise<boolean> {
    return new Promise((resolve) => {
      const timer = setTimeout(() => resolve(false), RESPONSE_MS);
      this.#onReadable = () => {
        clearTimeout(timer);
        // If the socket becomes readable while no request is pending, the helper has closed the connection.
        this.#onReadable = () => this.close();
        resolve(true);
      };
    });
  }

  #connect(): { readonly fd: number; readonly stopWatching: () => void } {
    const address = socketAddress(this.#path);
    const fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0 || address === undefined || connect(fd, address, address.length) < 0) {
      if (fd >= 0) close(fd);
      throw absentHelperError(this.#path, 'no process listens on the socket');
    }
    return { fd, stopWatching: watchReadable(fd, () => this.#onReadable()) };
  }
}

const singleRequests = new SerialQueue();

/**
 * Like `SocketSource.open`, with a new helper, which sees the newest mounts and ends afterwards. Such
 * requests take turns, because each helper is a process, and the socket unit admits only eight.
 */
export function openOnce<P extends Purpose>(
  namespace: string,
  purpose: P,
  path: string = HELPER_SOCKET,
): Promise<NamespaceSockets[P]> {
  const source = new SocketSource(path);
  return singleRequests.run(() => source.open(namespace, purpose).finally(() => source.close()));
}

/** Opens the sockets in this process, which needs CAP_SYS_ADMIN. Throws OverlaydError. */
export function openSockets<P extends Purpose>(namespace: string, purpose: P): NamespaceSockets[P] {
  const fds = inNamespace(namespace, () =>
    KINDS[purpose].map(([family, type, protocol]) =>
      socket(family, type | SOCK_CLOEXEC | SOCK_NONBLOCK, protocol),
    ),
  );
  if (fds.every((fd) => fd >= 0)) return fds as unknown as NamespaceSockets[P];
  const failure = systemError('OVL_NAMES', `cannot open sockets in ${namespace}`);
  for (const fd of fds) if (fd >= 0) close(fd);
  throw failure;
}

/** True for an error from entering a namespace that the helper may be able to enter. */
export function needsHelper(error: unknown): boolean {
  return isOutOfReach(error) || isHidden(error);
}

/** True if the helper was unreachable. False if it rejected the request. */
export function isHelperAbsent(error: unknown): boolean {
  return error instanceof OverlaydError && error.details['helperSocket'] !== undefined;
}

/**
 * True if the namespace file could not be opened. The daemon's systemd unit does not see later mounts of
 * Docker.
 */
function isHidden(error: unknown): boolean {
  return error instanceof OverlaydError && error.code === 'OVL_NETNS' && error.details['errno'] !== 'EMFILE';
}

function absentHelperError(path: string, why: string): OverlaydError {
  return new OverlaydError('OVL_NAMES', `the privileged helper at ${path} is unavailable: ${why}`, {
    hint: 'Reinstall the systemd units ("npm run install-host") and run "systemctl enable --now overlayd-names.socket". Alternatively, run overlayd with CAP_SYS_ADMIN.',
    details: { helperSocket: path },
  });
}
