/** Sends listing requests to other hosts, and responds to their requests within a budget of bytes and CPU time. */
import { getOrInsert } from '../../../proto/maps.ts';
import {
  LISTING_MAX_BYTES,
  decodeListing,
  encodeListing,
  isListingMessage,
} from '../../../proto/state/wire/listing.ts';
import { TokenBucket } from '../../../proto/token-bucket.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import type { Log } from '../../platform/base/log.ts';
import type { MessageListener } from '../../cluster/gossip/gossip-node.ts';
import { requestSchema, responseSchema } from './schemas.ts';
import type { ListingRequest, ListingResponse, Row } from './schemas.ts';

/** The size limit for the rows of a response. The other half of the message is reserved for the fields around them. */
const ROWS_MAX_BYTES = LISTING_MAX_BYTES.response / 2;
/** Responding may take a fifth of the main thread's time, in bursts of up to two seconds. */
const WORK_MS_PER_SECOND = 200;
const WORK_BURST_MS = 2_000;
/** Each request is charged at least this much time, which limits the request rate. */
const REQUEST_COST_MS = 10;

export interface ExchangeOptions {
  readonly send: (to: string, bytes: Uint8Array) => void;
  /** Whether this host accepts records from that cluster member. */
  readonly isTrusted: (host: string) => boolean;
  /** The networks that this host is attached to. */
  readonly attached: () => readonly { readonly name: string; readonly vni: number }[];
  /** The matching rows of all networks. */
  readonly rows: (request: ListingRequest) => readonly Row[];
  readonly log: Log;
}

export class ListingExchange implements MessageListener {
  readonly isTheirs = isListingMessage;
  readonly #options: ExchangeOptions;
  readonly #waiting = new Map<
    number,
    { readonly host: string; readonly end: (response?: ListingResponse) => void }
  >();
  readonly #work = new TokenBucket(WORK_MS_PER_SECOND, WORK_BURST_MS);
  #id = 0;

  constructor(options: ExchangeOptions) {
    this.#options = options;
  }

  /** Resolves to undefined if the host does not respond in time. */
  ask(host: string, request: ListingRequest, timeoutMs: number): Promise<ListingResponse | undefined> {
    const id = (this.#id = (this.#id + 1) >>> 0);
    return new Promise((resolve) => {
      const end = (response?: ListingResponse): void => {
        clearTimeout(timer);
        this.#waiting.delete(id);
        resolve(response);
      };
      const timer = setTimeout(end, timeoutMs);
      this.#waiting.set(id, { host, end });
      this.#options.send(host, encodeListing({ kind: 'request', id, text: JSON.stringify(request) }));
    });
  }

  handle(from: string, bytes: Uint8Array): void {
    const { isTrusted, send, log } = this.#options;
    if (!isTrusted(from)) return;
    try {
      const { kind, id, text } = decodeListing(bytes);
      const waiting = this.#waiting.get(id);
      if (kind === 'request')
        send(from, encodeListing({ kind: 'response', id, text: JSON.stringify(this.#respond(text)) }));
      else if (waiting?.host === from) waiting.end(responseSchema.parse(JSON.parse(text)));
    } catch (err) {
      log.debug({ err, peer: from }, 'dropped a malformed listing message');
    }
  }

  close(): void {
    for (const { end } of this.#waiting.values()) end();
  }

  /** If this host is too busy, it responds with no networks, so that the requester tries another host at once. */
  #respond(text: string): ListingResponse {
    const beganMs = monotonicMs();
    if (!this.#work.take(beganMs, REQUEST_COST_MS)) return [];
    const request = requestSchema.parse(JSON.parse(text));
    const byNetwork = new Map<string, Row[]>();
    for (const row of this.#options.rows(request)) getOrInsert(byNetwork, row.network, () => []).push(row);
    const asked = this.#options.attached().filter(({ vni }) => request.vnis.includes(vni));
    const response = fitted(asked.map(({ name, vni }) => ({ vni, rows: byNetwork.get(name) ?? [] })));
    const now = monotonicMs();
    this.#work.spend(now, now - beganMs);
    return response;
  }
}

/** Adds whole networks to a response while they fit. A network is truncated only if it does not fit an empty response. */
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
