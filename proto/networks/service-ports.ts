/**
 * Ports of services that users open and close while containers run. They belong to the cluster, as networks do: every host keeps them,
 * and few announce them (republish-planner.ts). Of two changes of one port the later one stands, on all hosts.
 *
 * Sans I/O: `step` after records or members have changed, then sleep until `nextDeadline`. `keep` stores changes before they are
 * announced; if it throws, nothing was.
 */
import { WireError, fromHex, toHex } from '../bytes.ts';
import { TABLE } from '../state/interface.ts';
import type { StateNode } from '../state/interface.ts';
import {
  decodeServicePort,
  decodeServicePortKey,
  encodeServicePort,
  servicePortKey,
} from '../state/values/service-port.ts';
import type { ServicePortKey, ServicePortValue } from '../state/values/service-port.ts';
import { GONE_KEEP_MS } from './registry.ts';
import { RepublishPlanner } from './republish-planner.ts';

export type ServicePortRecord = ServicePortKey & ServicePortValue;

export interface ServicePortsOptions {
  readonly self: string;
  readonly state: Pick<StateNode, 'records' | 'put' | 'delete' | 'interested'>;
  /** ms since 1970. */
  readonly wall: () => number;
  readonly saved: readonly ServicePortRecord[];
  /** Removed for good, with its ports. */
  readonly isGone: (network: string) => boolean;
  readonly keep: (ports: readonly ServicePortRecord[]) => void;
}

/** Closed ones included, for a host that was away must not open them again. */
export const SERVICE_PORTS_MAX = 4_096;

export class ServicePorts {
  readonly #options: ServicePortsOptions;
  readonly #planner: RepublishPlanner;
  /** By key in hex. */
  #ports: ReadonlyMap<string, ServicePortRecord>;
  #nextMs = 0;

  constructor(now: number, options: ServicePortsOptions) {
    this.#options = options;
    this.#planner = new RepublishPlanner(now);
    this.#ports = new Map(options.saved.map((port) => [keyOf(port), port]));
  }

  /** Those that are open. */
  list(): ServicePortRecord[] {
    return [...this.#ports.values()].filter(({ isClosed }) => !isClosed);
  }

  nextDeadline(): number {
    return this.#nextMs;
  }

  /** Opens or closes a port. Throws what `keep` throws, and RangeError when there are too many. */
  change(now: number, port: Omit<ServicePortRecord, 'atMs' | 'by'>): void {
    const key = keyOf(port);
    const before = this.#ports.get(key);
    if (before === undefined && this.#ports.size >= SERVICE_PORTS_MAX)
      throw new RangeError(`the limit of ${SERVICE_PORTS_MAX} published ports is reached`);
    const { wall, self } = this.#options;
    const atMs = Math.max(Math.floor(wall()), (before?.atMs ?? 0) + 1);
    this.#set(new Map(this.#ports).set(key, { ...port, atMs, by: self }));
    this.step(now);
  }

  step(now: number): void {
    const { state, self } = this.#options;
    const { ports, announcers } = this.#collect();
    this.#set(ports);
    const items = Array.from(ports, ([key, { by: author }]) => ({ key, author }));
    const plan = this.#planner.plan(now, items, { self, live: state.interested(0), announcers });
    this.#nextMs = plan.nextMs;
    for (const [key, owners] of announcers)
      if (owners.has(self) && !plan.withdraw.includes(key)) this.#announce(now, key);
    for (const key of plan.announce) this.#announce(now, key);
    for (const key of plan.withdraw) state.delete(now, 0, TABLE.service, fromHex(key));
  }

  #announce(now: number, key: string): void {
    const port = this.#ports.get(key);
    const { state } = this.#options;
    if (port === undefined) state.delete(now, 0, TABLE.service, fromHex(key));
    else state.put(now, 0, TABLE.service, fromHex(key), encodeServicePort(port));
  }

  /** What is known with what others say, and who says it. */
  #collect(): { ports: Map<string, ServicePortRecord>; announcers: Map<string, Set<string>> } {
    const { state, wall, isGone } = this.#options;
    const ports = new Map(this.#ports);
    const announcers = new Map<string, Set<string>>();
    for (const { owner, key, value } of state.records(0, TABLE.service)) {
      const port = readPort(key, value);
      if (port === undefined) continue;
      const id = toHex(key);
      announcers.set(id, (announcers.get(id) ?? new Set()).add(owner));
      const known = ports.get(id);
      if (known === undefined ? ports.size < SERVICE_PORTS_MAX : isLater(port, known)) ports.set(id, port);
    }
    for (const [key, { network, isClosed, atMs }] of ports)
      if (isGone(network) || (isClosed && wall() - atMs > GONE_KEEP_MS)) ports.delete(key);
    return { ports, announcers };
  }

  #set(ports: ReadonlyMap<string, ServicePortRecord>): void {
    const isSame =
      ports.size === this.#ports.size && [...ports].every(([key, port]) => this.#ports.get(key) === port);
    if (!isSame) this.#options.keep([...ports.values()]);
    this.#ports = ports;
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

function readPort(key: Uint8Array, value: Uint8Array): ServicePortRecord | undefined {
  try {
    return { ...decodeServicePortKey(key), ...decodeServicePort(value) };
  } catch (error) {
    if (!(error instanceof WireError)) throw error;
    return undefined;
  }
}
