/**
 * This host's flow log: sums verdicts by direction, both ends, protocol, port and verdict. It keeps no
 * payload and no client port. A running connection keeps its line alive, and adds one if the log lacks it.
 *
 * A port scan adds a line for each port. Lines that were never answered are therefore evicted first, as long
 * as they take more than a quarter of the room, so that a scan does not displace the flows from which
 * `policy suggest` derives its rules.
 *
 * Each DNS name has its own lines. A flow for whose name there is no room is summed in a line without one.
 */
import { z } from 'zod';
import type { StateFormat } from '../../platform/store/state-file.ts';
import type { VerdictRecord } from '../../datapath/dataplane/policy.ts';
import { DNS_NAMES_MAX, deniedQueryEnd, dnsNamesOf, isDeniedQuery, withDnsNames } from './dns-names.ts';
import { ADDRESSES_MAX, lineSchema } from './schemas.ts';
import type { FlowEnd, Line } from './schemas.ts';

export const LINES_MAX = 16_384;
export const CONTAINER_LINES_MAX = 1_024;
export const RETENTION_MS = 7 * 86_400_000;
/** A host whose log is always full would get no names unless they could displace old lines. */
const IDLE_MS = 86_400_000;

const lossSchema = z.object({ network: z.string(), count: z.int().nonnegative(), lastMs: z.number() });
const storedSchema = z.object({ lines: z.array(lineSchema), losses: z.array(lossSchema) });

type Loss = z.infer<typeof lossSchema>;
export type StoredLog = z.infer<typeof storedSchema>;

export const FLOWS_FILE: StateFormat<StoredLog> = {
  name: 'flows.json',
  subject: 'the flow log',
  schema: storedSchema,
  empty: { lines: [], losses: [] },
  writing: 'best-effort',
  ifDamaged: 'ignore',
  consequence: 'it starts empty',
};

/** A verdict with the names of both ends. */
export type Observation = Pick<Line, 'direction' | 'from' | 'to' | 'protocol' | 'port' | 'decision'>;

type Counts = Pick<VerdictRecord, 'count' | 'answers'>;

interface Entry {
  /** Grows with each new line, so that a reader can page through a log that changes. */
  readonly id: number;
  readonly key: string;
  /** Its counts have only the connections that were seen to open. */
  line: Line;
  /** Which ends have sent in connections that were running. */
  hasClientSent?: boolean;
  hasServerSent?: boolean;
}

/**
 * The running connections of a line count as one, because the core cannot tell which of them the log has. A
 * reply is counted even if the line of its connection was evicted.
 */
function lineOf({ line, hasClientSent, hasServerSent }: Entry): Line {
  const isEstablished =
    hasClientSent === true && hasServerSent === true && line.decision.verdict !== 'denied';
  const answered = Math.max(line.answered, Number(isEstablished));
  const count = Math.max(line.count, answered, 1);
  return answered === line.answered && count === line.count ? line : { ...line, count, answered };
}

/** The entries of the host or of one container, least recently used first. */
class Room {
  readonly #answered = new Set<Entry>();
  readonly #unanswered = new Set<Entry>();
  /**
   * The number of a container's lines with each name: of those that it has reached, and of denied queries.
   */
  readonly #names = [new Map<string, number>(), new Map<string, number>()] as const;

  get size(): number {
    return this.#answered.size + this.#unanswered.size;
  }

  touch(entry: Entry): void {
    this.delete(entry);
    (lineOf(entry).answered > 0 ? this.#answered : this.#unanswered).add(entry);
  }

  delete(entry: Entry): void {
    this.#answered.delete(entry);
    this.#unanswered.delete(entry);
  }

  hasRoomFor(end: FlowEnd): boolean {
    const names = this.#namesLike(end);
    return names.size < DNS_NAMES_MAX || names.has(end.dnsName ?? '');
  }

  countName(end: FlowEnd, change: 1 | -1): void {
    if (end.dnsName === undefined) return;
    const names = this.#namesLike(end);
    const count = (names.get(end.dnsName) ?? 0) + change;
    if (count === 0) names.delete(end.dnsName);
    else names.set(end.dnsName, count);
  }

  #namesLike(end: FlowEnd): Map<string, number> {
    return this.#names[isDeniedQuery(end) ? 1 : 0];
  }

  /** The entry that must go before another is added, if any. */
  victim(max: number): Entry | undefined {
    if (this.size < max) return undefined;
    const [oldest] = this.#unanswered.size >= max / 4 ? this.#unanswered : this.#answered;
    return oldest;
  }
}

export class FlowLog {
  /** Counts the changes, so that an unchanged log is not written again. */
  changes = 0;
  /** In the order of their IDs. */
  readonly #entries = new Map<string, Entry>();
  readonly #host = new Room();
  readonly #containers = new Map<string, Room>();
  readonly #losses = new Map<string, Loss>();
  #id = 0;

  constructor({ lines, losses }: StoredLog = FLOWS_FILE.empty) {
    for (const loss of losses) this.#losses.set(loss.network, { ...loss });
    for (const line of lines.toSorted((a, b) => a.lastMs - b.lastMs)) this.#put(line);
    this.changes = 0;
  }

  get size(): number {
    return this.#entries.size;
  }

  /** The ID of the newest line. */
  get lastId(): number {
    return this.#id;
  }

  add(observation: Observation, { count, answers }: Counts, nowMs: number): void {
    this.#put({ ...observation, count, answered: answers, firstMs: nowMs, lastMs: nowMs });
  }

  /** Notes that a running connection has sent. The counts say which of its ends have. */
  addActivity(observation: Observation, { count, answers }: Counts, nowMs: number): void {
    const line = { ...observation, count: 0, answered: 0, firstMs: nowMs, lastMs: nowMs };
    this.#put(line, count > 0, answers > 0);
  }

