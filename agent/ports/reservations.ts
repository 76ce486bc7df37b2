/** The listeners of all published ports, kept equal to what is published. */
import { OverlaydError } from '../base/errors.ts';
import type { PublishedPort } from '../docker/driver/driver-store.ts';
import type { PortMapping } from '../docker/driver/messages.ts';
import type { RelayThread } from './proxy-thread.ts';
import type { PublishedPlace } from './mesh-targets.ts';
import { PORT_TAKEN, reserve, tryReserve } from './reserve.ts';
import type { Reservation, ReserveOptions } from './reserve.ts';

export class Reservations {
  readonly #relay: RelayThread;
  readonly #open = new Map<string, Reservation>();
  /** Ports of places that are not reserved, and why. */
  readonly #failed = new Map<string, string>();
  /** Number of ports at the last `follow`. */
  #wanted = 0;

  constructor(relay: RelayThread) {
    this.#relay = relay;
  }

  /** A port could not be opened, has closed by itself, or was opened since the last `follow`. */
  get isPending(): boolean {
    if (this.#failed.size > 0 || this.#open.size !== this.#wanted) return true;
    for (const reservation of this.#open.values()) if (!reservation.isOpen()) return true;
    return false;
  }

  failuresOf(ids: ReadonlySet<string>): readonly string[] {
    return [...this.#failed].flatMap(([key, why]) => (ids.has(placeOf(key)) ? why : []));
  }

  /** All ports or none. Throws OverlaydError. */
  async open(
    { id, ips }: Omit<PublishedPlace, 'published'>,
    mappings: readonly PortMapping[],
  ): Promise<PublishedPort[]> {
    const opened: Reservation[] = [];
    try {
      for (const mapping of mappings) {
        const reservation = await reserve(mapping, this.#options(ips));
        this.#open.set(keyOf(id, reservation.published), reservation);
        opened.push(reservation);
      }
    } catch (error) {
      for (const { published } of opened) await this.#close(keyOf(id, published));
      throw error;
    }
    return opened.map(({ published }) => published);
  }

  /** False: another program or container has it. Throws OverlaydError. */
  async openIfFree(place: PublishedPlace): Promise<boolean> {
    const mappings = place.published.map(({ protocol, hostPort, port }) => {
      return { protocol, port, hostPort, hostPortEnd: hostPort };
    });
    try {
      await this.open(place, mappings);
      return true;
    } catch (error) {
      if (error instanceof OverlaydError && error.code === PORT_TAKEN) return false;
      throw error;
    }
  }

  /** Whether the port is reserved for the place. */
  has(id: string, port: PublishedPort): boolean {
    return this.#open.get(keyOf(id, port))?.isOpen() === true;
  }

  /** Closes what is not published any more, and opens what was published by an earlier run. */
  async follow(places: readonly PublishedPlace[]): Promise<void> {
    const wanted = new Map(
      places.flatMap(({ id, ips, published }) =>
        published.map((port) => [keyOf(id, port), { ips, port }] as const),
      ),
    );
    this.#wanted = wanted.size;
    for (const key of this.#open.keys()) if (!wanted.has(key)) await this.#close(key);
    for (const key of this.#failed.keys()) if (!wanted.has(key)) this.#failed.delete(key);
    for (const [key, { ips, port }] of wanted) {
      if (this.#open.get(key)?.isOpen() === true) continue;
      try {
        const reservation = await tryReserve(port, this.#options(ips));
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

  async #close(key: string): Promise<void> {
    await this.#open.get(key)?.close();
    this.#open.delete(key);
  }

  #options(ips: readonly string[]): ReserveOptions {
    return { ips, relay: this.#relay, isTaken: (port) => this.#isTaken(port) };
  }

  /** For protocols without a listener, which the kernel does not keep apart. */
  #isTaken({ protocol, hostPort, hostIp }: PublishedPort): boolean {
    if (protocol !== 'sctp') return false;
    return [...this.#open.values()].some(
      ({ published: other }) =>
        other.protocol === protocol &&
        other.hostPort === hostPort &&
        (hostIp === undefined || other.hostIp === undefined || hostIp === other.hostIp),
    );
  }
}

/** Of a key. */
function placeOf(key: string): string {
  return key.split(' ').slice(0, -3).join(' ');
}

function keyOf(endpoint: string, { protocol, hostIp = '', hostPort }: PublishedPort): string {
  return `${endpoint} ${protocol} ${hostIp} ${hostPort}`;
}

function nameOf({ protocol, hostPort }: PublishedPort): string {
  return `${hostPort}/${protocol}`;
}
