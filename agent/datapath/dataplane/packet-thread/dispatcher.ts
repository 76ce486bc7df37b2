/**
 * Takes each batch that the packet thread has read through its remaining stages:
 *
 *   from TAPs    read, decide ─► encrypt ───────────────────► send
 *   from peers   receive ──────► decrypt ─► decide ─────────► write
 *                packet thread   any thread packet thread     output thread, in order
 *
 * A small batch is finished on the packet thread, because waking an assistant would take longer, unless it
 * could overtake an earlier batch. Batches grow only when the packet thread falls behind. Without assistants
 * there is only one batch, and every stage runs at once.
 *
 * Between two calls, the core has the current batch selected, and the loop reads into it. This file is on the
 * hot path.
 */
import { BATCHES_MAX, CipherTask } from '../shared/batch-queues.ts';
import type { BatchQueues } from '../shared/batch-queues.ts';
import { runWaitingCipher } from './assistant.ts';
import type { Stages } from './stages.ts';

/** A short packet counts as this many bytes of work, because the calls for it cost as much. */
const PACKET_BYTES = 1024;

export class Dispatcher {
  readonly #stages: Stages;
  readonly #queues: BatchQueues;
  readonly #handOverBytes: number;
  #current = 0;
  #selected = 0;
  /** A bit for each empty batch other than the current one. */
  #free: number;

  /** The received batches that wait for their decision, in a ring that is ordered by arrival. */
  readonly #undecided = new Uint8Array(BATCHES_MAX);
  #firstUndecided = 0;
  #undecidedCount = 0;
  /** The number of messages in each received batch, and 1 if the batch is large. */
  readonly #messages = new Uint8Array(BATCHES_MAX);
  readonly #isLarge = new Uint8Array(BATCHES_MAX);

  /** The number of batches in the output queue, and the kinds of output of each, or 0. */
  #outputCount = 0;
  readonly #kinds = new Uint8Array(BATCHES_MAX);
  #hasProgressed = false;

  constructor(stages: Stages, queues: BatchQueues, handOverBytes: number) {
    this.#stages = stages;
    this.#queues = queues;
    this.#handOverBytes = queues.batches === 1 ? Infinity : handOverBytes;
    this.#free = (1 << queues.batches) - 2;
  }

