/** The ports of services that users open and close while containers run. */
import { toHex } from '../bytes.ts';
import { TABLE } from '../state/interface.ts';
import {
  decodeServicePort,
  decodeServicePortKey,
  encodeServicePort,
  servicePortKey,
} from '../state/values/service-port.ts';
import type { ServicePortKey, ServicePortValue } from '../state/values/service-port.ts';
import { GONE_KEEP_MS } from './registry.ts';
import type { Announcement } from './shared-records.ts';
import { StampedStore } from './stamped-store.ts';
import type { StampedStoreOptions, StampedType, Unstamped } from './stamped-store.ts';

export type ServicePortRecord = ServicePortKey & ServicePortValue;

export interface ServicePortsOptions extends StampedStoreOptions<ServicePortRecord> {
  /** Whether the network was removed. Its ports are then removed too. */
  readonly isGone: (network: string) => boolean;
}

/** Closed ports count too. They are remembered so that a host that was down does not open them again. */
export const SERVICE_PORTS_MAX = 4_096;

const SERVICE_PORT: StampedType<ServicePortRecord> = {
  table: TABLE.service,
  decode: (key, value) => [toHex(key), { ...decodeServicePortKey(key), ...decodeServicePort(value) }],
  encode: encodeServicePort,
  authorOf: ({ by }) => by,
  isOutdated: (announced, known) => isLater(known, announced),
  keysMax: SERVICE_PORTS_MAX,
  keyOf,
  parse: (port) => port,
  partsOf: (ports) => ports,
  isRemoval: ({ isClosed }) => isClosed,
  isLater,
};

export class ServicePorts extends StampedStore<ServicePortRecord> {
  readonly #isGone: ServicePortsOptions['isGone'];

  constructor(now: number, options: ServicePortsOptions) {
    super(now, options, SERVICE_PORT);
    this.#isGone = options.isGone;
  }

  /** The open ports. */
  list(): ServicePortRecord[] {
    return [...this.values.values()].filter(({ isClosed }) => !isClosed);
  }

  /** The ports that are open, or closed, although no announcement contains that change. */
  unannounced(): ServicePortRecord[] {
    const announced = new Map<string, ServicePortRecord>();
    for (const { key, value } of this.records.received())
      if (!announced.has(key) || isLater(value, announced.get(key)!)) announced.set(key, value);
    return [...this.values].flatMap(([key, port]) => {
      const theirs = announced.get(key);
      const isEqual = port.isClosed ? theirs?.isClosed !== false : theirs?.atMs === port.atMs;
      return isEqual ? [] : port;
    });
  }

  /** Opens or closes all ports or none. Throws what `keep` throws, and RangeError when there are too many. */
  change(now: number, ...changed: readonly Unstamped<ServicePortRecord>[]): void {
    if (new Set([...this.values.keys(), ...changed.map(keyOf)]).size > SERVICE_PORTS_MAX)
      throw new RangeError(`the limit of ${SERVICE_PORTS_MAX} published ports is reached`);
    this.write(now, changed);
  }

  protected valuesIn(received: readonly Announcement<ServicePortRecord>[]): [string, ServicePortRecord][] {
    return received.map(({ key, value }) => [key, value]);
  }

  protected prune(ports: Map<string, ServicePortRecord>, reachedMs: number): void {
    // A closed port that looks old may come from a slow clock, and an absent host would open it again.
    const needsRoom = ports.size > SERVICE_PORTS_MAX / 2;
    for (const [key, { network, isClosed, atMs }] of ports)
      if (this.#isGone(network) || (isClosed && needsRoom && reachedMs - atMs > GONE_KEEP_MS))
        ports.delete(key);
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
