/**
 * The signals of the daemon. The first SIGTERM or SIGINT asks it to stop, a second one ends the process at
 * once.
 *
 * The handlers are installed first, so that a signal during the start waits until the daemon can be stopped
 * cleanly.
 */
import { EXIT } from '../platform/cli/context.ts';

export class StopSignals {
  /** Resolves at the first SIGTERM or SIGINT. */
  readonly stop: Promise<void>;
  #isStopping = false;
  #isHandover = false;
  #reload: (() => void) | undefined;
  #isReloadWanted = false;
  readonly #listeners: readonly (readonly [NodeJS.Signals, () => void])[];

  constructor(print: (text: string) => void, hasLauncher = false) {
    let stopped: (() => void) | undefined;
    this.stop = new Promise((resolve) => {
      stopped = resolve;
    });
    const onStop = (signal?: NodeJS.Signals): void => {
      if (!this.#isStopping) {
        this.#isStopping = true;
        this.#isHandover = signal === 'SIGUSR2';
        return stopped?.();
      }
      // A signal for the whole unit arrives twice, because the launcher forwards its own.
      if (hasLauncher && !this.#isHandover) return;
      print('overlayd: stopped immediately; other hosts will detect that this host is down\n');
      process.exit(EXIT.failed);
    };
    const onReload = (): void => {
      // A process that hands over would report the reload as that of the next daemon.
      if (this.#isHandover) return;
      if (this.#reload === undefined) this.#isReloadWanted = true;
      else this.#reload();
    };
    this.#listeners = [
      ['SIGTERM', onStop],
      ['SIGINT', onStop],
      ['SIGHUP', onReload],
      ...(hasLauncher ? [['SIGUSR2', onStop] as const] : []),
    ];
    for (const [signal, listener] of this.#listeners) process.on(signal, listener);
  }

  get isStopping(): boolean {
    return this.#isStopping;
  }

  /** True if the stop is part of a restart under systemd (handover/launcher.ts). */
  get isHandover(): boolean {
    return this.#isHandover;
  }

  /** An earlier SIGHUP is delivered now, because the file may have changed after the start had read it. */
  onReload(listener: () => void): void {
    this.#reload = listener;
    if (this.#isReloadWanted) listener();
  }

  dispose(): void {
    for (const [signal, listener] of this.#listeners) process.off(signal, listener);
  }
}
