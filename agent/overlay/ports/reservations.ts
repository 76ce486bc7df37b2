/** Keeps one reservation (reserve.ts) open for each published port of this host. */
import { OverlaydError } from '../../platform/base/errors.ts';
import { ipFamily } from '../../platform/config/address.ts';
import type { PortMapping, PublishedPort } from '../endpoints/endpoint.ts';
import type { ProxyThread } from './proxy/proxy-thread.ts';
import type { DnatTarget, Redirect } from './mesh-targets.ts';
import { ALL_ADDRESSES, PORT_TAKEN, reserve, tryReserve } from './reserve.ts';
import type { BoundPort, Reservation, ReserveOptions } from './reserve.ts';
import { isSameList } from './target-cache.ts';

/** The adapter behind CNI, whose standard plugin portmap binds no port. Docker's bridge does. */
const SHARING_RUNTIME = 'attachments';

interface TargetPort {
  readonly key: string;
  readonly target: DnatTarget;
  readonly port: PublishedPort;
}

export class Reservations {
  readonly #proxy: ProxyThread;
  readonly #holderOf: ReserveOptions['holderOf'];
  readonly #open = new Map<string, Reservation>();
  /** The reason for each port that could not be reserved. */
  readonly #failed = new Map<string, string>();
  /** The number of ports that the last `sync` required. */
  #required = 0;
  #synced: readonly DnatTarget[] = [];
  readonly #ports = new WeakMap<DnatTarget, readonly TargetPort[]>();

  constructor(proxy: ProxyThread, holderOf: ReserveOptions['holderOf']) {
    this.#proxy = proxy;
    this.#holderOf = holderOf;
  }

  /**
   * Whether `sync` has work: a port could not be bound, a listener has failed, or `open` was called since the
   * last `sync`.
   */
  get isPending(): boolean {
    if (this.#failed.size > 0 || this.#open.size !== this.#required) return true;
    for (const reservation of this.#open.values()) if (!reservation.isOpen()) return true;
    return false;
  }

  failuresOf(ids: ReadonlySet<string>): readonly string[] {
    return [...this.#failed].flatMap(([key, why]) => (ids.has(targetIdOf(key)) ? why : []));
  }

  /** Reserves all ports, or none if one fails. Throws OverlaydError. */
  async open(
    target: Omit<DnatTarget, 'published'>,
    mappings: readonly PortMapping[],
  ): Promise<PublishedPort[]> {
    const { id } = target;
    const opened: Reservation[] = [];
    try {
      for (const mapping of mappings) {
        const reservation = await reserve(mapping, this.#options(target));
        this.#open.set(keyOf(id, reservation.published), reservation);
        opened.push(reservation);
      }
    } catch (error) {
      for (const { published } of opened) await this.#close(keyOf(id, published));
      throw error;
    }
    return opened.map(({ published }) => published);
  }

  /**
   * Reserves the target's ports. Returns false if another program or container uses one. Throws
   * OverlaydError.
   */
  async openIfFree(target: DnatTarget): Promise<boolean> {
    const mappings = target.published.map(({ protocol, hostPort, port, isHeld }) => {
      return { protocol, port, hostPort, hostPortEnd: hostPort, isHeld };
    });
    try {
      await this.open(target, mappings);
      return true;
    } catch (error) {
      if (error instanceof OverlaydError && error.code === PORT_TAKEN) return false;
      throw error;
    }
  }

  has(id: string, port: PublishedPort): boolean {
    return this.#open.get(keyOf(id, port))?.isOpen() === true;
  }

  hasFailed(id: string, port: PublishedPort): boolean {
    return this.#failed.has(keyOf(id, port));
  }

  redirectsOf(target: DnatTarget): Redirect[] {
    const redirects: Redirect[] = [];
    for (const { key, port } of this.#portsOf(target))
      for (const to of this.#open.get(key)?.redirectedTo ?? []) redirects.push({ published: port, to });
    return redirects;
  }

  /**
   * Releases the ports that the targets do not list, and tries to reserve the missing ones. Never rejects.
   */
  async sync(targets: readonly DnatTarget[]): Promise<void> {
    if (isSameList(targets, this.#synced) && !this.isPending) return;
    this.#synced = targets;
    const required = new Map<string, TargetPort>();
    for (const target of targets) for (const each of this.#portsOf(target)) required.set(each.key, each);
    this.#required = required.size;
    for (const [key, { ips }] of this.#open)
      if (!required.has(key) || !isSameList(ips, required.get(key)!.target.ips)) await this.#close(key);
    for (const key of this.#failed.keys()) if (!required.has(key)) this.#failed.delete(key);
    for (const { key, target, port } of required.values()) {
      if (this.#open.get(key)?.isOpen() === true) continue;
      try {
        const reservation = await tryReserve(port, this.#options(target));
        if (reservation === undefined) this.#failed.set(key, `${nameOf(port)} is used by another program`);
        else {
          this.#open.set(key, reservation);
          this.#failed.delete(key);
        }
      } catch (error) {
        this.#failed.set(key, `${nameOf(port)}: ${(error as Error).message}`);
      }
    }
  }

  #portsOf(target: DnatTarget): readonly TargetPort[] {
    let ports = this.#ports.get(target);
    if (ports === undefined) {
      ports = target.published.map((port) => ({ key: keyOf(target.id, port), target, port }));
      this.#ports.set(target, ports);
    }
    return ports;
  }

  async #close(key: string): Promise<void> {
    await this.#open.get(key)?.close();
    this.#open.delete(key);
  }

  #options({ ips, runtime }: Omit<DnatTarget, 'published'>): ReserveOptions {
    const mayShare = runtime === SHARING_RUNTIME;
    return {
      ips,
      mayShare,
      proxy: this.#proxy,
      isTaken: (port) => this.#isTaken(port),
      holderOf: this.#holderOf,
    };
  }

  /** Detects the conflicts that the kernel cannot report: SCTP, held and shared ports lack listeners. */
  #isTaken(port: PublishedPort): boolean {
    for (const { published, isOpen } of this.#open.values())
      if (collide(port, published) && isOpen()) return true;
    return false;
  }
}

/** Whether a host cannot open both ports. */
export function collide(a: BoundPort, b: BoundPort): boolean {
  return a.hostPort === b.hostPort && a.protocol === b.protocol && (covers(a, b) || covers(b, a));
}

/** Whether `wide` is open on the host addresses of `narrow`. */
function covers({ hostIp: wide }: BoundPort, { hostIp: narrow }: BoundPort): boolean {
  if (wide === undefined || wide === narrow) return true;
  return narrow !== undefined && wide === ALL_ADDRESSES[ipFamily(narrow)];
}

/** Extracts the target's ID from a key that `keyOf` has built. */
function targetIdOf(key: string): string {
  return key.split(' ').slice(0, -3).join(' ');
}

function keyOf(endpoint: string, { protocol, hostIp = '', hostPort }: PublishedPort): string {
  return `${endpoint} ${protocol} ${hostIp} ${hostPort}`;
}

function nameOf({ protocol, hostPort }: PublishedPort): string {
  return `${hostPort}/${protocol}`;
}
