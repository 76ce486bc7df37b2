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
  #reload: (() => void) | undefined;
  #isReloadWanted = false;
  readonly #listeners: readonly (readonly [NodeJS.Signals, () => void])[];

  constructor(print: (text: string) => void) {
    let stopped: (() => void) | undefined;
    this.stop = new Promise((resolve) => {
      stopped = resolve;
    });
    const onStop = (): void => {
      if (stopped === undefined) {
        print('overlayd: stopped immediately; other hosts will detect that this host is down\n');
        process.exit(EXIT.failed);
      }
      stopped();
      stopped = undefined;
    };
    const onReload = (): void => {
      if (this.#reload === undefined) this.#isReloadWanted = true;
      else this.#reload();
    };
    this.#listeners = [
      ['SIGTERM', onStop],
      ['SIGINT', onStop],
      ['SIGHUP', onReload],
    ];
    for (const [signal, listener] of this.#listeners) process.on(signal, listener);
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
