/**
 * Requests missing parts of logs with PULL.
 *
 * A gap that lasts 300 ms is not due to reordering. It is requested alternately from the peer that revealed
 * it and from the owner, with growing pauses. After six attempts the whole scope is synced early. A gap that
 * HEADS revealed is requested sooner, because HEADS are sent well after the update. A log of which we have
 * nothing is requested at once.
 *
 * HEADS are not signed, so they are only hints, and are forgotten after the six attempts. A log that has no
 * gap but differs from its signed digest (`isIncomplete`) is compared with the owner's copy.
 */
import { backoffMs } from '../../backoff.ts';
import type { LogName } from '../../signing.ts';
import type { Rng } from '../../env.ts';
import type { Head } from '../wire/messages.ts';
import { encodePull } from '../wire/messages.ts';
import type { Outbox } from '../sending/outbox.ts';
import { URGENCY } from '../sending/outbox.ts';
import type { Targets } from '../sending/targets.ts';
import type { OwnerLog } from '../log/owner-log.ts';
import type { Owners } from '../log/owners.ts';
import type { Store } from '../log/store.ts';

interface Gap {
  readonly name: LogName;
  /** End of the log as claimed by an unsigned message; undefined if our own copy shows the gap. */
  hint: number | undefined;
  readonly source: string;
  /** A late host sends no further PULL before this time, whatever it learns about the log meanwhile. */
  patientUntilMs?: number | undefined;
  tries: number;
  atMs: number;
}

interface IncompleteLog {
  have: number;
  tries: number;
  atMs: number;
}

/** More hosts than this can overload one that starts, so they repeat their requests more slowly. */
export const FEW_HOSTS = 16;
const GAP_DELAY_MS = 300;
const HEADS_DELAY_MS = 50;
/** The owner of a log of which we have nothing is usually starting, and all hosts ask it at once. */
const RETRY_MS = { gap: 100, empty: 400 } as const;
/**
 * A random delay of up to this long keeps all receivers of an announcement from asking at the same moment.
 */
const EMPTY_DELAY_MS = 10;
/** A PULL for an earlier epoch is answered with the whole log. */
const ANY_EPOCH = 0n;
const TRIES_MAX = 6;
const GAPS_MAX = 4_096;
/** The digest may differ from the signed one while parts are still arriving, so wait before comparing. */
const INCOMPLETE_WAIT_MS = 1_000;
const INCOMPLETE_WAIT_MAX_MS = 64_000;

export interface GapsDeps {
  readonly self: string;
  readonly store: Store;
  readonly owners: Owners;
  readonly outbox: Outbox;
  readonly targets: Pick<Targets, 'patienceMs'>;
  readonly rng: Rng;
}

export class Gaps {
  readonly #deps: GapsDeps;
  readonly #gaps = new Map<string, Gap>();
  readonly #incomplete = new Map<OwnerLog, IncompleteLog>();
  #nextMs = Infinity;
  /** A snapshot of the log is arriving, so there is no need to ask. */
  isComing: (now: number, log: OwnerLog) => boolean = () => false;
  /** The first sync of the scope is about to bring the logs of many hosts. */
  isSyncing: (scope: number) => boolean = () => false;
  /** Called when nobody answered. */
  onGiveUp: (now: number, scope: number) => void = () => {};
  /** Called when the log must be compared with the owner's copy. */
  onIncomplete: (now: number, log: OwnerLog) => void = () => {};

  constructor(deps: GapsDeps) {
    this.#deps = deps;
  }

