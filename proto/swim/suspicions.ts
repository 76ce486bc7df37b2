import type { SwimContext } from './context.ts';
import type { Members } from './member-table.ts';
import { CAPABILITY, hasCapability } from './meta.ts';
import type { OwnPeer, Peer, Suspicion } from './peer.ts';
import { confirmationsWanted, suspicionMinMs, suspicionTimeoutMs } from './timing.ts';

/**
 * Runs the time in which a suspect can refute (Lifeguard). It is long at first and shrinks with each
 * independent confirmation, so that a single faulty accuser can't quickly get a healthy node declared dead.
 *
 * Busy gossip may not bring the refutation to every host in time. So each host pings the suspect itself,
 * and an ack restarts the suspicion.
 */

/** After a stall, the time to read the packets that arrived meanwhile. */
const READ_SOCKET_MS = 250;
/** A suspect is pinged after these shares of the shortest suspicion. */
const PING_SHARES = [0.5, 0.75];
const START_GRACE = { fromMembers: 16, perMemberMs: 500, maxMs: 30_000 };

export type AskSuspect = (now: number, peer: Peer, waitMs: number, onAnswer: (now: number) => void) => void;

export class Suspicions {
  readonly #context: SwimContext;
  readonly #table: Members;
  readonly #ask: AskSuspect;
  readonly #onExpired: (now: number, name: string) => void;
  readonly #running = new Set<Suspicion>();

  constructor(
    context: SwimContext,
    table: Members,
    ask: AskSuspect,
    onExpired: (now: number, name: string) => void,
  ) {
    this.#context = context;
    this.#table = table;
    this.#ask = ask;
    this.#onExpired = onExpired;
  }

  start(now: number, peer: OwnPeer, accuser: string): void {
    const { suspicionMult, suspicionMaxMult, probeIntervalMs } = this.#context.settings;
    // These values stay fixed even if the size of the cluster changes.
    const { size } = this.#table;
    const usualMs = suspicionMinMs(suspicionMult, size, probeIntervalMs);
    const maxMs = usualMs * suspicionMaxMult;
    const graceMs = this.#context.lag.isCautious(now) ? maxMs : startGraceMs(peer, size);
    const minMs = Math.min(Math.max(usualMs, graceMs), maxMs);
    const wanted = confirmationsWanted(suspicionMult, this.#table.size);
    const { name } = peer;
    const suspicion = { name, startMs: now, minMs, maxMs, wanted, from: new Set([accuser]), pingsMs: [] };
    this.#schedule(suspicion, now);
    this.#running.add(suspicion);
    peer.suspicion = suspicion;
  }

  /** True if this accuser is new and a confirmation was still wanted. The caller then broadcasts it. */
  confirm(now: number, suspicion: Suspicion, from: string): boolean {
    if (suspicion.from.size - 1 >= suspicion.wanted || suspicion.from.has(from)) return false;
    suspicion.from.add(from);
    // The time counts from the start, so a confirmation may end the suspicion immediately.
    this.#schedule(suspicion, now);
    return true;
  }

  cancel(suspicion: Suspicion | undefined): void {
    if (suspicion === undefined) return;
    suspicion.timer?.cancel();
    this.#running.delete(suspicion);
    const peer = this.#table.get(suspicion.name);
    if (peer?.suspicion === suspicion) this.#table.edit(peer).suspicion = undefined;
  }

  /**
   * Extends all suspicions by the time for which this host was stalled, and leaves time to read the
   * refutations that wait in the socket. They are not restarted, or a host that stalls repeatedly would never
   * declare a node dead.
   */
  postponeAll(now: number, stallMs: number): void {
    for (const suspicion of this.#running) {
      suspicion.startMs += stallMs;
      this.#schedule(suspicion, now + READ_SOCKET_MS);
    }
  }

  #schedule(suspicion: Suspicion, earliestMs: number): void {
    const { timers, settings } = this.#context;
    const share = settings.lifeguard ? PING_SHARES[suspicion.pingsMs.length] : undefined;
    const atMs = share === undefined ? endOf(suspicion) : suspicion.startMs + share * suspicion.minMs;
    suspicion.timer?.cancel();
    suspicion.timer = timers.at(Math.max(earliestMs, atMs), (now) =>
      share === undefined ? this.#expire(now, suspicion) : this.#ping(now, suspicion),
    );
  }

  #ping(now: number, suspicion: Suspicion): void {
    suspicion.pingsMs.push(now);
    this.#schedule(suspicion, now);
    this.#ask(now, this.#table.get(suspicion.name)!, suspicion.maxMs, (later) => {
      if (!this.#running.has(suspicion)) return;
      suspicion.startMs = later;
      suspicion.pingsMs = [];
      this.#schedule(suspicion, later);
    });
  }

  #expire(now: number, suspicion: Suspicion): void {
    const { lag, counts } = this.#context;
    if (now < (suspicion.pingsMs[0] ?? -Infinity) + lag.waitMs(now, 'suspectAck'))
      return this.#schedule(suspicion, now + READ_SOCKET_MS);
    counts.add('suspicion-expired');
    this.#onExpired(now, suspicion.name);
  }
}

/**
 * A host that starts must meet all members at once. In a large cluster, it is not probed for this long, and a
 * suspicion lasts at least as long.
 */
export function startGraceMs({ meta }: Peer, members: number): number {
  const { fromMembers, perMemberMs, maxMs } = START_GRACE;
  const isBusy = members >= fromMembers && meta !== null && hasCapability({ meta }, CAPABILITY.starting);
  return isBusy ? Math.min(maxMs, members * perMemberMs) : 0;
}

/** When the suspicion expires, given the confirmations so far. */
function endOf({ startMs, minMs, maxMs, wanted, from }: Suspicion): number {
  return startMs + suspicionTimeoutMs(minMs, maxMs, wanted, from.size - 1);
}
