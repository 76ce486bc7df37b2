/**
 * Collects the flow logs and container policies of other hosts page by page, and responds to their requests.
 * Pages, concurrent requests, rows and time are limited. Each host whose rows are missing is reported, with
 * the reason.
 */
import type { z } from 'zod';
import { FLOWS } from '../../../proto/state/wire/rpc.ts';
import { monotonicMs, wallMs } from '../../platform/base/clock.ts';
import { askHosts } from '../../cluster/gossip/ask-hosts.ts';
import { PeerRpc } from '../../cluster/gossip/peer-rpc.ts';
import type { RpcTransport } from '../../cluster/gossip/peer-rpc.ts';
import { ROWS_MAX } from '../listings/collect.ts';
import { WorkBudget } from '../listings/exchange.ts';
import { pageSchema, requestSchema } from './schemas.ts';
import type { FlowsRequest, Page } from './schemas.ts';

/** A page ends with the row that exceeds this size. The rest of the message is room for that row. */
const PAGE_BYTES = FLOWS.response.maxBytes / 2;
/** A smaller difference between two clocks cannot be told from the delay of a response. */
const CLOCK_ERROR_MS = 1_000;

export interface LocalRows {
  /** Each row has a number that stays the same between requests. The numbers ascend. */
  readonly rows: Iterable<readonly [cursor: number, row: unknown]>;
  readonly lost: number;
  readonly losses?: Page['losses'];
}

export interface HostRows<R> {
  readonly rows: readonly R[];
  readonly lost: number;
  readonly losses?: Page['losses'];
  /** Add this to a time of the host to get the time on this host. */
  readonly offsetMs: number;
}

export interface Collected<R> {
  readonly hosts: readonly HostRows<R>[];
  /** The hosts whose rows are missing, wholly or in part. */
  readonly failed: ReadonlyMap<string, 'no-answer' | 'too-many'>;
}

export class FlowsExchange extends PeerRpc {
  constructor(transport: RpcTransport, local: (request: FlowsRequest) => LocalRows) {
    const budget = new WorkBudget();
    super(FLOWS, transport, (json) => {
      const request = requestSchema.parse(json);
      // A busy host responds without a page, so that the requester does not wait.
      return budget.run(() => pageOf(local(request), request.cursor ?? 0)) ?? {};
    });
  }

  async collect<R>(
    hosts: readonly string[],
    request: FlowsRequest,
    schema: z.ZodType<R>,
    rowsMax = ROWS_MAX,
  ): Promise<Collected<R>> {
    const results: HostRows<R>[] = [];
    const rowsSchema = schema.array();
    let total = 0;

    const ask = async (host: string, timeoutMs: () => number): Promise<'all' | 'too-many' | undefined> => {
      for (let cursor: number | undefined = 0; cursor !== undefined;) {
        const beganMs = monotonicMs();
        if (total >= rowsMax) return 'too-many';
        if (timeoutMs() === 0) return undefined;
        const json = await this.call(host, { ...request, cursor }, timeoutMs());
        const page = pageSchema.safeParse(json).data;
        const [offsetMs, delayMs] = [wallMs() - (page?.nowMs ?? 0), monotonicMs() - beganMs];
        const rows = rowsSchema.safeParse(page?.rows).data;
        if (page === undefined || rows === undefined || (page.next ?? Infinity) <= cursor) return undefined;
        const isInStep = Math.abs(offsetMs) <= delayMs + CLOCK_ERROR_MS;
        const { lost = 0, losses }: Partial<Page> = cursor === 0 ? page : {};
        results.push({ rows, lost, losses, offsetMs: isInStep ? 0 : offsetMs });
        total += rows.length;
        cursor = page.next;
      }
      return 'all';
    };

    const { answers, unanswered } = await askHosts(hosts, { ask });
    const failed = new Map<string, 'no-answer' | 'too-many'>();
    for (const host of unanswered.keys()) failed.set(host, 'no-answer');
    for (const [host, result] of answers) if (result === 'too-many') failed.set(host, result);
    return { hosts: results, failed };
  }
}

/** Sums the lost verdicts of the hosts by network. */
export function lossesOf(hosts: readonly HostRows<unknown>[]): Page['losses'] {
  const sums = new Map<string, number>();
  for (const { network, count } of hosts.flatMap(({ losses = [] }) => losses))
    sums.set(network, (sums.get(network) ?? 0) + count);
  return Array.from(sums, ([network, count]) => ({ network, count }));
}

function pageOf({ rows, lost, losses }: LocalRows, first: number): Page {
  const page: Page = { rows: [], lost, losses, nowMs: wallMs() };
  let bytes = 0;
  for (const [cursor, row] of rows) {
    if (cursor < first) continue;
    if (bytes >= PAGE_BYTES) return { ...page, next: cursor };
    page.rows.push(row);
    bytes += Buffer.byteLength(JSON.stringify(row)) + 1;
  }
  return page;
}