  /** Sends the current batch's output, now or later. The current batch is empty afterwards. */
  push(bytes: number, packets: number): void {
    if (this.#dispatchOutput(this.#isWorthHandingOver(bytes, packets))) this.#takeFreeBatch();
  }

  /** Handles the messages in the current batch, now or later. The current batch is empty afterwards. */
  receive(messages: number, bytes: number): void {
    const batch = this.#current;
    const jobs = this.#stages.queueEncrypted(messages);
    const isLarge = this.#isWorthHandingOver(bytes, jobs);
    this.#messages[batch] = messages;
    this.#isLarge[batch] = Number(isLarge);

    // Messages whose datagrams have all moved to the fair queues overtake nothing.
    const couldOvertake = this.#undecidedCount > 0 && bytes > 0;
    if (couldOvertake || (isLarge && jobs > 0)) {
      this.#undecided[(this.#firstUndecided + this.#undecidedCount++) % BATCHES_MAX] = batch;
      if (jobs > 0) this.#queues.putCipher(batch, CipherTask.decrypt);
      this.#takeFreeBatch();
      return;
    }

    if (jobs > 0) this.#stages.runCipher(CipherTask.decrypt);
    if (this.#decide()) this.#takeFreeBatch();
  }

  /** Sends the selected batch's output now, after all earlier output. The batch keeps its input. */
  flush(): void {
    while (this.#outputCount > 0) if (!this.#collectOutput()) this.#helpOrWait(false);
    this.#outputHere();
    this.#stages.endBatch();
  }

  /** Takes back the batches that the assistants have finished. Returns true if there were any. */
  collect(): boolean {
    const hasOutput = this.#collectOutput();
    return this.#decideDecrypted() || hasOutput;
  }

  /** Returns when no batch is under way. */
  settle(): void {
    while (this.#undecidedCount > 0 || this.#outputCount > 0) this.#advance();
  }

  /**
   * Call before the packet thread sleeps. Returns true if it has worked on a batch instead. It must not sleep
   * while batches wait for their decision.
   */
  workInsteadOfSleeping(): boolean {
    if (this.#undecidedCount === 0) return this.#outputCount > 0 && this.#help();
    this.#advance();
    return true;
  }

  /** Returns false if the output thread has had work since the last call, but has finished none. */
  takeProgress(): boolean {
    const hasProgressed = this.#hasProgressed || this.#outputCount === 0;
    this.#hasProgressed = false;
    return hasProgressed;
  }

  /** Finishes all batches, and dismisses the assistants. */
  close(): void {
    this.settle();
    this.#queues.close();
  }

  #isWorthHandingOver(bytes: number, packets: number): boolean {
    return Math.max(bytes, packets * PACKET_BYTES) >= this.#handOverBytes;
  }

  /** Decides the selected batch's messages. Returns true if the batch was handed over for its output. */
  #decide(): boolean {
    const batch = this.#selected;
    while (!this.#stages.decide(this.#messages[batch] as number)) this.flush();
    return this.#dispatchOutput(this.#isLarge[batch] === 1);
  }

  /** Returns true if the selected batch was handed over, and false if it is finished and empty. */
  #dispatchOutput(isLarge: boolean): boolean {
    const stages = this.#stages;
    const kinds = isLarge || this.#outputCount > 0 ? stages.outputKinds() : 0;
    if (kinds === 0 || !(isLarge || this.#couldOvertake(kinds))) {
      this.#outputHere();
      stages.endBatch();
      return false;
    }

    const batch = this.#selected;
    this.#kinds[batch] = kinds;
    this.#outputCount++;
    stages.beginOutput();
    if (stages.encryptJobs() > 0) this.#queues.putCipher(batch, CipherTask.encrypt);
    this.#queues.putOutput(batch);
    return true;
  }

  /** Datagrams to peers and frames to TAPs belong to different flows, so they may pass each other. */
  #couldOvertake(kinds: number): boolean {
    this.#collectOutput();
    let kindsUnderWay = 0;
    for (let batch = 0; batch < BATCHES_MAX; batch++) kindsUnderWay |= this.#kinds[batch] as number;
    return (kinds & kindsUnderWay) !== 0;
  }

  #outputHere(): void {
    this.#stages.beginOutput();
    this.#stages.runCipher(CipherTask.encrypt);
    this.#stages.output();
  }

  /** Makes an empty batch the current one. The lowest is chosen, so that little memory is touched. */
  #takeFreeBatch(): void {
    this.collect();
    while (this.#free === 0) this.#advance();

    this.#current = 31 - Math.clz32(this.#free & -this.#free);
    this.#free &= ~(1 << this.#current);
    this.#select(this.#current);
  }

  #advance(): void {
    if (!this.collect()) this.#helpOrWait(true);
  }

  #collectOutput(): boolean {
    if (this.#outputCount === 0 || !this.#queues.hasFinishedOutput) return false;

    const before = this.#selected;
    while (this.#queues.hasFinishedOutput) {
      const batch = this.#queues.takeBack();
      this.#select(batch);
      this.#stages.endBatch();
      this.#kinds[batch] = 0;
      this.#outputCount--;
      this.#free |= 1 << batch;
    }
    this.#select(before);
    this.#hasProgressed = true;
    return true;
  }

  get #isNextDecrypted(): boolean {
    const next = this.#undecided[this.#firstUndecided] as number;
    return this.#undecidedCount > 0 && this.#queues.isCipherDone(next);
  }

  #decideDecrypted(): boolean {
    if (!this.#isNextDecrypted) return false;

    while (this.#isNextDecrypted) {
      const batch = this.#undecided[this.#firstUndecided] as number;
      this.#firstUndecided = (this.#firstUndecided + 1) % BATCHES_MAX;
      this.#undecidedCount--;
      this.#select(batch);
      if (!this.#decide()) this.#free |= 1 << batch;
    }
    this.#select(this.#current);
    return true;
  }

  #help(): boolean {
    const hasHelped = runWaitingCipher(this.#queues, this.#stages);
    if (hasHelped) this.#stages.select(this.#selected);
    return hasHelped;
  }

  /** `mayDecide` is false while the core is in the middle of another batch. */
  #helpOrWait(mayDecide: boolean): void {
    if (this.#help()) return;

    const queues = this.#queues;
    queues.prepareSleep();
    if (queues.hasFinishedOutput || (mayDecide && this.#isNextDecrypted)) queues.stayAwake();
    else queues.sleep(Infinity);
  }

  #select(batch: number): void {
    this.#selected = batch;
    this.#stages.select(batch);
  }
}
