/**
 * Notifies the service manager: sd_notify(3), datagrams to the Unix socket in $NOTIFY_SOCKET (a path, or "@"
 * and a name in the abstract namespace). Without that variable nothing is sent.
 *
 * Send errors are ignored; the timeouts of the manager cover a lost notification.
 */
import { AF_UNIX, MSG_DONTWAIT, SOCK_CLOEXEC, SOCK_DGRAM, close, sendTo, socket } from '../libc.ts';
import { sendDescriptors } from './passed-descriptors.ts';

/** sun_path of unix(7). */
const PATH_MAX_BYTES = 107;
const FAMILY_BYTES = 2;

export class ServiceManager {
  readonly #address: Uint8Array | undefined;
  /** Undefined if the unit has no watchdog. */
  readonly watchdogMs: number | undefined;

  constructor(environment: Readonly<Record<string, string | undefined>>, pid: number = process.pid) {
    this.#address = socketAddress(environment['NOTIFY_SOCKET']);
    const usec = Number(environment['WATCHDOG_USEC']);
    const isOurs = [undefined, `${pid}`].includes(environment['WATCHDOG_PID']);
    this.watchdogMs = this.#address !== undefined && isOurs && usec > 0 ? usec / 1_000 : undefined;
  }

  /** Whether a service manager runs this process. */
  get isPresent(): boolean {
    return this.#address !== undefined;
  }

  ready(status: string): void {
    this.#send(['READY=1', `STATUS=${status}`]);
  }

  /** Must be followed by `ready`. */
  reloading(): void {
    this.#send(['RELOADING=1', `MONOTONIC_USEC=${process.hrtime.bigint() / 1_000n}`]);
  }

  stopping(): void {
    this.#send(['STOPPING=1']);
  }

  /** Call more often than `watchdogMs`, and only while the daemon is healthy. */
  alive(): void {
    // A manager that waits for its disk reads nothing, and its queue may fill up.
    this.#send(['WATCHDOG=1'], [], MSG_DONTWAIT);
  }

  /**
   * Asks the manager to keep the descriptors until `discard`, even after this process ends, and to pass them
   * to the next run under `name`. When this returns, the message is in the manager's queue, so it survives a
   * crash. FDPOLL=0 stops the manager from polling the descriptors, which would add a wait queue check to
   * every frame from a TAP. Returns false if a manager exists but could not be notified.
   */
  store(name: string, fds: readonly number[]): boolean {
    return this.#send(['FDSTORE=1', 'FDPOLL=0', `FDNAME=${name}`], fds);
  }

  discard(name: string): void {
    this.#send(['FDSTOREREMOVE=1', `FDNAME=${name}`]);
  }

  #send(lines: readonly string[], fds: readonly number[] = [], flags = 0): boolean {
    if (this.#address === undefined) return true;
    // A new socket for each message: messages are rare, and a restarted manager has a new socket.
    const fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (fd < 0) return false;
    const message = new TextEncoder().encode(lines.map((line) => line.replaceAll('\n', ' ')).join('\n'));
    const sent =
      fds.length === 0
        ? sendTo(fd, message, message.length, flags, this.#address, this.#address.length)
        : sendDescriptors(fd, message, fds, this.#address);
    close(fd);
    return sent === message.length;
  }
}

/** Builds a struct sockaddr_un. Returns undefined if the name is missing or invalid. */
export function socketAddress(name: string | undefined): Uint8Array | undefined {
  if (name === undefined || !/^[/@]./.test(name)) return undefined;
  const path = new TextEncoder().encode(name);
  if (path.length > PATH_MAX_BYTES) return undefined;
  const isAbstract = name.startsWith('@');
  const address = new Uint8Array(FAMILY_BYTES + path.length + (isAbstract ? 0 : 1));
  new DataView(address.buffer).setUint16(0, AF_UNIX, true);
  address.set(path, FAMILY_BYTES);
  if (isAbstract) address[FAMILY_BYTES] = 0;
  return address;
}
