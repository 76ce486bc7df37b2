/**
 * Runs real threads one at a time, and switches between them at atomic operations in a seeded order. It
 * replaces the functions of Atomics in the calling thread, so the code under test needs no hooks.
 */
import { Dice } from '../../../../model/dice.ts';

const { load, store, add, exchange, compareExchange, wait, notify } = Atomics;
const real = { load, store, add, exchange, compareExchange, wait, notify };

const [TURN, STEPS, FIRST_STATE] = [0, 1, 2];
/** A state of 1 or more is the index of the word that the thread waits on, plus 1. */
const [RUNNABLE, WAITS_FOR_QUIET, ENDED] = [0, -1, -2];
const STEPS_MAX = 1_000_000;

export const scheduleMemory = (threads: number) => new SharedArrayBuffer((FIRST_STATE + threads) * 4);

export class Schedule {
  readonly dice: Dice;
  readonly #words: Int32Array;
  readonly #states: Int32Array;
  readonly #thread: number;
  readonly #switchEvery: number;

  /** Returns when the thread has its first turn. */
  constructor(memory: SharedArrayBuffer, thread: number, seed: number) {
    this.#words = new Int32Array(memory);
    this.#states = this.#words.subarray(FIRST_STATE);
    this.#thread = thread;
    this.dice = new Dice(seed * 8 + thread);
    this.#switchEvery = this.dice.pick([2, 5, 30]);
    this.#replaceAtomics();
    this.#awaitTurn();
  }

  /** Another thread may run at this point. */
  step(): void {
    if (++this.#words[STEPS]! > STEPS_MAX) throw new Error('a thread spins');
    if (this.dice.oneIn(this.#switchEvery)) this.#switch();
  }

  /** Returns when all other threads sleep. */
  waitForQuiet(): void {
    this.#states[this.#thread] = WAITS_FOR_QUIET;
    this.#switch();
  }

  end(): void {
    this.#states[this.#thread] = ENDED;
    if (this.#states.some((state) => state !== ENDED)) this.#giveTurn();
  }

  #switch(): void {
    this.#giveTurn();
    this.#awaitTurn();
  }

  #giveTurn(): void {
    const inState = (wanted: number) => [...this.#states.keys()].filter((id) => this.#states[id] === wanted);
    const runnable = inState(RUNNABLE);
    const next = runnable.length > 0 ? this.dice.pick(runnable) : inState(WAITS_FOR_QUIET)[0];
    if (next === undefined) throw new Error('all threads sleep, so a wake-up was lost');

    this.#states[next] = RUNNABLE;
    real.store(this.#words, TURN, next);
    if (next !== this.#thread) real.notify(this.#words, TURN);
  }

  #awaitTurn(): void {
    for (let turn; (turn = real.load(this.#words, TURN)) !== this.#thread;)
      real.wait(this.#words, TURN, turn);
  }

  #replaceAtomics(): void {
    const replaced: Record<string, unknown> = {};
    for (const name of ['load', 'store', 'add', 'exchange', 'compareExchange'] as const) {
      replaced[name] = (...values: unknown[]): unknown => {
        this.step();
        return Reflect.apply(real[name], Atomics, values);
      };
    }
    // No wait has a time limit here, because that would hide a lost wake-up.
    replaced['wait'] = (words: Int32Array, index: number, value: number): void => {
      this.step();
      if (words[index] !== value) return;
      this.#states[this.#thread] = index + 1;
      this.#switch();
    };
    replaced['notify'] = (_words: Int32Array, index: number): void => {
      this.step();
      for (const [thread, state] of this.#states.entries())
        if (state === index + 1) this.#states[thread] = RUNNABLE;
    };
    Object.assign(Atomics, replaced);
  }
}
