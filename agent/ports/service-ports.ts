/** `overlayd services publish` and `unpublish`: ports of running services, the same on all hosts. */
import { SERVICE_PORTS_MAX, ServicePorts } from '../../proto/networks/service-ports.ts';
import type { ServicePortRecord, ServicePortsOptions } from '../../proto/networks/service-ports.ts';
import { monotonicMs, wallMs } from '../base/clock.ts';
import { DeadlineTimer } from '../base/deadline-timer.ts';
import { OverlaydError } from '../base/errors.ts';
import type { Log } from '../base/log.ts';
import { Signal } from '../base/signal.ts';
import type { Unwatch, Watchable } from '../base/signal.ts';
import { SERVICE_PORT_FILE } from './service-port-file.ts';
import { StateFile } from '../store/state-file.ts';

export interface KeptServicePortsOptions extends Pick<ServicePortsOptions, 'self' | 'state' | 'isGone'> {
  readonly stateDir: string;
  readonly clusterRecords: Watchable<unknown>;
  readonly log: Log;
}

/** Changes come in bursts. */
const SOON_MS = 50;

export class KeptServicePorts {
  readonly changed = new Signal();
  readonly #unwatch: Unwatch;
  readonly #options: KeptServicePortsOptions;
  readonly #ports: ServicePorts;
  readonly #timer = new DeadlineTimer(() => this.#step());
  #isSoon = false;
  #isClosed = false;

  constructor(options: KeptServicePortsOptions) {
    this.#options = options;
    const file = new StateFile(options.stateDir, SERVICE_PORT_FILE, options.log);
    this.#ports = new ServicePorts(monotonicMs(), {
      ...options,
      wall: wallMs,
      saved: file.read(),
      keep: (ports) => {
        file.write(ports);
        this.changed.emit();
      },
    });
    this.#timer.arm(monotonicMs() + SOON_MS);
    this.#unwatch = options.clusterRecords.watch(() => this.#stepSoon());
  }

  list(): readonly ServicePortRecord[] {
    return this.#ports.list();
  }

  #stepSoon(): void {
    if (this.#isSoon) return;
    this.#isSoon = true;
    this.#arm(monotonicMs() + SOON_MS);
  }

  /** Throws OverlaydError. */
  change(port: Omit<ServicePortRecord, 'atMs' | 'by'>): void {
    try {
      this.#ports.change(monotonicMs(), port);
    } catch (cause) {
      if (!(cause instanceof RangeError)) throw cause;
      throw new OverlaydError('OVL_PORTS_MAX', cause.message, {
        hint: `All hosts together have at most ${SERVICE_PORTS_MAX}, and those that were closed count for half a year.`,
        cause,
      });
    }
    if (!this.#isSoon) this.#arm(this.#ports.nextDeadline());
  }

  close(): void {
    this.#isClosed = true;
    this.#unwatch();
    this.#timer.stop();
  }

  #step(): void {
    this.#isSoon = false;
    try {
      this.#ports.step(monotonicMs());
    } catch (err) {
      if (!(err instanceof OverlaydError)) throw err;
      this.#options.log.error({ err }, 'published ports announced by other hosts could not be saved');
    }
    this.#arm(this.#ports.nextDeadline());
  }

  #arm(deadlineMs: number): void {
    if (!this.#isClosed) this.#timer.arm(deadlineMs);
  }
}
