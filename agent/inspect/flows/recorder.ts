/**
 * Names the verdicts of the data path, adds them to the flow log, counts them, and keeps the log in the state
 * directory.
 */
import { everySeconds } from '../../platform/base/beat.ts';
import type { Log } from '../../platform/base/log.ts';
import { unwatchAll } from '../../platform/base/signal.ts';
import type { Unwatch, Watchable } from '../../platform/base/signal.ts';
import type { Sample } from '../../platform/metrics/metric.ts';
import { StateFile } from '../../platform/store/state-file.ts';
import { isRunning } from '../../datapath/dataplane/supervisor/policy-tables.ts';
import type { Policy, VerdictBatch, VerdictRecord } from '../../datapath/dataplane/policy.ts';
import type { DeniedQuery } from '../../overlay/names/feature.ts';
import type { PolicyEnforcer, PolicedEndpoint } from '../../overlay/policy/interface.ts';
import type { PodServices } from '../../runtimes/kubernetes/pod-services.ts';
import { ConnectionNames, DNS_NAMES_MAX } from './dns-names.ts';
import { FLOWS_FILE, FlowLog } from './flow-log.ts';
import type { Observation, StoredLog } from './flow-log.ts';
import { containerName, deniedQueryOf, isStray, observationOf } from './naming.ts';
import type { NamingOptions } from './naming.ts';

export interface RecorderOptions extends NamingOptions {
  readonly policy: NamingOptions['policy'] & Pick<PolicyEnforcer, 'onPort' | 'get'>;
  readonly dataplane: Pick<Policy, 'verdicts' | 'flushVerdicts'>;
  readonly deniedQueries: Watchable<DeniedQuery>;
  readonly hasNetwork: (name: string) => boolean;
  /** Only a Kubernetes Node has it. */
  readonly podServices?: Pick<PodServices, 'leadsToPods'> | undefined;
  readonly stateDir: string;
  readonly wallMs: () => number;
  readonly log: Pick<Log, 'warn' | 'error'>;
}

/**
 * Docker reports the name of a container after its first packets. Their verdicts wait for the name, within
 * these limits.
 */
const WAIT_SECONDS = 5;
const WAITING_MAX = 4_096;
/**
 * Each write replaces the whole file, which wears an SD card. So only a new line, from which `policy suggest`
 * may derive a rule, is written soon.
 */
const SAVE_LINES_SECONDS = 30;
const SAVE_COUNTS_SECONDS = 900;
/** A large log is written less often, which bounds the bytes a day. */
const SAVED_LINES_PER_SECOND = 2.5;
const FORGET_TOTALS_SECONDS = 30;

interface Waiting {
  readonly local: PolicedEndpoint;
  readonly record: VerdictRecord;
  readonly atMs: number;
  readonly untilSecond: number;
}

export class Recorder {
  readonly #options: RecorderOptions;
  readonly #file: StateFile<StoredLog>;
  readonly #log: FlowLog;
  /** The samples of the metric, by network. */
  readonly #totals = new Map<string, Map<string, [Sample[0], number]>>();
  readonly #connectionNames = new ConnectionNames();
  /** The denied queries of this second, by endpoint ID and name. A flood then costs only these counters. */
  readonly #queries = new Map<string, { local: PolicedEndpoint; counts: Map<string | undefined, number> }>();
  readonly #stop: Unwatch;
  #waiting: Waiting[] = [];
  #second = 0;
  #saved: { readonly changes: number; readonly lastId: number; readonly second: number };

