/**
 * Sends the events of a view to the clients of `GET /events`, and keeps the latest changes for new clients.
 * An event contains all labels of its container, so its text is written only when the client can take it.
 */
import type { ServerResponse } from 'node:http';
import { monotonicMs, wallMs } from '../../platform/base/clock.ts';
import { eventOf } from './docker-json.ts';
import type { Change, Subscription } from './events.ts';

/** A client that has not read this many changes is disconnected. It then reconnects and lists again. */
const BACKLOG_MAX = 1_024;
/** Docker keeps as many events. */
const HISTORY_MAX = 256;
const REPLAY_MS = 60_000;
/** A timer cannot wait for every `until`, and the wall clock may jump. */
const TIMER_MAX_MS = 60_000;

class Stream {
  readonly #response: ServerResponse;
  readonly #subscription: Subscription;
  #backlog: Change[] = [];
  #timer: NodeJS.Timeout | undefined;
  #isOver = false;

  constructor(response: ServerResponse, subscription: Subscription, past: readonly Change[]) {
    this.#response = response;
    this.#subscription = subscription;
    response.on('drain', () => this.#write());
    response.once('close', () => clearTimeout(this.#timer));

    this.send(past);
    if (subscription.untilMs !== undefined) this.#endAt(subscription.untilMs);
  }

  send(changes: readonly Change[]): void {
    if (this.#isOver) return;
    if (this.#backlog.length > BACKLOG_MAX) return void this.#response.destroy();

    const wanted = changes.filter((change) => this.#subscription.actionsOf(change).length > 0);
    this.#backlog = this.#backlog.concat(wanted);
    this.#write();
  }

  #write(): void {
    const response = this.#response;
    while (this.#backlog.length > 0 && !response.writableNeedDrain && !response.destroyed) {
      const change = this.#backlog.shift()!;
      for (const action of this.#subscription.actionsOf(change))
        response.write(eventOf(action, change.container, change.atMs));
    }
    if (this.#isOver && this.#backlog.length === 0) response.end();
  }

  #endAt(untilMs: number): void {
    const leftMs = untilMs - wallMs();
    this.#isOver = leftMs <= 0;
    if (this.#isOver) this.#write();
    else this.#timer = setTimeout(() => this.#endAt(untilMs), Math.min(leftMs, TIMER_MAX_MS));
  }
}

export class EventStreams {
  readonly #streams = new Set<Stream>();
  /** The oldest change comes first. `seenMs` is monotonic. */
  #history: readonly { readonly change: Change; readonly seenMs: number }[] = [];

  get hasClients(): boolean {
    return this.#streams.size > 0;
  }

  publish(changes: readonly Change[]): void {
    const seenMs = monotonicMs();
    this.#history = [...this.#history, ...changes.map((change) => ({ change, seenMs }))].slice(-HISTORY_MAX);
    for (const stream of this.#streams) stream.send(changes);
  }

  add(response: ServerResponse, subscription: Subscription): void {
    if (response.destroyed) return;
    const stream = new Stream(response, subscription, this.#pastFor(subscription));
    this.#streams.add(stream);
    response.once('close', () => this.#streams.delete(stream));
  }

  /** Call when the view ends, because the next view does not know the changes in between. */
  forgetHistory(): void {
    this.#history = [];
  }

  /**
   * A client that names no time gets one recent change, because Traefik subscribes after it has listed and
   * would miss that change.
   */
  #pastFor(subscription: Subscription): Change[] {
    if ((subscription.sinceMs ?? subscription.untilMs) !== undefined)
      return this.#history.map(({ change }) => change);

    const last = this.#history.findLast(({ change }) => subscription.actionsOf(change).length > 0);
    return last !== undefined && monotonicMs() - last.seenMs < REPLAY_MS ? [last.change] : [];
  }
}
