/**
 * The loop of an assistant. It runs the cipher for the packet thread, and the first assistant also does all
 * output. This is the hot path.
 *
 * Linux chooses a network card's transmit queue by the CPU (XPS), so a congested card reorders the datagrams
 * of a thread that moves. The output thread therefore stays on its CPU while it is busy.
 */
import type { CpuPin } from '../../../platform/io/cpu-pin.ts';
import { NO_BATCH, OUTPUT_THREAD } from '../shared/batch-queues.ts';
import type { BatchQueues } from '../shared/batch-queues.ts';
import type { AssistantStages } from './stages.ts';

/** After a pause of this length, the card has sent what the output thread gave it. */
const UNPIN_IDLE_MS = 10;
/** After this time, the next pause lets the scheduler move the output thread away from a crowded CPU. */
const PIN_MS = 1000;

type Pin = Pick<CpuPin, 'hold' | 'release' | 'isHeld' | 'ageMs'>;

/** Runs the oldest waiting cipher task, and leaves its batch selected. Returns false if none waits. */
export function runWaitingCipher(queues: BatchQueues, stages: AssistantStages): boolean {
  const batch = queues.claimCipher();
  if (batch === NO_BATCH) return false;

  stages.select(batch);
  stages.runCipher(queues.taskOf(batch));
  queues.finishCipher(batch);
  return true;
}

export class Assistant {
  readonly #stages: AssistantStages;
  readonly #queues: BatchQueues;
  readonly #pin: Pin;
  readonly #wakePacketLoop: () => void;
  readonly #doesOutput: boolean;

  /** `wakePacketLoop` ends the packet thread's poll for input. */
  constructor(stages: AssistantStages, queues: BatchQueues, pin: Pin, wakePacketLoop: () => void) {
    this.#stages = stages;
    this.#queues = queues;
    this.#pin = pin;
    this.#wakePacketLoop = wakePacketLoop;
    this.#doesOutput = queues.thread === OUTPUT_THREAD;
  }

  /** Runs until the packet thread closes the queues. Throws if the cipher fails. */
  run(): void {
    while (!this.#queues.isClosed) {
      const batch = this.#nextOutput();
      if (batch !== NO_BATCH) this.#output(batch);
      else if (!runWaitingCipher(this.#queues, this.#stages)) this.#sleep();
    }
  }

  #nextOutput(): number {
    return this.#doesOutput ? this.#queues.nextOutput() : NO_BATCH;
  }

  #output(batch: number): void {
    this.#pin.hold();
    this.#stages.select(batch);
    this.#stages.output();
    const hasFailures = this.#stages.hasFailures();
    this.#queues.finishOutput();

    // Otherwise an idle packet thread would count the failures up to a second late.
    if (hasFailures) this.#wakePacketLoop();
  }

  #sleep(): void {
    const queues = this.#queues;
    const pin = this.#pin;
    if (pin.isHeld && pin.ageMs > PIN_MS) pin.release();

    queues.prepareSleep();
    const hasWork = queues.isClosed || queues.hasWaitingCipher || this.#nextOutput() !== NO_BATCH;
    if (hasWork) queues.stayAwake();
    else if (!queues.sleep(pin.isHeld ? UNPIN_IDLE_MS : Infinity)) pin.release();
  }
}
