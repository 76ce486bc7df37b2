/**
 * The ports of services that users open and close while containers run. Like networks, they belong to the
 * cluster and not to a host (shared-records.ts). Of two changes of one port, the later one wins on all hosts.
 *
 * Sans I/O. Call `step` after records or members have changed, then sleep until `nextDeadline`. Changes are
 * stored by `keep` before they are announced. If it throws, nothing was announced, but the changes of other
 * hosts apply here.
 */
import { fromHex, toHex } from '../bytes.ts';
import { DelayedClock } from '../delayed-clock.ts';
import { nextStamp } from '../stamp.ts';
import { TABLE } from '../state/interface.ts';
import {
  decodeServicePort,
  decodeServicePortKey,
  encodeServicePort,
  servicePortKey,
} from '../state/values/service-port.ts';
import type { ServicePortKey, ServicePortValue } from '../state/values/service-port.ts';
import { GONE_KEEP_MS } from './registry.ts';
import { SharedRecords } from './shared-records.ts';
import type { RecordType, SharedRecordsHost } from './shared-records.ts';

export type ServicePortRecord = ServicePortKey & ServicePortValue;

export interface ServicePortsOptions extends SharedRecordsHost {
  /** ms since 1970. */
  readonly wall: () => number;
  readonly saved: readonly ServicePortRecord[];
  /** Whether the network was removed. Its ports are then removed too. */
  readonly isGone: (network: string) => boolean;
  readonly keep: (ports: readonly ServicePortRecord[]) => void;
  /** The result of `list` may have changed. */
  readonly onChange?: () => void;
}

/** Closed ports count too. They are remembered so that a host that was down does not open them again. */
export const SERVICE_PORTS_MAX = 4_096;

const SERVICE_PORT: RecordType<ServicePortRecord> = {
  table: TABLE.service,
  decode: (key, value) => [toHex(key), { ...decodeServicePortKey(key), ...decodeServicePort(value) }],
  encode: encodeServicePort,
  authorOf: ({ by }) => by,
};

export class ServicePorts {
  readonly #options: ServicePortsOptions;
  readonly #records: SharedRecords<ServicePortRecord>;
  /** By key in hex. */
  #ports: ReadonlyMap<string, ServicePortRecord>;
  readonly #expiry = new DelayedClock();
  #isKept = true;
  #nextMs = 0;

  constructor(now: number, options: ServicePortsOptions) {
    this.#options = options;
    this.#records = new SharedRecords(now, options, SERVICE_PORT);
    this.#ports = new Map(options.saved.map((port) => [keyOf(port), port]));
  }

  /** The open ports. */
  list(): ServicePortRecord[] {
    return [...this.#ports.values()].filter(({ isClosed }) => !isClosed);
  }

  /**
   * Forgets the changes from before this host's admission to a cluster, except for the open ports of networks
   * that the cluster lacks. Those lose against any record of the cluster. Throws what `keep` throws.
   */
  yieldTo(now: number, isShared: (network: string) => boolean): void {
    const { self, state, keep } = this.#options;
    const own = this.list().flatMap((port) => (isShared(port.network) ? [] : { ...port, atMs: 0 }));
    keep(own);
    for (const { owner, key } of this.#records.received())
      if (owner === self) state.delete(now, 0, TABLE.service, fromHex(key));
    this.#set(new Map(own.map((port) => [keyOf(port), port])));
    this.step(now);
  }

  /** The ports that are open, or closed, although no announcement contains that change. */
  unannounced(): ServicePortRecord[] {
    const announced = new Map<string, ServicePortRecord>();
    for (const { key, value } of this.#records.received())
      if (!announced.has(key) || isLater(value, announced.get(key)!)) announced.set(key, value);
    return [...this.#ports].flatMap(([key, port]) => {
      const theirs = announced.get(key);
      const isEqual = port.isClosed ? theirs?.isClosed !== false : theirs?.atMs === port.atMs;
      return isEqual ? [] : port;
    });
  }

  nextDeadline(): number {
    return this.#nextMs;
  }

  /** Opens or closes all ports or none. Throws what `keep` throws, and RangeError when there are too many. */
  change(now: number, ...changed: readonly Omit<ServicePortRecord, 'atMs' | 'by'>[]): void {
    const { wall, self, keep } = this.#options;
    const ports = new Map(this.#ports);
    for (const port of changed) {
      const key = keyOf(port);
      const atMs = nextStamp(wall(), ports.get(key)?.atMs);
      ports.set(key, { ...port, atMs, by: self });
    }
    if (ports.size > SERVICE_PORTS_MAX)
      throw new RangeError(`the limit of ${SERVICE_PORTS_MAX} published ports is reached`);
    keep([...ports.values()]);
    this.#set(ports);
    this.#isKept = true;
    this.step(now);
  }

  step(now: number): void {
    const { wall, isGone, keep } = this.#options;
    const reachedMs = this.#expiry.read(now, wall());
    const received = this.#records.received();
    const ports = new Map(this.#ports);
    for (const { key, value } of received) {
      const known = ports.get(key);
      if (known === undefined ? ports.size < SERVICE_PORTS_MAX : isLater(value, known)) ports.set(key, value);
    }
    // A closed port that looks old may come from a slow clock, and an absent host would open it again.
    const needsRoom = ports.size > SERVICE_PORTS_MAX / 2;
    for (const [key, { network, isClosed, atMs }] of ports)
      if (isGone(network) || (isClosed && needsRoom && reachedMs - atMs > GONE_KEEP_MS)) ports.delete(key);
    this.#set(ports);
    if (!this.#isKept) keep([...ports.values()]);
    this.#isKept = true;
    this.#nextMs = this.#records.publish(now, ports, received);
  }

  #set(ports: ReadonlyMap<string, ServicePortRecord>): void {
    const isSame =
      ports.size === this.#ports.size && [...ports].every(([key, port]) => this.#ports.get(key) === port);
    if (isSame) return;
    this.#ports = ports;
    this.#isKept = false;
    this.#options.onChange?.();
  }
}

function keyOf(port: ServicePortKey): string {
  return toHex(servicePortKey(port));
}

function isLater(a: ServicePortRecord, b: ServicePortRecord): boolean {
  if (a.atMs !== b.atMs) return a.atMs > b.atMs;
  const [textA, textB] = [a, b].map((port) => toHex(encodeServicePort(port)));
  return textA! > textB!;
}
