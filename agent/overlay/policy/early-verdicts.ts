/**
 * Corrects the verdicts that came before the facts. A container may send before its runtime has reported its
 * rules, and its packet may reach another host before its names do.
 *
 * Such a refusal waits here until the rules and names are known, and is then judged again. If the rules allow
 * the connection, the core forwards its copy of a denied packet, and an audited one counts as allowed. A
 * denied packet of which the core has no copy was lost, so it stays a denial.
 */
import { coversPort, hasPeer } from '../../../proto/policy/match.ts';
import { everySeconds } from '../../platform/base/beat.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { CoalescedTask } from '../../platform/base/serial-queue.ts';
import { Signal, unwatchAll } from '../../platform/base/signal.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import {
  isOpaque,
  isRunning,
  otherEnd,
  protocolName,
} from '../../datapath/dataplane/supervisor/policy-tables.ts';
import type { Policy, VerdictBatch, VerdictRecord } from '../../datapath/dataplane/policy.ts';
import type { PolicyEnforcer, PolicedEndpoint } from './interface.ts';

export interface EarlyVerdictsOptions {
  readonly dataplane: Pick<Policy, 'verdicts' | 'flushVerdicts' | 'retry' | 'applied'>;
  readonly policy: Pick<PolicyEnforcer, 'changed' | 'onPort' | 'get' | 'identify' | 'members'>;
  /** Computes the sets whose names have changed. */
  readonly flushSets: () => void;
  readonly now?: () => number;
}

export const WAIT_MS = 5_000;
const WAITING_MAX = 4_096;
/** The core's records are read once a second, so an older change cannot explain a refusal. */
const RECENT_MS = 3_000;
/** Stored rules may put the containers of other hosts into groups, which those hosts then announce. */
const REGROUP_MS = 2_000;
/** A review judges all waiting records, so their number lengthens the delay between two. */
const REVIEW_DELAY_MS = 5;
const WAITING_PER_MS = 16;
/** The time for which a reply is matched to its corrected connection. */
const ANSWER_MS = 30_000;

interface Waiting {
  readonly record: VerdictRecord;
  /** The ID of the endpoint, because its port may go to another container. */
  readonly endpoint: string;
  readonly untilMs: number;
}

export class EarlyVerdicts {
  /** The data path's verdicts after their correction. */
  readonly verdicts = new Signal<VerdictBatch>();
  readonly #options: EarlyVerdictsOptions;
  readonly #now: () => number;
  readonly #review: CoalescedTask;
  readonly #unwatch: Unwatch;
  #waiting: Waiting[] = [];
  /** The audited connections that count as allowed, oldest first. The core still has their first verdict. */
  readonly #corrected = new Map<string, { readonly judged: VerdictRecord; readonly untilMs: number }>();
  #changedMs = -Infinity;
  #regroupedMs = -Infinity;
  #isClosing = false;

