/**
 * Carries the byte streams of proto/enrolment over the gossip port, outside memberlist's framing and
 * encryption.
 *
 * Each stream has a deadline and a size limit, until its reader keeps it open. Failed streams count against
 * their source in a FloodGuard of their own, not in the StreamGate, so that a wrong token does not mute the
 * gossip of an address.
 */
import type { Address } from '../env.ts';
import type { SwimContext } from './context.ts';
import { FloodGuard } from './flood-guard.ts';
import type { StreamGate, StreamTicket } from './stream-gate.ts';
import type { Timer } from './timer-heap.ts';

/** The first byte from the dialler. No memberlist stream starts with it. */
export const ENROLMENT_MAGIC = 0xd8;

export interface ByteStream {
  write(bytes: Uint8Array): void;
  /** Ends the stream after all writes. The reader is not called again. */
  end(): void;
  /**
   * Closes the stream at once. An accepted stream counts as a failure of its source. The reader is not called
   * again.
   */
  abort(now: number): void;
  /**
   * Lifts the deadline and the size limit, and frees the slot in the gate. The reader must limit such streams
   * itself.
   */
  keepOpen(): void;
}

export interface StreamReader {
  handleData(now: number, bytes: Uint8Array): void;
  /** The stream has ended before `end` or `abort` was called. */
  handleFailure(now: number, error: string): void;
}

interface Stream {
  readonly id: number;
  /** Accepted streams only, until they are kept open. */
  ticket: StreamTicket | undefined;
  timer: Timer;
  reader: StreamReader | undefined;
  /** Dialled streams only: the bytes that wait for the connection. */
  unsent: Uint8Array[] | undefined;
  receivedBytes: number;
  isKeptOpen: boolean;
}

/** Dials, and returns the id of the stream. */
type Connect = (to: Address, timeoutMs: number, isFromNewcomer: boolean) => number;

const TIMEOUT_MS = 10_000;
const RECEIVED_MAX_BYTES = 16 << 20;
const BUFFER_MAX_BYTES = 512 << 10;
/** A stream that times out held its slot much longer than one that fails. */
const SILENCE_COST = 5;

export class EnrolmentStreams {
  /** Set while this host is in a closed cluster. */
  serve: ((from: Address, stream: ByteStream) => StreamReader) | undefined;
  readonly #context: SwimContext;
  readonly #gate: StreamGate;
  readonly #connect: Connect;
  readonly #streams = new Map<number, Stream>();
  readonly #guard = new FloodGuard();

  constructor(context: SwimContext, gate: StreamGate, connect: Connect) {
    this.#context = context;
    this.#gate = gate;
    this.#connect = connect;
  }

  get isServing(): boolean {
    return this.serve !== undefined;
  }

  dial(now: number, to: Address, makeReader: (stream: ByteStream) => StreamReader): void {
    const stream = this.#open(now, this.#connect(to, TIMEOUT_MS, !this.isServing), undefined);
    stream.unsent = [Uint8Array.of(ENROLMENT_MAGIC)];
    stream.reader = makeReader(this.#handleOf(stream));
  }

  /** Takes over an accepted stream and its slot in the gate. */
  accept(now: number, id: number, from: Address, ticket: StreamTicket): void {
    const stream = this.#open(now, id, ticket);
    if (!this.#guard.isMuted(now, from.ip)) stream.reader = this.serve?.(from, this.#handleOf(stream));
    else {
      this.#context.counts.drop('enrolment-muted');
      this.#close(stream);
    }
  }

  handleConnect(id: number): void {
    const stream = this.#streams.get(id);
    if (stream?.unsent === undefined) return;
    for (const bytes of stream.unsent) this.#context.streamActions.push({ type: 'write', id, bytes });
    stream.unsent = undefined;
  }

  handleData(now: number, id: number, bytes: Uint8Array): void {
    const stream = this.#streams.get(id);
    if (stream === undefined) return;
    stream.receivedBytes += bytes.length;
    if (stream.receivedBytes > RECEIVED_MAX_BYTES && !stream.isKeptOpen)
      this.#fail(now, stream, 'the stream is too long');
    else stream.reader?.handleData(now, bytes);
  }

  handleEnd(now: number, id: number, error: string | undefined): void {
    const stream = this.#streams.get(id);
    if (stream !== undefined) this.#fail(now, stream, error ?? 'the peer closed the stream early');
  }

  #open(now: number, id: number, ticket: StreamTicket | undefined): Stream {
    const { timers, lag } = this.#context;
    const giveUp = (later: number): void => this.#fail(later, stream, 'no answer in time', SILENCE_COST);
    const timer = timers.at(now + TIMEOUT_MS, (later) => {
      const moreMs = lag.waitMs(later, 'enrolmentStream');
      if (moreMs > 0 && ticket?.isNonMember !== true) stream.timer = timers.at(later + moreMs, giveUp);
      else giveUp(later);
    });
    const stream: Stream = {
      id,
      ticket,
      timer,
      reader: undefined,
      unsent: undefined,
      receivedBytes: 0,
      isKeptOpen: false,
    };
    this.#streams.set(id, stream);
    return stream;
  }

  #handleOf(stream: Stream): ByteStream {
    const { id } = stream;
    const { streamActions } = this.#context;
    return {
      write: (bytes) => {
        const limit = stream.isKeptOpen && { bufferMaxBytes: BUFFER_MAX_BYTES };
        if (stream.unsent === undefined) streamActions.push({ type: 'write', id, bytes, ...limit });
        else stream.unsent.push(bytes);
      },
      end: () => {
        stream.reader = undefined;
        streamActions.push({ type: 'end', id });
        // Without a deadline or a connection, the peer's end may never come.
        if (stream.isKeptOpen || stream.unsent !== undefined) this.#close(stream);
      },
      keepOpen: () => {
        stream.timer.cancel();
        if (stream.ticket !== undefined) this.#gate.leave(stream.ticket);
        stream.ticket = undefined;
        stream.isKeptOpen = true;
      },
      abort: (now) => {
        stream.reader = undefined;
        this.#fail(now, stream, 'aborted');
        if (stream.ticket !== undefined) this.#guard.failed(now, stream.ticket.ip);
      },
    };
  }

  /**
   * A stream that was ended regularly also finishes here. It has no reader any more, so it is only closed.
   */
  #fail(now: number, stream: Stream, error: string, cost = 1): void {
    const { reader, ticket } = stream;
    this.#close(stream);
    if (reader === undefined) return;
    // Broken streams don't count against members, because a bad network causes those too.
    if (ticket?.isNonMember === true) this.#guard.failed(now, ticket.ip, cost);
    reader.handleFailure(now, error);
  }

  #close(stream: Stream): void {
    if (!this.#streams.delete(stream.id)) return;
    stream.reader = undefined;
    stream.timer.cancel();
    if (stream.ticket !== undefined) this.#gate.leave(stream.ticket);
    this.#context.streamActions.push({ type: 'close', id: stream.id });
  }
}