  constructor(options: RecorderOptions) {
    this.#options = options;
    this.#file = new StateFile(options.stateDir, FLOWS_FILE, options.log);
    this.#log = new FlowLog(this.#file.read());
    this.#saved = { changes: 0, lastId: this.#log.lastId, second: 0 };
    this.#stop = unwatchAll(
      options.dataplane.verdicts.watch((batch) => this.#record(batch)),
      options.deniedQueries.watch((query) => this.#countQuery(query)),
      everySeconds(1, () => this.tick()),
    );
  }

  /** The log with all verdicts so far. */
  read(): FlowLog {
    this.#options.dataplane.flushVerdicts();
    this.#addWaiting();
    this.#log.expire(this.#options.wallMs());
    return this.#log;
  }

  totals(): Sample[] {
    this.#options.dataplane.flushVerdicts();
    return [...this.#totals.values()].flatMap((samples) => [...samples.values()]);
  }

  /** The work of one second. */
  tick(): void {
    this.#second++;
    this.#addWaiting();

    const leastSeconds = this.#log.lastId === this.#saved.lastId ? SAVE_COUNTS_SECONDS : SAVE_LINES_SECONDS;
    const interval = Math.max(leastSeconds, this.#log.size / SAVED_LINES_PER_SECOND);
    if (this.#second >= this.#saved.second + interval) this.#save();

    if (this.#second % FORGET_TOTALS_SECONDS !== 0) return;
    for (const network of this.#totals.keys())
      if (!this.#options.hasNetwork(network)) this.#totals.delete(network);
  }

  close(): void {
    this.#options.dataplane.flushVerdicts();
    this.#stop();
    this.#second += WAIT_SECONDS;
    this.#addWaiting();
    this.#save();
  }

  #record({ records, lost }: VerdictBatch): void {
    const { policy, wallMs } = this.#options;
    const atMs = wallMs();
    for (const record of records) {
      const local = policy.onPort(record.port);
      if (local === undefined || isStray(this.#options, local, record)) continue;
      if (!isRunning(record) && record.count > 0) this.#count(local, record, record.count);
      if (containerName(local) === undefined && this.#waiting.length < WAITING_MAX)
        this.#waiting.push({ local, record, atMs, untilSecond: this.#second + WAIT_SECONDS });
      else this.#add(local, record, atMs);
    }
    for (const loss of lost) {
      const local = policy.onPort(loss.port);
      if (local === undefined) continue;
      this.#count(local, loss, loss.count);
      this.#log.addLoss(local.network.name, loss.count + loss.answers, atMs);
    }
  }

  #countQuery({ endpoint: local, name }: DeniedQuery): void {
    const { counts } = this.#queries.getOrInsertComputed(local.endpoint.id, () => ({
      local,
      counts: new Map(),
    }));
    const key = counts.size < DNS_NAMES_MAX || counts.has(name) ? name : undefined;
    counts.set(key, (counts.get(key) ?? 0) + 1);
  }

  #addWaiting(): void {
    const nowMs = this.#options.wallMs();
    for (const { local, counts } of this.#queries.values())
      for (const [name, count] of counts)
        this.#log.add(deniedQueryOf(this.#options, local, name), { count, answers: 0 }, nowMs);
    this.#queries.clear();
    this.#waiting = this.#waiting.filter(({ local, record, atMs, untilSecond }) => {
      const now = this.#options.policy.get(local.endpoint.id);
      if (now !== undefined && containerName(now) === undefined && this.#second < untilSecond) return true;
      this.#add(now ?? local, record, atMs);
      return false;
    });
  }

  #add(local: PolicedEndpoint, record: VerdictRecord, atMs: number): void {
    const seen = observationOf(this.#options, local, record);
    const observation = { ...seen, to: this.#connectionNames.apply(record, seen.to) };
    if (this.#isReportedAgain(record, observation)) return;
    if (record.event === 'active') this.#log.addActivity(observation, record, atMs);
    else this.#log.add(observation, record, atMs);
  }

  /** True for a pod's connection to a Service, which its port reports again with the backend. */
  #isReportedAgain(record: VerdictRecord, { from, to, protocol }: Observation): boolean {
    const { direction, verdict, destination, destinationPort } = record;
    if (direction === 'in' || verdict !== 'allowed' || from.runtime !== 'kubernetes') return false;
    return (
      this.#options.podServices?.leadsToPods(destination, protocol, destinationPort, to.kind === 'host') ===
      true
    );
  }

  #count(
    local: PolicedEndpoint,
    { direction, verdict }: Pick<VerdictRecord, 'direction' | 'verdict'>,
    count: number,
  ): void {
    const network = local.network.name;
    const samples = this.#totals.getOrInsertComputed(network, () => new Map<string, [Sample[0], number]>());
    samples.getOrInsertComputed(`${direction} ${verdict}`, (): [Sample[0], number] => [
      { network, direction, verdict },
      0,
    ])[1] += count;
  }

  #save(): void {
    this.#log.expire(this.#options.wallMs());
    const { changes, lastId } = this.#log;
    if (changes !== this.#saved.changes) this.#file.write(this.#log.stored());
    this.#saved = { changes, lastId, second: this.#second };
  }
}
