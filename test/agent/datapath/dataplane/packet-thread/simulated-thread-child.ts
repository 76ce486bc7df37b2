/** One thread of dispatcher.test.ts. It plays its part in each of the runs, one after the other. */
import { workerData } from 'node:worker_threads';
import { Assistant } from '../../../../../agent/datapath/dataplane/packet-thread/assistant.ts';
import { Dispatcher } from '../../../../../agent/datapath/dataplane/packet-thread/dispatcher.ts';
import { BatchQueues, PACKET_THREAD } from '../../../../../agent/datapath/dataplane/shared/batch-queues.ts';
import { must } from '../../../../model/bytes.ts';
import { CheckedStages, KINDS } from './checked-stages.ts';
import { Schedule } from './seeded-atomics.ts';

export interface Run {
  readonly seed: number;
  readonly schedule: SharedArrayBuffer;
  readonly stages: SharedArrayBuffer;
  readonly queues: SharedArrayBuffer;
}

const READS = 40;
const HAND_OVER_BYTES = 65_536;
const NO_PIN = { isHeld: false, ageMs: 0, hold: () => undefined, release: () => undefined };

/** Makes the calls of the packet loop, in a random order. */
function runPacketLoop(schedule: Schedule, stages: CheckedStages, queues: BatchQueues): void {
  const { dice } = schedule;
  const { totals } = stages;
  const dispatcher = new Dispatcher(stages, queues, HAND_OVER_BYTES);
  const smallEvery = dice.pick([2, 6]);
  const size = (): number => (dice.oneIn(smallEvery) ? 100 : HAND_OVER_BYTES);
  const mustHaveFinished = (step: 'output' | 'counted'): void => {
    must(totals.decisions === totals.arrivals, 'a batch waits for its decision');
    for (const kind of KINDS)
      must(totals[`${step} ${kind}`] === totals[`queued ${kind}`], `the ${kind} are not all ${step}`);
  };

  const readTap = (): void => {
    stages.readFrames();
    if (dice.oneIn(10)) {
      dispatcher.flush();
      stages.queueOutput();
    }
    dispatcher.push(size(), 1);
  };
  const receive = (): void => {
    const hasDatagrams = !dice.oneIn(8);
    stages.receiveDatagrams(hasDatagrams);
    dispatcher.receive(1, hasDatagrams ? size() : 0);
  };
  const runCommand = (): void => {
    dispatcher.settle();
    mustHaveFinished('counted');
    stages.queueOutput();
    dispatcher.flush();
  };
  const sleep = (): void => {
    while (dispatcher.workInsteadOfSleeping());
    schedule.waitForQuiet();
    mustHaveFinished('output');
  };

  for (let reads = 0; reads < READS; reads++) {
    if (dice.oneIn(2)) dispatcher.collect();
    dice.pick([readTap, receive])();
    if (dice.oneIn(6)) dice.pick([runCommand, sleep])();
  }
  dispatcher.close();
  mustHaveFinished('counted');
}

const { thread, threads, runs } = workerData as { thread: number; threads: number; runs: Run[] };
for (const run of runs) {
  try {
    const schedule = new Schedule(run.schedule, thread, run.seed);
    const stages = new CheckedStages(run.stages, schedule, thread);
    const queues = new BatchQueues({ queues: run.queues, thread, threads });
    if (thread === PACKET_THREAD) runPacketLoop(schedule, stages, queues);
    else new Assistant(stages, queues, NO_PIN, () => undefined).run();
    schedule.end();
  } catch (cause) {
    throw new Error(`OVERLAYD_SEED=${run.seed}, thread ${thread}: ${(cause as Error).message}`, { cause });
  }
}