  /** Checks for gaps after a log received records. */
  check(now: number, log: OwnerLog, source: string): void {
    this.#checkDigest(now, log);
    const key = keyOf(log);
    if (log.hasGap) this.#note(now, { name: log.name, hint: undefined, source }, delayFor(log));
    else if (this.#isAnswered(this.#gaps.get(key))) this.#gaps.delete(key);
  }

  /** A peer announced how far a log extends. */
  hint(now: number, head: Head, source: string): void {
    const { scope, owner, epoch } = head;
    const gap = { name: { scope, owner, epoch }, hint: head.head, source };
    if (this.#isAnswered({ ...gap, tries: 0, atMs: 0 })) return;
    const known = this.#gaps.get(keyOf(head));
    if (known !== undefined && known.name.epoch !== ANY_EPOCH) {
      if (known.hint !== undefined && known.name.epoch === epoch)
        known.hint = Math.max(known.hint, head.head);
      // The owner repeats its announcement: a request or an answer was lost.
      if (source === owner) this.#hurry(known, now + HEADS_DELAY_MS);
      return;
    }
    const log = this.#deps.store.log(scope, owner);
    this.#note(now, gap, log === undefined || log.have === 0 ? undefined : HEADS_DELAY_MS);
  }

  /** Requests the log of a new peer, unless it arrives within the delay. */
  expect(now: number, scope: number, owner: string, delayMs: number): void {
    const gap = { name: { scope, owner, epoch: ANY_EPOCH }, hint: 1, source: owner };
    this.#note(now, gap, delayMs + this.#deps.targets.patienceMs(now));
  }

  #note(now: number, gap: Pick<Gap, 'name' | 'hint' | 'source'>, delayMs: number | undefined): void {
    const key = keyOf(gap.name);
    const known = this.#gaps.get(key);
    // A gap in our own copy takes precedence over a hint, and both over an expectation.
    const isBetter =
      known?.name.epoch === ANY_EPOCH
        ? gap.name.epoch !== ANY_EPOCH
        : known?.hint !== undefined && gap.hint === undefined;
    if (known !== undefined ? !isBetter : this.#gaps.size >= GAPS_MAX) return;
    const atMs = now + (delayMs ?? EMPTY_DELAY_MS * this.#deps.rng.float());
    this.#gaps.set(key, { ...gap, tries: 0, atMs, patientUntilMs: known?.patientUntilMs });
    this.#nextMs = Math.min(this.#nextMs, atMs);
  }

  #hurry(gap: Gap, atMs: number): void {
    gap.atMs = Math.min(gap.atMs, atMs);
    this.#nextMs = Math.min(this.#nextMs, gap.atMs);
  }

  #isAnswered(gap: Gap | undefined): boolean {
    if (gap === undefined) return true;
    const log = this.#deps.store.log(gap.name.scope, gap.name.owner);
    if (gap.hint === undefined) return log?.hasGap !== true;
    if (log === undefined || log.epoch < gap.name.epoch) return gap.hint === 0;
    return log.epoch > gap.name.epoch || log.have >= gap.hint;
  }

  #checkDigest(now: number, log: OwnerLog): void {
    if (!log.isIncomplete || log.owner === this.#deps.self) {
      this.#incomplete.delete(log);
      return;
    }
    const known = this.#incomplete.get(log);
    if (known === undefined && this.#incomplete.size >= GAPS_MAX) return;
    const atMs = known !== undefined && known.have === log.have ? known.atMs : now + INCOMPLETE_WAIT_MS;
    this.#incomplete.set(log, { have: log.have, tries: known?.tries ?? 0, atMs });
    this.#nextMs = Math.min(this.#nextMs, atMs);
  }

  forget(log: OwnerLog): void {
    this.#gaps.delete(keyOf(log));
    this.#incomplete.delete(log);
  }

  handleDeadline(now: number): void {
    if (now < this.#nextMs) return;
    this.#nextMs = Infinity;
    for (const [key, gap] of this.#gaps) {
      if (gap.atMs <= now) this.#ask(now, key, gap);
      if (this.#gaps.has(key)) this.#nextMs = Math.min(this.#nextMs, gap.atMs);
    }
    for (const [log, incomplete] of this.#incomplete) {
      if (incomplete.atMs <= now) this.#askOwner(now, log, incomplete);
      if (this.#incomplete.has(log)) this.#nextMs = Math.min(this.#nextMs, incomplete.atMs);
    }
  }

  nextDeadline(): number {
    return this.#nextMs;
  }

  #ask(now: number, key: string, gap: Gap): void {
    const { store, owners, outbox, targets } = this.#deps;
    if (this.#isAnswered(gap)) {
      this.#gaps.delete(key);
      return;
    }
    const { scope, owner, epoch } = gap.name;
    const log = store.log(scope, owner);
    if (log === undefined ? this.isSyncing(scope) : this.isComing(now, log)) {
      // All waiting gaps share one wake-up.
      gap.atMs = (Math.floor(now / GAP_DELAY_MS) + 1) * GAP_DELAY_MS;
      return;
    }
    gap.atMs = gap.patientUntilMs ?? now;
    if (gap.atMs > now) return;
    // The log of a network may be empty, and then no response comes.
    if (epoch === ANY_EPOCH && scope !== 0 && gap.tries > 0) this.#gaps.delete(key);
    if (gap.tries >= TRIES_MAX) {
      this.#gaps.delete(key);
      // A hint from a host other than the owner may be false, so it does not justify a sync.
      if (gap.hint === undefined || gap.source === owner) this.onGiveUp(now, scope);
      return;
    }
    const asks = gap.tries % 2 === 0 ? [gap.source, owner] : [owner, gap.source];
    const to = asks.find((name) => owners.isPeer(name));
    const emptyMs =
      RETRY_MS.empty * Math.min(gap.tries + 1, Math.ceil(store.interestedAtMost(scope) / FEW_HOSTS)) ** 2;
    const above = log?.epoch === epoch ? log.have : 0;
    if (to !== undefined) outbox.send(URGENCY.control, to, encodePull({ scope, owner, epoch }, above), false);
    gap.atMs = now + Math.max(backoffMs(RETRY_MS.gap, gap.tries), above === 0 ? emptyMs : 0);
    gap.tries++;
    gap.patientUntilMs = now + gap.tries * targets.patienceMs(now);
  }

  #askOwner(now: number, log: OwnerLog, incomplete: IncompleteLog): void {
    if (!log.isIncomplete) {
      this.#incomplete.delete(log);
      return;
    }
    if (!this.isComing(now, log)) {
      this.onIncomplete(now, log);
      incomplete.tries++;
    }
    incomplete.atMs = now + backoffMs(INCOMPLETE_WAIT_MS, incomplete.tries, INCOMPLETE_WAIT_MAX_MS);
  }
}

const keyOf = ({ scope, owner }: { scope: number; owner: string }): string => `${scope} ${owner}`;

const delayFor = (log: OwnerLog): number | undefined => (log.have === 0 ? undefined : GAP_DELAY_MS);
