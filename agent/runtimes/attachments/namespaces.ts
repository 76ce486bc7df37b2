/**
 * Opens the network namespaces that attachments name, through the privileged helper if this process may not
 * enter them. A namespace stays open only during one operation, so that it can end with its container.
 */
import { lstatSync, statSync } from 'node:fs';
import { OverlaydError } from '../../platform/base/errors.ts';
import { SerialQueue } from '../../platform/base/serial-queue.ts';
import { close } from '../../platform/io/libc.ts';
import { RemoteInterfaces } from '../../platform/io/netlink/remote-interfaces.ts';
import { SocketSource, isHelperAbsent, openSockets } from '../../platform/io/sockets/socket-source.ts';
import { holdsCapability } from '../../platform/io/system-error.ts';

const UNUSABLE = 'OVL_NETNS_UNUSABLE';
const HINT = 'Use a path such as /run/netns/NAME or /proc/PID/ns/net.';

type Purpose = 'routes' | 'netfilter' | 'listeners';

export class Namespaces {
  readonly #sockets = new SocketSource();
  /** Serializes the requests to the helper, because a retry closes their connection. */
  readonly #queue = new SerialQueue();

  /** Runs `use` with the interfaces of the namespace at `path`. Rejects with OverlaydError. */
  async with<T>(path: string, use: (interfaces: RemoteInterfaces) => T | Promise<T>): Promise<T> {
    checkFile(path);
    const interfaces = new RemoteInterfaces(await this.#netlinkIn(path, 'routes'), path);
    try {
      if (interfaces.isOwnNamespace()) throw unusable(`${path} is the network namespace of the host`);
      return await use(interfaces);
    } finally {
      interfaces.close();
    }
  }

  /** Runs `use` with a netlink socket in the namespace at `path`. Rejects with OverlaydError. */
  async withSocket<T>(path: string, purpose: Purpose, use: (netlink: number) => T | Promise<T>): Promise<T> {
    checkFile(path);
    const netlink = await this.#netlinkIn(path, purpose);
    try {
      return await use(netlink);
    } finally {
      close(netlink);
    }
  }

  close(): void {
    this.#sockets.close();
  }

  async #netlinkIn(path: string, purpose: Purpose): Promise<number> {
    try {
      return openSockets(path, purpose)[0];
    } catch (error) {
      // Under the systemd unit, EINVAL can also mean that a mount is not visible to this process.
      const isInvalid = error instanceof OverlaydError && error.details['errno'] === 'EINVAL';
      if (isInvalid && holdsCapability('CAP_SYS_ADMIN')) throw notANamespace(path);
    }
    return this.#queue.run(() => this.#askHelper(path, purpose));
  }

  /**
   * A helper that was started before the namespace was mounted may not see it, so a refused request goes to a
   * new one.
   */
  async #askHelper(path: string, purpose: Purpose, isRetry = false): Promise<number> {
    try {
      return (await this.#sockets.open(path, purpose))[0];
    } catch (error) {
      const isRefusal = error instanceof OverlaydError && error.details['errno'] === undefined;
      if (!isRefusal || isHelperAbsent(error)) throw error;
      if (isRetry) throw unusable(error.message);
      this.#sockets.close();
      return this.#askHelper(path, purpose, true);
    }
  }
}

/**
 * Whether an error of `Namespaces.with` means that the path leads to no container's namespace, rather than a
 * temporary failure.
 */
export function isUnusable(error: unknown): boolean {
  return error instanceof OverlaydError && error.code === UNUSABLE;
}

/**
 * Differs for a later namespace at the same path. `interfaces` are those of the namespace that is there now.
 */
export function namespaceIdentity(path: string, interfaces: RemoteInterfaces): string {
  return interfaces.cookie() ?? fileIdentity(path);
}

/**
 * Changes when the path is deleted, unmounted or replaced. Reading it needs no right to enter the namespace.
 */
export function fileIdentity(path: string): string {
  try {
    const { dev, ino, ctimeMs } = lstatSync(path);
    return `${dev} ${ino} ${ctimeMs}`;
  } catch {
    return '';
  }
}

/**
 * A namespace is a regular file. Opening a FIFO would block the daemon, and opening a device can have side
 * effects.
 */
function checkFile(path: string): void {
  try {
    if (statSync(path).isFile()) return;
  } catch (error) {
    // Only the helper may follow the link to the namespace of a process that has more capabilities than this
    // one.
    if ((error as NodeJS.ErrnoException).code === 'EACCES') return;
    throw unusable(`there is no network namespace at ${path}`, 5);
  }
  throw notANamespace(path);
}

function notANamespace(path: string): OverlaydError {
  return unusable(`${path} is not a network namespace`);
}

function unusable(message: string, exitCode = 2): OverlaydError {
  return new OverlaydError(UNUSABLE, message, { hint: HINT, exitCode });
}
