/** `overlayd services publish` and `unpublish`: ports of running services, the same on all hosts. */
import { z } from 'zod';
import { SERVICE_PORTS_MAX, ServicePorts } from '../../../proto/networks/service-ports.ts';
import type { ServicePortRecord, ServicePortsOptions } from '../../../proto/networks/service-ports.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import type { StateChange, StateNode } from '../../../proto/state/interface.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Log } from '../../platform/base/log.ts';
import { Signal } from '../../platform/base/signal.ts';
import type { Unwatch, Watchable } from '../../platform/base/signal.ts';
import { RecordTimer } from '../networks/record-timer.ts';
import { StateFile, listUnder } from '../../platform/store/state-file.ts';
import type { StateFormat } from '../../platform/store/state-file.ts';

export interface KeptServicePortsOptions extends Pick<ServicePortsOptions, 'self' | 'isGone'> {
  readonly state: StateNode;
  readonly stateDir: string;
  readonly clusterRecords: Watchable<readonly StateChange[]>;
  readonly log: Log;
}

export class KeptServicePorts {
  readonly changed = new Signal();
  readonly #unwatch: Unwatch;
  readonly #ports: ServicePorts;
  readonly #timer: RecordTimer<readonly ServicePortRecord[]>;

  constructor(options: KeptServicePortsOptions) {
    const file = new StateFile(options.stateDir, SERVICE_PORT_FILE, options.log);
    this.#ports = new ServicePorts(monotonicMs(), {
      ...options,
      wall: () => options.state.clock.read(),
      saved: file.read(),
      keep: (ports, timing) => this.#timer.keep(ports, timing),
      isStored: () => this.#timer.isStored,
      onChange: () => this.changed.emit(),
    });
    this.#timer = new RecordTimer({
      protocol: this.#ports,
      file,
      subject: 'published ports',
      log: options.log,
    });
    this.#timer.stepSoon();
    this.#unwatch = options.clusterRecords.watch((changes) => {
      // Interest records and ranges count endpoints, so they change with every container.
      if (changes.some(({ table }) => table !== TABLE.interest && table !== TABLE.range))
        this.#timer.stepSoon();
    });
  }

  list(): readonly ServicePortRecord[] {
    return this.#ports.list();
  }

  /** The changes that this host has, and that no host announces. */
  unannounced(): ServicePortRecord[] {
    return this.#ports.unannounced();
  }

  /** Changes all ports or none. Throws OverlaydError. */
  change(ports: readonly Omit<ServicePortRecord, 'atMs' | 'by'>[]): void {
    try {
      this.#ports.change(monotonicMs(), ...ports);
    } catch (cause) {
      if (!(cause instanceof RangeError)) throw cause;
      throw new OverlaydError('OVL_PORTS_MAX', cause.message, {
        hint: `All hosts together have at most ${SERVICE_PORTS_MAX}, and those that were closed count for half a year.`,
        cause,
      });
    }
    this.#timer.afterCommand();
  }

  /** Call when a cluster admits this host. Throws OverlaydError. */
  yieldTo(isShared: (network: string) => boolean): void {
    this.#ports.yieldTo(monotonicMs(), isShared);
    this.#timer.afterCommand();
  }

  close(): void {
    this.#unwatch();
    this.#timer.close();
  }
}

// Keeps published ports of services over a restart: if all hosts were down, there is no other copy.

const port = z.int().min(1).max(65_535);
const recordSchema = z.object({
  network: z.string().regex(/^[0-9a-f]{32}$/),
  protocol: z.int().min(0).max(255),
  hostPort: port,
  port,
  name: z.string(),
  isClosed: z.boolean(),
  isStandalone: z.literal(true).exactOptional(),
  atMs: z.number(),
  by: z.string(),
});

const SERVICE_PORT_FILE: StateFormat<readonly ServicePortRecord[]> = {
  name: 'service-ports.json',
  subject: 'the published ports of services',
  ...listUnder('ports', z.array(recordSchema).max(SERVICE_PORTS_MAX)),
  writing: 'durable',
  ifDamaged: 'set-aside',
  failsOnReadError: true,
  consequence: 'they are restored from other hosts',
};