  addLoss(network: string, count: number, nowMs: number): void {
    const before = this.#losses.get(network)?.count ?? 0;
    this.#losses.set(network, { network, count: before + count, lastMs: nowMs });
    this.changes++;
  }

  /** The lines with their IDs, in ascending order. */
  *lines(): Generator<readonly [id: number, line: Line]> {
    for (const entry of this.#entries.values()) yield [entry.id, lineOf(entry)];
  }

  /** The lost verdicts of the networks that have lost some since `sinceMs`. */
  losses(only: string | undefined, sinceMs: number): Pick<Loss, 'network' | 'count'>[] {
    return [...this.#losses.values()]
      .filter(({ network, lastMs }) => lastMs >= sinceMs && (only === undefined || network === only))
      .map(({ network, count }) => ({ network, count }));
  }

  lost(only: string | undefined, sinceMs: number): number {
    return this.losses(only, sinceMs).reduce((sum, { count }) => sum + count, 0);
  }

  expire(nowMs: number): void {
    const isOld = ({ lastMs }: Pick<Line, 'lastMs'>): boolean => lastMs < nowMs - RETENTION_MS;
    for (const entry of this.#entries.values()) if (isOld(entry.line)) this.#delete(entry);
    for (const loss of this.#losses.values()) if (isOld(loss)) this.#losses.delete(loss.network);
  }

  stored(): StoredLog {
    return {
      lines: Array.from(this.#entries.values(), lineOf),
      losses: [...this.#losses.values()],
    };
  }

  #put(line: Line, hasClientSent = false, hasServerSent = false): void {
    const key = `${line.direction} ${line.decision.verdict} ${pathKey(line)}`;
    const container = endKey(localEnd(line));
    let entry = this.#entries.get(key);
    if (entry === undefined && !this.#admitsName(line, container)) {
      const to = isDeniedQuery(line.to) ? deniedQueryEnd(undefined) : withDnsNames(line.to, [], true);
      return this.#put({ ...line, to }, hasClientSent, hasServerSent);
    }
    if (entry === undefined) {
      this.#evict(this.#containers.get(container)?.victim(CONTAINER_LINES_MAX), line.lastMs);
      this.#evict(this.#host.victim(LINES_MAX), line.lastMs);
      entry = { id: ++this.#id, key, line };
      this.#entries.set(key, entry);
      this.#containers.getOrInsertComputed(container, () => new Room()).countName(line.to, 1);
    } else entry.line = summed(entry.line, line);
    entry.hasClientSent ||= hasClientSent;
    entry.hasServerSent ||= hasServerSent;
    this.#host.touch(entry);
    this.#containers.get(container)!.touch(entry);
    this.changes++;
  }

  /** The names of one container must not displace the lines of another that is still active. */
  #admitsName({ to, lastMs }: Line, container: string): boolean {
    if (to.dnsName === undefined) return true;
    const room = this.#containers.get(container);
    if (room?.hasRoomFor(to) === false) return false;
    const { line } = room?.victim(CONTAINER_LINES_MAX) ?? this.#host.victim(LINES_MAX) ?? {};
    return line === undefined || endKey(localEnd(line)) === container || line.lastMs < lastMs - IDLE_MS;
  }

  #evict(entry: Entry | undefined, nowMs: number): void {
    if (entry === undefined) return;
    this.addLoss(localEnd(entry.line).network ?? '', lineOf(entry).count, nowMs);
    this.#delete(entry);
  }

  #delete(entry: Entry): void {
    const container = endKey(localEnd(entry.line));
    const room = this.#containers.get(container);
    room?.delete(entry);
    room?.countName(entry.line.to, -1);
    if (room?.size === 0) this.#containers.delete(container);
    this.#host.delete(entry);
    this.#entries.delete(entry.key);
    this.changes++;
  }
}

/** The container whose port gave the verdict. */
export function localEnd({ direction, from, to }: Observation): FlowEnd {
  return direction === 'in' ? to : from;
}

/** All addresses of a class or of a DNS name are one end, so that many outside clients take one line. */
export function endKey({ kind, network, host, name, dnsName, hasMoreDnsNames }: FlowEnd): string {
  return JSON.stringify([kind, network, host, name, dnsName ?? hasMoreDnsNames]);
}

/** Equal for the lines that the sender's and the receiver's host log about the same connections. */
export function pathKey({
  from,
  to,
  protocol,
  port,
}: Pick<Line, 'from' | 'to' | 'protocol' | 'port'>): string {
  return `${endKey(from)} ${endKey(to)} ${protocol} ${port}`;
}

/** Adds two lines. The names and the rule are those of `later`. */
export function summed(earlier: Line, later: Line): Line {
  return {
    ...later,
    from: withAddresses(later.from, earlier.from),
    to: withAddresses(later.to, earlier.to),
    count: earlier.count + later.count,
    answered: earlier.answered + later.answered,
    firstMs: Math.min(earlier.firstMs, later.firstMs),
    lastMs: Math.max(earlier.lastMs, later.lastMs),
  };
}

function withAddresses(end: FlowEnd, earlier: FlowEnd): FlowEnd {
  const addresses = [...new Set([...end.addresses, ...earlier.addresses])].slice(0, ADDRESSES_MAX);
  if (end.dnsName === undefined) return { ...end, addresses };
  const names = [...dnsNamesOf(end), ...dnsNamesOf(earlier)];
  return withDnsNames({ ...end, addresses }, names, end.hasMoreDnsNames ?? earlier.hasMoreDnsNames);
}
