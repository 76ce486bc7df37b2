/**
 * Finds the moment at which a server's TCP connection is between two requests, from repeated readings of its
 * counters. It sees no data, and assumes that the client sends a request and the server then a response.
 *
 * A reset fails a request if it cuts a response, or if it crosses the next request. So a busy connection is
 * reset only after it has shown how long its client pauses, and early in such a pause.
 */
import type { TcpActivity } from '../../platform/io/sockets/sock-diag.ts';

/** `idle`: the connection has long been silent after a response. `pause`: the next request is not due yet. */
export type Phase = 'busy' | 'pause' | 'idle';
type Speaker = 'client' | 'server' | 'unknown';
type Counters = Pick<TcpActivity, 'dataIn' | 'dataOut' | 'acksIn' | 'acksOut'>;

/** A request with its response. */
interface Exchange {
  /** The longest silence within the response. */
  readonly stallMs: number;
  /** The silence between the response and the next request. */
  readonly pauseMs: number;
}

/** The silence after which a connection is idle, by the side that has sent the last data. */
const IDLE_MS: Readonly<Record<Speaker, number>> = { server: 2_000, unknown: 10_000, client: Infinity };
/** This many of the latest exchanges predict the next one. */
const EXCHANGES = { min: 2, max: 4 };
/** A shorter pause is lost in the resolution of the times. */
const PAUSE_MIN_MS = 10;
const UNUSED: Counters = { dataIn: 0, dataOut: 0, acksIn: 0, acksOut: 0 };

export class Conversation {
  #last: TcpActivity | undefined;
  #lastSpeaker: Speaker = 'unknown';
  /** The last reading before the latest data. */
  #base = UNUSED;
  #exchanges: readonly Exchange[] = [];
  /** The longest silence within the current response. */
  #stallMs = 0;

  /** Takes the next reading. Readings must be a few milliseconds apart to find a `pause`. */
  read(now: TcpActivity): Phase {
    const last = this.#last;
    if (last !== undefined && (now.dataIn !== last.dataIn || now.dataOut !== last.dataOut)) {
      this.#noteData(last, now);
      this.#base = last;
    }
    this.#last = now;
    this.#lastSpeaker = lastSpeaker(now, this.#base);

    const silenceMs = silenceOf(now);
    if (now.hasUnsent) return 'busy';
    if (!now.hasUnacknowledged && silenceMs >= IDLE_MS[this.#lastSpeaker]) return 'idle';
    return this.#lastSpeaker === 'server' && this.#isEarlyInPause(silenceMs, now.minRttMs) ? 'pause' : 'busy';
  }

  #noteData(last: TcpActivity, now: TcpActivity): void {
    const hadResponded = this.#lastSpeaker === 'server';
    const hasReceived = now.dataIn !== last.dataIn;
    const hasSent = now.dataOut !== last.dataOut;

    if (hasReceived && (hadResponded || hasSent)) {
      const ended = { stallMs: this.#stallMs, pauseMs: hadResponded ? silenceOf(last) : 0 };
      this.#exchanges = [...this.#exchanges, ended].slice(-EXCHANGES.max);
      this.#stallMs = 0;
    } else if (hadResponded) this.#stallMs = Math.max(this.#stallMs, silenceOf(last));
  }

  #isEarlyInPause(silenceMs: number, rttMs: number): boolean {
    const exchanges = this.#exchanges;
    // The server sees the client's pause plus one round trip.
    const pauseMs = Math.min(...exchanges.map((each) => each.pauseMs)) - rttMs;
    if (exchanges.length < EXCHANGES.min || pauseMs < PAUSE_MIN_MS) return false;

    const stallMs = Math.max(this.#stallMs, ...exchanges.map((each) => each.stallMs));
    return silenceMs >= Math.max(pauseMs / 4, 2 * stallMs) && silenceMs <= pauseMs / 2;
  }
}

function silenceOf({ lastSentMs, lastReceivedMs }: TcpActivity): number {
  return Math.min(lastSentMs, lastReceivedMs);
}

/**
 * The side that has sent the last data. Equal times mean either a quick response, or a request right after a
 * response. The acknowledgements then decide, because only the last data needs one without data.
 */
function lastSpeaker(now: TcpActivity, base: Counters): Speaker {
  const added = (counter: keyof Counters): number => now[counter] - base[counter];
  if (added('dataIn') === 0) return 'server';
  if (added('dataOut') === 0) return 'client';
  if (now.lastSentMs !== now.lastReceivedMs) return now.lastSentMs < now.lastReceivedMs ? 'server' : 'client';

  if (now.hasUnacknowledged || now.lastAckMs < now.lastReceivedMs) return 'server';
  if (added('acksIn') === 0) return 'client';
  if (base === UNUSED) return now.dataIn === 1 || now.dataIn === now.dataOut ? 'server' : 'unknown';
  return added('dataIn') === 1 && added('acksOut') === 0 ? 'server' : 'unknown';
}
