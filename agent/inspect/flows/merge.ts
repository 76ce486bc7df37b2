/**
 * Merges the logs of all hosts into flows. The sender's host and the receiver's host both log a connection,
 * and it must count once.
 *
 * The receiver's lines give the counts, because only they show whether the connection was admitted. The
 * sender's lines add the egress verdict. They are flows of their own if the sender denied the connection, or
 * if the receiver has no log.
 */
import { setImmediate as turn } from 'node:timers/promises';
import { allowances, reasonsOf } from './advice.ts';
import { dnsNamesOf } from './dns-names.ts';
import { localEnd, pathKey, summed } from './flow-log.ts';
import type { Flow, FlowEnd, Line } from './schemas.ts';

/** The times of two hosts for one connection may differ by this much. */
const SLACK_MS = 7_000;
const ITEMS_PER_TURN = 1_024;

/**
 * Yields to the event loop now and then, because a query over many full logs takes seconds, and gossip must
 * go on.
 */
export async function* paced<T>(items: Iterable<T>): AsyncGenerator<T> {
  let count = 0;
  for (const item of items) {
    if (++count % ITEMS_PER_TURN === 0) await turn();
    yield item;
  }
}

/** `logging` has the names of the networks that have a mode. The most recent flow comes first. */
export async function mergeLines(lines: readonly Line[], logging: ReadonlySet<string>): Promise<Flow[]> {
  const paths = new Map<string, Map<string, Line>>();
  const named = await withNames(lines);
  for await (const line of paced(named.sort((a, b) => a.lastMs - b.lastMs))) {
    const path = paths.getOrInsertComputed(pathKey(line), () => new Map<string, Line>());
    const key = `${line.direction} ${line.decision.verdict}`;
    const earlier = path.get(key);
    path.set(key, earlier === undefined ? line : summed(earlier, line));
  }
  const flows: Flow[] = [];
  for await (const path of paced(paths.values())) flows.push(...flowsOf([...path.values()], logging));
  return flows.sort((a, b) => (a.last < b.last ? 1 : a.last > b.last ? -1 : 0));
}

/**
 * A container that has just started or ended is unknown to the other end's host. Its own host has logged its
 * name.
 */
async function withNames(lines: readonly Line[]): Promise<Line[]> {
  const key = (
    { protocol, port }: Line,
    side: 'from' | 'to',
    { network }: FlowEnd,
    address: string,
  ): string => `${side} ${protocol} ${port} ${network} ${address}`;
  const owners = new Map<string, Line[]>();
  for await (const line of paced(lines)) {
    const own = localEnd(line);
    for (const address of own.addresses)
      owners
        .getOrInsertComputed(key(line, line.direction === 'in' ? 'to' : 'from', own, address), () => [])
        .push(line);
  }
  return lines.map((line) => {
    const side = line.direction === 'in' ? 'from' : 'to';
    const other = line[side];
    if (other.kind !== 'unknown') return line;
    const owner = owners.get(key(line, side, other, other.name))?.find((each) => overlap(each, line));
    return owner === undefined ? line : { ...line, [side]: localEnd(owner) };
  });
}

function overlap(a: Line, b: Line): boolean {
  return a.firstMs <= b.lastMs + SLACK_MS && b.firstMs <= a.lastMs + SLACK_MS;
}

/** `lines` has at most one line for each direction and verdict. */
function flowsOf(lines: readonly Line[], logging: ReadonlySet<string>): Flow[] {
  const received = lines.filter(({ direction }) => direction === 'in');
  const sent = lines.filter(({ direction }) => direction === 'out');
  const passed = sent.filter(({ decision }) => decision.verdict !== 'denied');
  const hasLog = ({ to }: Line): boolean => to.kind === 'container' && logging.has(to.network ?? '');
  // The receiver may have denied such a connection without logging it, so it must not be shown as allowed.
  const isDoubtful = (line: Line): boolean =>
    line.decision.verdict === 'allowed' && line.answered === 0 && hasLog(line);
  const alone = sent.filter(
    (line) => !passed.includes(line) || (!received.some((each) => overlap(each, line)) && !isDoubtful(line)),
  );
  return [
    ...alone.map((line) => flowOf(line, line, undefined, hasLog(line))),
    ...received.flatMap((line) =>
      withEgress(
        line,
        passed.filter((each) => overlap(each, line)),
        received,
      ),
    ),
  ];
}

/** Splits an allowed line of the receiver if the sender has audited only some of its connections. */
function withEgress(line: Line, passed: readonly Line[], received: readonly Line[]): Flow[] {
  const [allowed, audited] = (['allowed', 'audited'] as const).map((verdict) =>
    passed.find(({ decision }) => decision.verdict === verdict),
  );
  if (allowed === undefined || audited === undefined) return [flowOf(line, allowed ?? audited, line)];
  if (line.decision.verdict !== 'allowed') {
    const distance = ({ lastMs }: Line): number => Math.abs(lastMs - line.lastMs);
    return [flowOf(line, distance(audited) < distance(allowed) ? audited : allowed, line)];
  }
  const others = received.filter((each) => each !== line && overlap(each, audited));
  const unmatched = others.reduce((rest, { count }) => rest - count, audited.count);
  const share = Math.min(line.count, Math.max(0, unmatched));
  const part = (egress: Line, count: number): Flow[] =>
    count === 0
      ? []
      : [flowOf({ ...egress, count, answered: Math.min(count, egress.answered) }, egress, line)];
  return [...part(audited, share), ...part(allowed, line.count - share)];
}

/** `sum` has the counts and times. Each end is described by its own host, if that host has a line. */
function flowOf(sum: Line, sent: Line | undefined, received: Line | undefined, expectsIngress = false): Flow {
  const { protocol, port, count, answered } = sum;
  const [from, to] = [(sent ?? sum).from, (received ?? sum).to];
  const [egress, ingress] = [sent?.decision, received?.decision];
  const verdict =
    (['denied', 'audited'] as const).find((each) => each === egress?.verdict || each === ingress?.verdict) ??
    'allowed';
  const flow = {
    network: to.network ?? from.network ?? '',
    from,
    to,
    protocol,
    ...(port !== undefined && { port }),
    verdict,
    count,
    answered,
    first: new Date(sum.firstMs).toISOString(),
    last: new Date(sum.lastMs).toISOString(),
    ...(egress !== undefined && { egress }),
    ...(ingress !== undefined && { ingress }),
  } as const;
  return { ...flow, why: reasonsOf(flow, expectsIngress, 'name').join('; '), allowWith: allowances(flow) };
}

/** Whether an end has the name, service, DNS name or address, in any case of letters. */
export function isCalled(end: FlowEnd, wanted: string): boolean {
  const { name, service, workload, addresses } = end;
  return [name, service, workload, ...addresses, ...dnsNamesOf(end)].some(
    (each) => each?.toLowerCase() === wanted.toLowerCase(),
  );
}
