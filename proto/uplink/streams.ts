/**
 * Carries the TCP streams of membership inside uplinks, and presents them to membership like real ones.
 *
 * Membership gives each stream a deadline and closes it, so there are no timers here. A stream stays on the
 * link on which it began, and fails with that link.
 */
import type { Counters } from '../counters.ts';
import type { Address } from '../env.ts';
import type { StreamAction, SwimNode } from '../swim/interface.ts';
import { addressKey, isSameAddress } from '../swim/peer.ts';
import { NO_BYTES } from '../tunnel/crypto.ts';
import type { Link } from './link.ts';
import { BODY_MAX_BYTES } from './messages.ts';
import type { StreamMessage } from './messages.ts';

export type StreamReceiver = Pick<
  SwimNode,
  'handleStreamOpen' | 'handleStreamConnect' | 'handleStreamData' | 'handleStreamEnd'
>;

interface Stream {
  readonly link: Link;
  /** Set if the stream is forwarded. */
  readonly peer: Address | undefined;
  readonly isDialler: boolean;
  /** The id that membership uses, and the one in messages. The dialler uses the same for both. */
  readonly id: number;
  readonly wireId: number;
  isConnected: boolean;
  hasEnded: boolean;
  hasPeerEnded: boolean;
}

export const STREAMS_PER_LINK_MAX = 256;

export class CarriedStreams {
  readonly #swim: StreamReceiver;
  readonly #counters: Counters;
  readonly #byId = new Map<number, Stream>();
  readonly #byLink = new Map<Link, Map<string, Stream>>();
  /** Ids of accepted streams are even. Those of real sockets are positive. */
  #lastAcceptId = 0;

  constructor(swim: StreamReceiver, counters: Counters) {
    this.#swim = swim;
    this.#counters = counters;
  }

  get size(): number {
    return this.#byId.size;
  }

  dial(now: number, id: number, link: Link, peer: Address | undefined): void {
    const stream = { link, peer, isDialler: true, id, wireId: id, isConnected: false };
    const added = this.#add(stream);
    if (added === undefined) this.#swim.handleStreamEnd(now, id, 'too many streams');
    else this.#send(now, added, 'open');
  }

  /** Returns false if the stream is not carried here. */
  perform(now: number, action: Exclude<StreamAction, { type: 'dial' }>): boolean {
    const stream = this.#byId.get(action.id);
    if (stream === undefined) return false;
    if (action.type === 'write') {
      for (let at = 0; at < action.bytes.length && this.#byId.has(stream.id); at += BODY_MAX_BYTES)
        this.#send(now, stream, 'data', action.bytes.subarray(at, at + BODY_MAX_BYTES));
      return true;
    }
    if (action.type === 'close' || stream.hasPeerEnded) this.#forget(stream);
    if (!stream.hasEnded) this.#send(now, stream, 'end');
    stream.hasEnded = true;
    return true;
  }

  handleMessage(now: number, link: Link, message: StreamMessage): void {
    const { type, peer, id: wireId, isFromDialler, body } = message;
    const stream = this.#byLink.get(link)?.get(keyOf({ peer, wireId, isDialler: !isFromDialler }));
    if (type === 'open' && isFromDialler) {
      // The dialler has restarted, and uses its ids again.
      if (stream !== undefined) this.#fail(now, stream, 'connection reset');
      return this.#accept(now, link, message);
    }
    // Messages that were under way when this end closed the stream are normal.
    if (stream === undefined || stream.hasPeerEnded) return;
    if (type === 'accept' && !stream.isConnected) {
      stream.isConnected = true;
      this.#swim.handleStreamConnect(now, stream.id);
    } else if (type === 'data' && stream.isConnected) this.#swim.handleStreamData(now, stream.id, body);
    else if (type === 'end') {
      stream.hasPeerEnded = true;
      if (stream.hasEnded) this.#forget(stream);
      this.#swim.handleStreamEnd(now, stream.id, undefined);
    } else this.#counters.drop('uplink-out-of-turn');
  }

  /** Fails the streams of a link, or only those that it forwards to `peer`. */
  failAll(now: number, link: Link, error: string, peer?: Address): void {
    for (const stream of this.#byLink.get(link)?.values() ?? [])
      if (peer === undefined || (stream.peer !== undefined && isSameAddress(stream.peer, peer)))
        this.#fail(now, stream, error);
  }

  #accept(now: number, link: Link, message: StreamMessage): void {
    const { peer, id: wireId } = message;
    this.#lastAcceptId -= 2;
    const stream = this.#add({
      link,
      peer,
      isDialler: false,
      id: this.#lastAcceptId,
      wireId,
      isConnected: true,
    });
    if (stream === undefined)
      return link.send(now, { ...message, type: 'end', isFromDialler: false, body: NO_BYTES });
    this.#swim.handleStreamOpen(now, stream.id, peer ?? link.wire.addr);
    this.#send(now, stream, 'accept');
  }

  #add(opened: Omit<Stream, 'hasEnded' | 'hasPeerEnded'>): Stream | undefined {
    const streams = this.#byLink.getOrInsertComputed(opened.link, () => new Map<string, Stream>());
    if (streams.size >= STREAMS_PER_LINK_MAX) {
      this.#counters.drop('uplink-streams');
      return undefined;
    }
    const stream = { ...opened, hasEnded: false, hasPeerEnded: false };
    streams.set(keyOf(stream), stream);
    this.#byId.set(stream.id, stream);
    return stream;
  }

  #send(now: number, stream: Stream, type: StreamMessage['type'], body = NO_BYTES): void {
    const { link, peer, wireId, isDialler } = stream;
    link.send(now, { type, peer, id: wireId, isFromDialler: isDialler, body });
  }

  #fail(now: number, stream: Stream, error: string): void {
    this.#forget(stream);
    this.#swim.handleStreamEnd(now, stream.id, error);
  }

  #forget(stream: Stream): void {
    const streams = this.#byLink.get(stream.link);
    streams?.delete(keyOf(stream));
    if (streams?.size === 0) this.#byLink.delete(stream.link);
    this.#byId.delete(stream.id);
  }
}

const keyOf = ({ peer, wireId, isDialler }: Pick<Stream, 'peer' | 'wireId' | 'isDialler'>): string =>
  `${peer && addressKey(peer)} ${wireId} ${isDialler}`;