  constructor(options: EarlyVerdictsOptions) {
    const { dataplane, policy, now = monotonicMs } = options;
    this.#options = options;
    this.#now = now;
    // The packet thread denies by the old rules until it has applied the change.
    this.#review = new CoalescedTask(() => dataplane.applied().then(() => this.flushVerdicts()));
    this.#unwatch = unwatchAll(
      dataplane.verdicts.watch((batch) => this.#handle(batch)),
      policy.changed.watch(() => {
        this.#changedMs = now();
        this.#review.schedule(REVIEW_DELAY_MS + this.#waiting.length / WAITING_PER_MS);
      }),
      everySeconds(1, () => this.#handle({ records: [], lost: [] })),
    );
  }

  /** Signals all verdicts that need not wait. */
  flushVerdicts(): void {
    this.#options.dataplane.flushVerdicts();
    this.#handle({ records: [], lost: [] });
  }

  /** Call before the ports get new stored rules. */
  expectRules(): void {
    // A verdict has only the number of its rule, which the change may give to another rule.
    this.flushVerdicts();
    this.#regroupedMs = this.#now() + REGROUP_MS;
  }

  /** Signals the waiting verdicts as they are. */
  close(): void {
    this.#isClosing = true;
    this.flushVerdicts();
    this.#unwatch();
    void this.#review.close();
  }

  #handle({ records, lost }: VerdictBatch): void {
    const { policy, flushSets } = this.#options;
    const nowMs = this.#now();
    const settled: VerdictRecord[] = [];
    const doubtful = this.#waiting;
    for (const [key, { untilMs }] of this.#corrected) {
      if (untilMs > nowMs && this.#corrected.size <= WAITING_MAX) break;
      this.#corrected.delete(key);
    }
    for (const record of records.flatMap((each) => this.#afterCorrection(each))) {
      const local = policy.onPort(record.port);
      const isRefusal = (record.cause === 'pending' || record.cause === 'no-rule') && !isOpaque(record);
      if (local === undefined) settled.push(record);
      else if (isRefusal) doubtful.push({ record, endpoint: local.endpoint.id, untilMs: nowMs + WAIT_MS });
      else if (record.event !== 'active' || !this.#isAfterEnd(local, record)) settled.push(record);
    }
    this.#waiting = [];
    if (doubtful.length > 0) flushSets();
    for (const each of doubtful) settled.push(...this.#settle(each, nowMs));
    if (settled.length + lost.length > 0) this.verdicts.emit({ records: settled, lost });
  }

  /**
   * Returns the records to signal for a refusal. It returns none if the refusal must wait, or is replaced.
   */
  #settle(waiting: Waiting, nowMs: number): VerdictRecord[] {
    const { policy, dataplane } = this.#options;
    const { record, endpoint, untilMs } = waiting;
    const local = policy.get(endpoint);
    const mayWait = nowMs < untilMs && this.#waiting.length < WAITING_MAX && !this.#isClosing;
    if (record.verdict === 'audited' && record.ticket !== undefined) {
      // A delayed SYN gets its record when the copy, or the client's repetition, passes.
      if (local === undefined) return [];
      if (local.rows?.delaysSyn !== true) dataplane.retry(record);
      else if (mayWait) this.#waiting.push(waiting);
      return [];
    }
    if (local === undefined) return policy.onPort(record.port)?.endpoint.id === endpoint ? [record] : [];
    if (this.#isAfterEnd(local, record)) return [];
    const judged = nowMs - this.#changedMs < RECENT_MS ? this.#judged(local, record) : record;
    if (judged.verdict === 'allowed') return this.#allow(record, judged);
    if (mayWait && this.#isUnknown(local, record)) this.#waiting.push(waiting);
    else if (awaitsRejection(local, record)) dataplane.retry(record);
    else return [judged];
    return [];
  }

  /** Returns the records to signal for a refusal that the present rules do not justify. */
  #allow(record: VerdictRecord, judged: VerdictRecord): VerdictRecord[] {
    if (record.verdict === 'audited') {
      if (record.event === 'new')
        this.#corrected.set(keyOf(record), { judged, untilMs: this.#now() + ANSWER_MS });
      return [judged];
    }
    // A running connection has only paused.
    if (isRunning(record)) return [];
    if (record.ticket === undefined) return [record];
    this.#options.dataplane.retry(record);
    return [];
  }

  /** The reply of a corrected connection may be read when its client is gone, and can no longer be judged. */
  #afterCorrection(record: VerdictRecord): VerdictRecord | [] {
    if (this.#corrected.size === 0 || record.event === 'new' || record.event === 'active') return record;
    const { judged } = this.#corrected.get(keyOf(record)) ?? {};
    if (judged === undefined) return record;
    if (record.event === 'answered')
      return { ...record, verdict: 'allowed', cause: judged.cause, rule: judged.rule };
    // The core has made the same correction, which must not count twice.
    return record.verdict === 'allowed' ? [] : record;
  }

  /** The record with the verdict of the present rules. */
  #judged({ state, rows }: PolicedEndpoint, record: VerdictRecord): VerdictRecord {
    if (state !== 'active' || rows === undefined) return record;
    const rules = record.direction === 'in' ? rows.ingress : rows.egress;
    if (rules === 'open') return { ...record, verdict: 'allowed', cause: 'open' };
    const rule = rules.find(
      (each) =>
        coversPort(each, protocolName(record.protocol), record.destinationPort) &&
        hasPeer(each, (set) => this.#options.policy.members(set), otherEnd(record)),
    );
    return rule
      ? { ...record, verdict: 'allowed', cause: 'rule', rule: rule.id }
      : { ...record, cause: 'no-rule' };
  }

  /** Whether the container's rules, or the names of the other end, may still be on their way. */
  #isUnknown({ state, network }: PolicedEndpoint, record: VerdictRecord): boolean {
    if (state !== 'active') return state === 'pending';
    const other = this.#options.policy.identify(network.id, otherEnd(record));
    if (other.kind === 'subnet') return record.direction === 'in';
    return (
      other.kind === 'container' && (Object.keys(other.names).length === 0 || this.#now() < this.#regroupedMs)
    );
  }

  /**
   * The last packets of a connection may follow the end of the other container, whose names are gone with it.
   */
  #isAfterEnd({ network }: PolicedEndpoint, record: VerdictRecord): boolean {
    return isRunning(record) && this.#options.policy.identify(network.id, otherEnd(record)).kind === 'subnet';
  }
}

/** A pending port has dropped the packet silently. Its second denial tells the client, and is logged. */
function awaitsRejection({ rows }: PolicedEndpoint, { cause, direction, ticket }: VerdictRecord): boolean {
  return rows?.rejects === true && cause === 'pending' && direction === 'out' && ticket !== undefined;
}

function keyOf({ port, protocol, source, sourcePort, destination, destinationPort }: VerdictRecord): string {
  return [port, protocol, source, sourcePort, destination, destinationPort].join();
}
