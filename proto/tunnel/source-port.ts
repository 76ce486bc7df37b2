/**
 * Decides when a host behind a router sends from another UDP port.
 *
 * A router can hold a bad mapping: one without NAT from a reconnect of its line, or one with its former
 * address. Every retry refreshes that mapping, so only another source port helps. The sign is a peer that
 * answers on its uplink, but not by UDP.
 *
 * A firewall gives the same sign, so the search must do no harm:
 * - While no peer answers, every other try uses the data port, which may be the only one that is allowed.
 * - All peers share the port, and a change loses their packets for a round trip. While some peer answers, a
 *   silent one therefore gets only a few tries.
 */

/** The data port, or a new random port. */
export type SourcePort = 'data' | 'alternate';

/** This is long enough for several handshakes, and for the return from a relay. */
const TICKS_PER_TRY = 10;
const FEW_TRIES = 3;

interface SilentPeer {
  /** Counts from the last change of the port. */
  ticks: number;
  tries: number;
  /** The tries during which another peer was answering. */
  disruptions: number;
}

export class SourcePortSearch {
  /** The peers that answer only on their uplink. */
  #silent = new Map<string, SilentPeer>();
  #port: SourcePort;
  #ip: string | undefined;

  /** A daemon that has inherited its sockets may begin with an alternate port. */
  constructor(port: SourcePort = 'data') {
    this.#port = port;
  }

  /** Several ports have not helped. */
  get isProlonged(): boolean {
    return this.#silent.size > 0 && [...this.#silent.values()].every(({ tries }) => tries > FEW_TRIES);
  }

  /** Call before `tick`. At a new address, the host sends from its data port again. */
  noteAddress(ip: string): void {
    if (this.#ip !== undefined && ip !== this.#ip) this.#port = 'data';
    this.#ip = ip;
  }

  /**
   * Call once a second. Ticks are counted instead of time, so that a stall of this host changes nothing.
   * `answers` tells for each reachable peer whether it answers by UDP. Returns the port to change to.
   */
  tick(answers: ReadonlyMap<string, boolean>, hasUplink: (peer: string) => boolean): SourcePort | undefined {
    const names = [...answers.keys()].filter((name) => answers.get(name) === false && hasUplink(name));
    this.#silent = new Map(
      names.map((name) => [name, this.#silent.get(name) ?? { ticks: 0, tries: 0, disruptions: 0 }]),
    );
    const silent = [...this.#silent.values()];
    const isInUse = [...answers.values()].includes(true);
    for (const peer of silent) peer.ticks++;
    if (
      !silent.some(
        ({ ticks, disruptions }) => ticks >= TICKS_PER_TRY && (!isInUse || disruptions < FEW_TRIES),
      )
    )
      return undefined;
    for (const peer of silent) {
      peer.ticks = 0;
      peer.tries++;
      if (isInUse) peer.disruptions++;
    }
    this.#port = isInUse || this.#port === 'data' ? 'alternate' : 'data';
    return this.#port;
  }

  /** Call instead of `tick` while this host is reachable, because other homes then expect its data port. */
  reset(): SourcePort | undefined {
    this.#silent.clear();
    if (this.#port === 'data') return undefined;
    this.#port = 'data';
    return this.#port;
  }
}
