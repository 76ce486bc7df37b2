/**
 * The events that docs/internals/promises.md lists as exceptions. Each concerns one host, and ends when all
 * hosts have been in contact for the deadline.
 */
import type { Host } from './host.ts';
import { CONTACT_MS, SPREAD_MS } from './knowledge.ts';
import type { Knowledge } from './knowledge.ts';

export interface Exception {
  /**
   * `removal`: the host was removed while it could run containers. `expulsion`: an operator did that.
   * `retirement`: the host was switched off first, and never returns. `demotion`: it has lost a network.
   * `reclaim`: it has reclaimed addresses while a member was absent. `admission`: it has joined.
   * `regrant`: it has got a network back, and may never learn that it had lost its addresses there.
   */
  readonly kind:
    'restore' | 'removal' | 'expulsion' | 'demotion' | 'regrant' | 'retirement' | 'reclaim' | 'admission';
  readonly host: Host;
  readonly sinceMs: number;
  /** The hosts that may have addresses of another owner. A mistaken owner also gives such addresses away. */
  readonly mistaken: Set<Host>;
}

const DEADLINE_MS = CONTACT_MS + SPREAD_MS;

export class Exceptions {
  /** The exceptions that apply now. The list is replaced at each change, so a caller may keep it. */
  current: readonly Exception[] = [];
  readonly #knowledge: Knowledge;
  #now = 0;

  constructor(knowledge: Knowledge) {
    this.#knowledge = knowledge;
  }

  begin(kind: Exception['kind'], host: Host): void {
    const mistaken = new Set(kind === 'retirement' || kind === 'admission' ? [] : [host]);
    this.current = [...this.current, { kind, host, sinceMs: this.#now, mistaken }];
  }

  /** Without kinds, any exception of the host counts. */
  has(host: Host, ...kinds: Exception['kind'][]): boolean {
    return this.current.some(
      (each) => each.host === host && (kinds.length === 0 || kinds.includes(each.kind)),
    );
  }

  hostsOf(kind: Exception['kind']): Host[] {
    return this.current.flatMap((each) => (each.kind === kind ? each.host : []));
  }

  advance(now: number, hosts: readonly Host[], besides: (host: Host) => Host[]): void {
    this.#now = now;
    if (this.current.length === 0) return;
    for (const { kind, host, mistaken } of this.current)
      if (kind === 'restore' || kind === 'reclaim' || kind === 'regrant')
        for (const other of besides(host)) mistaken.add(other);
    if (hosts.every((a) => hosts.every((b) => this.#knowledge.areInContact(a.name, b.name, DEADLINE_MS))))
      this.current = this.current.filter(({ sinceMs }) => now - sinceMs < DEADLINE_MS);
  }
}

/** Whether one of the exceptions lets these two hosts own the same address. */
export const mayShareAddresses = (exceptions: readonly Exception[], a: Host, b: Host): boolean =>
  exceptions.some(({ mistaken }) => mistaken.has(a) || mistaken.has(b));
