/**
 * Opens at most one link to each destination, and one to this machine.
 *
 * Every login is first tried without prompts, so that any number can run at once. Those that need a prompt
 * are repeated one at a time.
 */
import { duplexPair } from 'node:stream';
import { SerialQueue } from '../../../platform/base/serial-queue.ts';
import { serveLink } from './host-end.ts';
import { openLink } from './link.ts';
import type { LinkRequest, OpenLink } from './link.ts';
import { isWorthPrompt } from './ssh-errors.ts';
import { logIn } from './ssh.ts';
import type { Login } from './ssh.ts';

export type LoginOptions = Pick<LinkRequest, 'compose' | 'scratch' | 'signal'> & Pick<Login, 'environment'>;

export class Logins {
  readonly #options: LoginOptions;
  readonly #quiet = new Map<string, Promise<OpenLink>>();
  readonly #loud = new Map<string, Promise<OpenLink>>();
  readonly #prompts = new SerialQueue();

  constructor(options: LoginOptions) {
    this.#options = options;
  }

  /** A link to this machine, whose other end is in this process. Throws OverlaydError. */
  local(host: string, daemonSocket: string): Promise<OpenLink> {
    const [near, far] = duplexPair();
    near.once('close', () => far.destroy());
    void serveLink(far, { ...this.#options.environment, OVERLAYD_SOCKET: daemonSocket });
    return openLink(near, { ...this.#options, host, isLocal: true });
  }

  /** Throws OverlaydError. */
  async remote(host: string, destination: string, isQuiet: boolean): Promise<OpenLink> {
    try {
      return await this.#quiet.getOrInsertComputed(destination, () => this.#open(host, destination, true));
    } catch (error) {
      if (!isWorthPrompt(error) || (isQuiet && !this.#loud.has(destination))) throw error;
      return this.#loud.getOrInsertComputed(destination, () =>
        this.#prompts.run(() => this.#open(host, destination, false)),
      );
    }
  }

  async #open(host: string, destination: string, isQuiet: boolean): Promise<OpenLink> {
    this.#options.signal.throwIfAborted();
    const transport = await logIn({ ...this.#options, host, destination, isQuiet });
    return openLink(transport, { ...this.#options, host, isLocal: false });
  }
}
