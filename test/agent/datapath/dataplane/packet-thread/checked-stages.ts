/** Stages that move no packets, but throw if a batch has two owners, skips a stage, or loses its order. */
import type { Stages } from '../../../../../agent/datapath/dataplane/packet-thread/stages.ts';
import {
  BATCHES_MAX,
  CipherTask,
  OUTPUT_THREAD,
  PACKET_THREAD,
} from '../../../../../agent/datapath/dataplane/shared/batch-queues.ts';
import { must } from '../../../../model/bytes.ts';
import type { Schedule } from './seeded-atomics.ts';

/** The kinds of output are bits. A batch has a serial number, counted from 1, for each kind that it has. */
export const KINDS = ['sends', 'writes'] as const;
type Kind = (typeof KINDS)[number];

const BATCH = ['isInUse', 'arrival', 'toDecrypt', 'toEncrypt', 'isOutput', ...KINDS] as const;
const TOTALS = [
  'arrivals',
  'decisions',
  'pauses',
  'queued sends',
  'queued writes',
  'output sends',
  'output writes',
  'counted sends',
  'counted writes',
  'output by an assistant',
  'output by the packet thread',
  'cipher by an assistant',
] as const;
export type Totals = Record<(typeof TOTALS)[number], number>;

export const stagesMemory = () => new SharedArrayBuffer((TOTALS.length + BATCHES_MAX * BATCH.length) * 4);

function sharedRecord<Name extends string>(memory: SharedArrayBuffer, at: number, names: readonly Name[]) {
  const words = new Int32Array(memory, at * 4);
  const record = {} as Record<Name, number>;
  for (const [index, name] of names.entries()) {
    const set = (value: number): void => void (words[index] = value);
    Object.defineProperty(record, name, { enumerable: true, get: () => words[index], set });
  }
  return record;
}

export const totalsIn = (memory: SharedArrayBuffer): Totals => sharedRecord(memory, 0, TOTALS);

export class CheckedStages implements Stages {
  readonly totals: Totals;
  readonly #batches;
  readonly #schedule: Schedule;
  readonly #thread: number;
  #batch;
  /** The core can pause in only one batch at a time. */
  #paused: object | undefined;

  constructor(memory: SharedArrayBuffer, schedule: Schedule, thread: number) {
    this.totals = totalsIn(memory);
    this.#batches = Array.from({ length: BATCHES_MAX }, (_, batch) =>
      sharedRecord(memory, TOTALS.length + batch * BATCH.length, BATCH),
    );
    this.#batch = this.#batches[0]!;
    this.#schedule = schedule;
    this.#thread = thread;
  }

  readFrames(): void {
    this.mustBeEmpty();
    this.queueOutput();
  }

  /** A batch without datagrams has no place in the order of arrival. */
  receiveDatagrams(hasDatagrams: boolean): void {
    this.mustBeEmpty();
    if (!hasDatagrams) return;
    this.#batch.arrival = ++this.totals.arrivals;
    this.#batch.toDecrypt = this.#schedule.dice.roll(3);
  }

  queueOutput(): void {
    const { dice } = this.#schedule;
    for (const kind of KINDS) if (dice.oneIn(2)) this.#batch[kind] = ++this.totals[`queued ${kind}`];
    if (this.#batch.sends > 0) this.#batch.toEncrypt = dice.roll(3);
  }

  mustBeEmpty(): void {
    must(
      Object.values(this.#batch).every((value) => value === 0),
      'the loop reads into a batch that is in use',
    );
  }

  select(batch: number): void {
    this.#batch = this.#batches[batch]!;
  }

  runCipher(task: number): void {
    const jobs = task === CipherTask.encrypt ? 'toEncrypt' : 'toDecrypt';
    this.#work(() => {
      if (this.#thread === PACKET_THREAD) return;
      must(this.#batch[jobs] > 0, 'the cipher runs twice');
      this.totals['cipher by an assistant']++;
    });
    this.#batch[jobs] = 0;
  }

  output(): void {
    must(this.#thread <= OUTPUT_THREAD, 'a further assistant does output');
    must(this.#batch.toEncrypt === 0, 'a batch is sent unencrypted');
    this.#work(() => {
      for (const kind of this.#kinds())
        must(this.#batch[kind] === ++this.totals[`output ${kind}`], `the ${kind} are out of order`);
    });
    this.#batch.isOutput = 1;
    this.totals[this.#thread === OUTPUT_THREAD ? 'output by an assistant' : 'output by the packet thread']++;
  }

  hasFailures(): boolean {
    return false;
  }

  queueEncrypted(): number {
    return this.#batch.toDecrypt;
  }

  decide(): boolean {
    if (this.#batch.arrival === 0) return true;
    must((this.#paused ?? this.#batch) === this.#batch, 'a batch is decided in the middle of another');
    must(this.#batch.toDecrypt === 0, 'a batch is decided before it is decrypted');
    must(this.#batch.arrival === this.totals.decisions + 1, 'the decisions are out of order');
    must(this.#kinds().length === 0, 'the output was not flushed in a pause');
    this.#work(() => this.queueOutput());

    this.#paused = this.#schedule.dice.oneIn(10) ? this.#batch : undefined;
    if (this.#paused !== undefined) {
      this.totals.pauses++;
      return false;
    }
    this.totals.decisions++;
    this.#batch.arrival = 0;
    return true;
  }

  encryptJobs(): number {
    return this.#batch.toEncrypt;
  }

  outputKinds(): number {
    return this.#kinds().reduce((mask, kind) => mask | (1 << KINDS.indexOf(kind)), 0);
  }

  beginOutput(): void {
    must(this.#thread === PACKET_THREAD, 'an assistant changes the core');
  }

  endBatch(): void {
    must(this.#batch.arrival === 0 || this.#paused === this.#batch, 'a batch is ended before its decision');
    must(this.#thread === PACKET_THREAD, 'an assistant changes the core');
    must(this.#batch.isOutput === 1, 'a batch is emptied before its output');
    this.#work(() => {
      for (const kind of this.#kinds()) this.totals[`counted ${kind}`]++;
    });
    Object.assign(this.#batch, { sends: 0, writes: 0, isOutput: 0 });
  }

  #kinds(): Kind[] {
    return KINDS.filter((kind) => this.#batch[kind] > 0);
  }

  /** Other threads run in the middle of a stage. */
  #work(effect: () => void): void {
    must(this.#batch.isInUse === 0, 'two threads work on one batch');
    this.#batch.isInUse = 1;
    for (let steps = this.#schedule.dice.roll(12); steps > 0; steps--) this.#schedule.step();
    effect();
    this.#batch.isInUse = 0;
  }
}
