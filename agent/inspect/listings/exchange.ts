/**
 * Sends listing requests to other hosts, and responds to their requests within a budget of bytes and CPU
 * time.
 */
import { LISTING } from '../../../proto/state/wire/rpc.ts';
import { TokenBucket } from '../../../proto/token-bucket.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { PeerRpc } from '../../cluster/gossip/peer-rpc.ts';
import type { RpcTransport } from '../../cluster/gossip/peer-rpc.ts';
import { checkRequestSchema, closedPortsSchema, requestSchema, responseSchema } from './schemas.ts';
import type { CheckRequest, ClosedPorts, ListingRequest, ListingResponse, Row } from './schemas.ts';

/**
 * The size limit for the rows of a response. The other half of the message is reserved for the fields around
 * them.
 */
const ROWS_MAX_BYTES = LISTING.response.maxBytes / 2;
/** Responding may take a fifth of the main thread's time, in bursts of up to two seconds. */
const WORK_MS_PER_SECOND = 200;
const WORK_BURST_MS = 2_000;
/** Each request is charged at least this much time, which limits the request rate. */
const REQUEST_COST_MS = 10;

/** Limits the time that the main thread spends on the requests of other hosts. */
export class WorkBudget {
  readonly #bucket = new TokenBucket(WORK_MS_PER_SECOND, WORK_BURST_MS);

  /** Returns undefined, and does not call `work`, if the budget is spent. */
  run<T>(work: () => T): T | undefined {
    const beganMs = monotonicMs();
    if (!this.#bucket.take(beganMs, REQUEST_COST_MS)) return undefined;
    const result = work();
    const now = monotonicMs();
    this.#bucket.spend(now, now - beganMs);
    return result;
  }
}

export interface ExchangeOptions extends RpcTransport {
  /** The networks that this host is attached to. */
  readonly attached: () => readonly { readonly name: string; readonly vni: number }[];
  /** The matching rows of all networks. */
  readonly rows: (request: ListingRequest) => readonly Row[];
  /** The mesh ports among these ranges that this host does not open. */
  readonly closedPorts: (request: CheckRequest) => ClosedPorts;
}

export class ListingExchange extends PeerRpc {
  constructor(options: ExchangeOptions) {
    const budget = new WorkBudget();
    // If this host is too busy, it responds with no networks, so that the requester tries another host at
    // once.
    super(LISTING, options, (json) => budget.run(() => respond(options, json)) ?? []);
  }

  /** Like `ask`, for the mesh ports that a host does not open. */
  async askClosedPorts(
    host: string,
    request: CheckRequest,
    timeoutMs: number,
  ): Promise<ClosedPorts | undefined> {
    return closedPortsSchema.safeParse(
      await this.call(host, { subject: 'mesh-ports', ...request }, timeoutMs),
    ).data;
  }

  /** Resolves to undefined if the host sends no valid response in time. */
  async ask(host: string, request: ListingRequest, timeoutMs: number): Promise<ListingResponse | undefined> {
    return responseSchema.safeParse(await this.call(host, request, timeoutMs)).data;
  }
}

function respond(
  { attached, rows, closedPorts }: ExchangeOptions,
  json: unknown,
): ListingResponse | ClosedPorts {
  const check = checkRequestSchema.safeParse(json).data;
  if (check !== undefined) return closedPorts(check);
  const request = requestSchema.parse(json);
  const byNetwork = new Map<string, Row[]>();
  for (const row of rows(request)) byNetwork.getOrInsertComputed(row.network, () => []).push(row);
  const asked = attached().filter(({ vni }) => request.vnis.includes(vni));
  return fitted(asked.map(({ name, vni }) => ({ vni, rows: byNetwork.get(name) ?? [] })));
}

/**
 * Adds whole networks to a response while they fit. A network is truncated only if it does not fit an empty
 * response.
 */
function fitted(
  networks: readonly { readonly vni: number; readonly rows: readonly Row[] }[],
): ListingResponse {
  const response: ListingResponse = [];
  let leftBytes = ROWS_MAX_BYTES;
  for (const { vni, rows } of networks) {
    const firstTooMany = rows.findIndex(
      (row) => (leftBytes -= Buffer.byteLength(JSON.stringify(row)) + 1) < 0,
    );
    const count = firstTooMany === -1 ? rows.length : firstTooMany;
    if (count === rows.length || response.length === 0)
      response.push({ vni, rows: rows.slice(0, count), omitted: rows.length - count });
    if (count < rows.length) break;
  }
  return response;
}
