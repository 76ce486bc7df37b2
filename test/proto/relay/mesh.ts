/** Hosts with Routes and links between them that are cut, heal and lose as told; virtual time, one seed. */
import { Routes } from '../../../proto/relay/routes.ts';
import { SeededRng } from '../../../proto/rng.ts';
import { testSeed } from '../../seed.ts';

export interface MeshOptions {
  readonly hosts: number;
  readonly seed?: number;
  readonly loss?: number;
  readonly delayMs?: number;
}

interface Flight {
  readonly atMs: number;
  readonly deliver: () => void;
}

/** How often traffic is noticed. */
const CHECK_INTERVAL_MS = 200;

export class Mesh {
  readonly names: readonly string[];
  readonly rng: SeededRng;
  loss: number;
  now = 0;
  /** Messages sent by all, also those that were passed on. */
  sent = 0;
  readonly #delayMs: number;
  readonly #hosts = new Map<string, Routes>();
  readonly #dead = new Set<string>();
  /** One way each. */
  readonly #cuts = new Set<string>();
  readonly #traffic = new Set<string>();
  #flights: Flight[] = [];

  constructor({ hosts, seed = testSeed(), loss = 0, delayMs = 1 }: MeshOptions) {
    this.rng = new SeededRng(seed);
    this.loss = loss;
    this.#delayMs = delayMs;
    this.names = Array.from({ length: hosts }, (_, i) => `h${i + 1}`);
    for (const name of this.names) this.#hosts.set(name, new Routes({ rng: this.rng.fork(name) }));
    for (const name of this.names)
      for (const other of this.names) if (other !== name) this.announce(name, other);
  }

  at(name: string): Routes {
    return this.#hosts.get(name)!;
  }

  announce(to: string, peer: string, canRelay = true): void {
    this.at(to).setPeer(this.now, peer, canRelay);
  }

  forget(peer: string): void {
    for (const routes of this.#hosts.values()) routes.removePeer(this.now, peer);
  }

  /** Both ways, or only from the first to the second. */
  cut(a: string, b: string, isOneWay = false): void {
    this.#cuts.add(`${a} ${b}`);
    if (!isOneWay) this.#cuts.add(`${b} ${a}`);
  }

  heal(a: string, b: string): void {
    this.#cuts.delete(`${a} ${b}`);
    this.#cuts.delete(`${b} ${a}`);
  }

  kill(name: string): void {
    this.#dead.add(name);
  }

  revive(name: string): void {
    this.#dead.delete(name);
  }

  /** There is traffic from now on, from the first to the second. */
  talk(from: string, to: string, isOn = true): void {
    if (isOn) this.#traffic.add(`${from} ${to}`);
    else this.#traffic.delete(`${from} ${to}`);
  }

  /** Datagrams from one to the other arrive, by the route that is in use. */
  reaches(from: string, to: string): boolean {
    const relay = this.at(from).relayOf(to);
    return relay === undefined
      ? this.#passes(from, to)
      : this.#passes(from, relay) && this.#relays(relay, to) && this.#passes(relay, to);
  }

  /** Both ways are open between them, directly or through one other host. */
  canReach(a: string, b: string): boolean {
    const isOpen = (x: string, y: string): boolean => this.#passes(x, y) && this.#passes(y, x);
    return isOpen(a, b) || this.names.some((relay) => isOpen(a, relay) && isOpen(relay, b));
  }

  run(untilMs: number, each: () => void = () => undefined): void {
    while (this.now < untilMs) {
      this.now += 1;
      const due = this.#flights.filter(({ atMs }) => atMs <= this.now);
      this.#flights = this.#flights.filter(({ atMs }) => atMs > this.now);
      for (const { deliver } of due) deliver();
      for (const [name, routes] of this.#hosts) {
        if (this.#dead.has(name)) continue;
        if (this.now % CHECK_INTERVAL_MS === 0)
          for (const other of this.names)
            if (this.#traffic.has(`${name} ${other}`)) routes.noteTraffic(this.now, other);
        if (routes.nextDeadline() <= this.now) routes.handleDeadline(this.now);
        this.#send(name, routes);
      }
      each();
    }
  }

  #passes(from: string, to: string): boolean {
    return !this.#dead.has(from) && !this.#dead.has(to) && !this.#cuts.has(`${from} ${to}`);
  }

  /** As core-wasm/pipeline/relay.ts does: there is no second relay. */
  #relays(relay: string, to: string): boolean {
    return this.at(relay).relayOf(to) === undefined;
  }

  #send(name: string, routes: Routes): void {
    for (let out = routes.pollTransmit(); out !== undefined; out = routes.pollTransmit()) {
      const { to, via, bytes } = out;
      const arrive = (): void => this.at(to).handleMessage(this.now, bytes, name, via);
      if (via === undefined) this.#hop(name, to, arrive);
      else
        this.#hop(name, via, () => {
          if (this.#relays(via, to)) this.#hop(via, to, arrive);
        });
    }
  }

  #hop(from: string, to: string, deliver: () => void): void {
    this.sent += 1;
    if (!this.#passes(from, to) || this.rng.float() < this.loss) return;
    this.#flights.push({ atMs: this.now + this.#delayMs * (1 + this.rng.float()), deliver });
  }
}
