/** The phases of a TCP connection, from counters as the kernel reports them with a tick of 4 ms. */
import t from 'tap';
import { Conversation } from '../../../agent/commands/draining/conversation.ts';
import type { Phase } from '../../../agent/commands/draining/conversation.ts';

const TICK_MS = 4;

/** The server's socket. Each segment of the client acknowledges all data. */
class Connection {
  readonly #conversation = new Conversation();
  readonly #counters = { dataIn: 0, dataOut: 0, acksIn: 2, acksOut: 0 };
  readonly #at = { sent: 0, received: 0, ack: 0 };
  #nowMs = 0;
  #hasUnacknowledged = false;
  hasUnsent = false;
  minRttMs = 0;

  request(): this {
    this.#counters.dataIn++;
    this.#at.received = this.#nowMs;
    return this.#acknowledged();
  }

  response(segments = 1): this {
    this.#counters.dataOut += segments;
    this.#at.sent = this.#nowMs;
    this.#hasUnacknowledged = true;
    return this;
  }

  clientAck(): this {
    this.#counters.acksIn++;
    return this.#acknowledged();
  }

  serverAck(): this {
    this.#counters.acksOut++;
    return this;
  }

  /** Lets time pass without a reading. */
  skip(ms: number): this {
    this.#nowMs += ms;
    return this;
  }

  /** Reads at every tick, and returns the time at which each phase but `busy` first occurs. */
  watch(ms: number): Partial<Record<Phase, number>> {
    const first: Partial<Record<Phase, number>> = {};
    for (let passedMs = 0; passedMs < ms; passedMs += TICK_MS) {
      const phase = this.#conversation.read({
        ...this.#counters,
        lastSentMs: this.#nowMs - this.#at.sent,
        lastReceivedMs: this.#nowMs - this.#at.received,
        lastAckMs: this.#nowMs - this.#at.ack,
        hasUnacknowledged: this.#hasUnacknowledged,
        hasUnsent: this.hasUnsent,
        minRttMs: this.minRttMs,
      });
      if (phase !== 'busy') first[phase] ??= passedMs;
      this.skip(TICK_MS);
    }
    return first;
  }

  /** A request with a response in the same tick. */
  quick(segments = 1): this {
    return this.request().response(segments).clientAck();
  }

  #acknowledged(): this {
    this.#at.ack = this.#nowMs;
    this.#hasUnacknowledged = false;
    return this;
  }
}

void t.test('a connection is idle after a response, and never during a request', async (test) => {
  test.strictSame(new Connection().watch(3_000), { idle: 2_000 }, 'unused');
  test.strictSame(new Connection().quick(9).watch(3_000), { idle: 2_000 }, 'a quick response');
  test.strictSame(new Connection().request().skip(40).response().clientAck().watch(3_000), { idle: 2_000 });
  test.strictSame(
    new Connection().quick().skip(40).request().serverAck().watch(60_000),
    {},
    'a slow request',
  );
  test.strictSame(new Connection().request().response().watch(60_000), {}, 'an unacknowledged response');

  const large = new Connection().quick();
  large.hasUnsent = true;
  test.strictSame(large.watch(60_000), {}, 'a client that reads slowly');
});

void t.test('a request in the tick of the previous response is not taken for a response', async (test) => {
  const seen = new Connection().request().serverAck();
  seen.watch(100);
  test.strictSame(seen.response(5).request().serverAck().watch(60_000), {});

  const unseen = new Connection().request().skip(100).response(5).clientAck().request().serverAck();
  test.strictSame(unseen.watch(11_000), { idle: 10_000 }, 'without an earlier reading, the order is unknown');
});

void t.test('a busy connection has a pause only after it has shown two', async (test) => {
  const connection = new Connection();
  test.strictSame(
    Array.from({ length: 3 }, () => connection.quick(3).watch(404)),
    [{}, {}, { pause: 100 }],
  );
  test.strictSame(connection.request().serverAck().watch(400), {}, 'but not while a response is due');
});

void t.test('a pause needs room for the reset', async (test) => {
  const phasesOf = (connection: Connection, pauseMs: number): string[] =>
    Array.from({ length: 9 }, () => Object.keys(connection.quick().watch(pauseMs))).flat();
  test.strictSame(phasesOf(new Connection(), 8), [], 'a short pause');
  test.strictSame(phasesOf(Object.assign(new Connection(), { minRttMs: 100 }), 104), [], 'a distant client');
});

void t.test('a silence within a response is no pause', async (test) => {
  const connection = new Connection();
  const exchange = (): unknown => [
    connection.quick().watch(204),
    connection.response().clientAck().watch(1_204),
  ];
  exchange();
  exchange();
  test.strictSame(exchange(), [{}, { pause: 400 }]);
});
