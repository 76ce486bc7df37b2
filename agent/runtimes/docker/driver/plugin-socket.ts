/**
 * Opens the plugin's socket, and retries if the default one cannot be opened yet (for example because its
 * directory is read-only).
 *
 * If another daemon on this machine answers on the socket, it is never taken over: Docker would get a driver
 * without its networks as soon as that daemon restarts.
 */
import type { Served } from '../../../platform/io/sockets/unix-socket.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import type { Log } from '../../../platform/base/log.ts';
import { Signal } from '../../../platform/base/signal.ts';

export class PluginSocket {
  /** A retry has succeeded. */
  readonly opened = new Signal();
  readonly #start: () => Promise<Served>;
  readonly #log: Log;
  #server: Served | undefined;
  #timer: NodeJS.Timeout | undefined;
  #attempt: Promise<void> | undefined;
  #isClosed = false;

  /** `start` opens the socket; throws OverlaydError. */
  constructor(start: () => Promise<Served>, log: Log) {
    this.#start = start;
    this.#log = log;
  }

  get isOpen(): boolean {
    return this.#server !== undefined;
  }

  /**
   * Returns false if another daemon has the default socket. Otherwise the socket is open, or will be after a
   * retry. Throws OverlaydError if the socket was configured explicitly and cannot be opened.
   */
  async open({ path, isDefault }: { path: string; isDefault: boolean }, retryMs: number): Promise<boolean> {
    try {
      this.#server = await this.#start();
      return true;
    } catch (error) {
      if (!isDefault || !(error instanceof OverlaydError)) throw error;
      const isTaken = error.code === 'OVL_ALREADY_RUNNING';
      this.#log.warn(
        { err: error, path },
        `the Docker driver is not available on this host${isTaken ? '' : ' yet; retrying'}`,
      );
      if (isTaken) return false;
      this.#timer = setInterval(() => void this.#again(path), retryMs);
      return true;
    }
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    clearInterval(this.#timer);
    await this.#attempt;
    await this.#server?.close();
    this.#server = undefined;
  }

  #again(path: string): Promise<void> {
    this.#attempt ??= this.#try(path).finally(() => (this.#attempt = undefined));
    return this.#attempt;
  }

  async #try(path: string): Promise<void> {
    try {
      this.#server = await this.#start();
    } catch {
      return; // The first failure was logged.
    }
    clearInterval(this.#timer);
    if (this.#isClosed) return;
    this.#log.info({ path }, 'the Docker driver is ready');
    this.opened.emit();
  }
}
