/** The parts of `npm run bench:bursts`. Each measures all subjects in alternating rounds. */
import type { CpuGroup } from '../harness/cpu-group.ts';
import { pinEnds } from '../harness/pinning.ts';
import { median } from '../harness/statistics.ts';
import { SERIES } from '../metrics/metric.ts';
import type { Metric } from '../metrics/metric.ts';
import { roundTripMetric } from '../metrics/round-trip.ts';
import { tcp1Metric } from '../metrics/tcp.ts';
import type { BurstOptions } from './options.ts';
import type { Result, Row } from './report.ts';
import type { Subject } from './subjects.ts';
import { BurstTimer } from './timing.ts';
import type { Burst, Load, Phase, ThreadTimes } from './timing.ts';

type Part = (subjects: readonly Subject[], options: BurstOptions, cpu: CpuGroup) => Promise<Result>;

const IP_AND_UDP_BYTES = 28;
/** A burst must fit into the sender's TAP and into the receiver's socket. */
const FULL = { datagramsPerFrame: 44, frames: 150 };
const SMALL: Load = { datagramBytes: 64, datagramsPerFrame: 1, frames: 6_000 };
/** V8 compiles the code for a new load during these rounds. */
const WARM_UP_ROUNDS = 10;
/** A thread is listed if it has at least this share of its daemon's CPU time. */
const BUSY_SHARE = 0.03;

export const PARTS: Readonly<Record<string, Part>> = {
  full(subjects, { rounds }) {
    const datagramBytes = Math.min(...subjects.map(({ mtu }) => mtu)) - IP_AND_UDP_BYTES;
    return measureBursts(subjects, { ...FULL, datagramBytes }, rounds);
  },
  small: (subjects, { rounds }) => measureBursts(subjects, SMALL, rounds),
  rtt: metricPart('Round trip between idle hosts', roundTripMetric),
  tcp: metricPart('Sustained TCP, while both hosts and both applications share the cores', tcp1Metric),
};

/** Returns the samples of each subject. Every second round has the reverse order. */
async function alternate<Measured, Sample>(
  subjects: readonly Measured[],
  rounds: number,
  measure: (subject: Measured) => Promise<Sample>,
): Promise<Sample[][]> {
  const columns = subjects.map((subject) => ({ subject, samples: [] as Sample[] }));
  for (let round = 0; round < rounds; round++)
    for (const { subject, samples } of round % 2 === 0 ? columns : columns.toReversed())
      samples.push(await measure(subject));
  return columns.map(({ samples }) => samples);
}

function metricPart(title: string, metric: Metric): Part {
  return async (subjects, options, cpu) => {
    const samples = await alternate(subjects, options.runs, ({ endpoints, daemonPids }) =>
      metric.measure({ endpoints: pinEnds(endpoints), daemonPids, cpu }, options),
    );
    const rows = SERIES.filter(({ id }) => id in samples[0]![0]!).map((series): Row => ({
      title: `${series.title}, ${series.unit}`,
      digits: series.digits,
      values: samples.map((runs) => runs.map((sample) => sample[series.id]!)),
    }));
    return { title: `${title}: ${options.runs} runs of ${options.seconds} s`, rows, notes: [] };
  };
}

async function measureBursts(subjects: readonly Subject[], load: Load, rounds: number): Promise<Result> {
  const timers = subjects.map((subject) => new BurstTimer(subject, load));
  try {
    await alternate(timers, WARM_UP_ROUNDS, (timer) => timer.measure());
    return burstResult(subjects, load, await alternate(timers, rounds, (timer) => timer.measure()));
  } finally {
    for (const timer of timers) timer.close();
  }
}

function burstResult(subjects: readonly Subject[], load: Load, bursts: readonly Burst[][]): Result {
  const { datagramBytes, datagramsPerFrame, frames } = load;
  const rows: Row[] = [];
  const notes = [
    'No datagram was lost, reordered or changed.',
    'Busy threads, as CPU time + time waiting for a CPU, in ns/datagram:',
  ];
  for (const [side, name] of (['sending', 'receiving'] as const).entries()) {
    const phases = bursts.map((rounds) => rounds.map((burst) => burst[name]));
    const row = (unit: string, digits: number, valueOf: (phase: Phase) => number): Row => ({
      title: `${name}, ${unit}`,
      digits,
      values: phases.map((rounds) => rounds.map(valueOf)),
    });
    rows.push(
      row('Gb/s', 2, ({ elapsedNs }) => (datagramBytes * 8) / elapsedNs),
      row('ns/datagram', 0, ({ elapsedNs }) => elapsedNs),
      row('CPU ns/datagram', 0, totalCpuNs),
    );
    for (const [index, { title, daemonPids }] of subjects.entries())
      notes.push(`  ${name}, ${title}: ${busyThreads(daemonPids[side]!, phases[index]!).join(', ')}`);
  }
  const burst = `${frames * datagramsPerFrame} datagrams of ${datagramBytes} bytes`;
  return {
    title: `Bursts of ${burst}, ${datagramsPerFrame} in a frame: ${bursts[0]!.length} rounds`,
    rows,
    notes,
  };
}

function totalCpuNs({ threads }: Phase): number {
  return [...threads.values()].reduce((sum, { cpuNs }) => sum + cpuNs, 0);
}

/** Lists the threads by their IDs, so the packet thread usually precedes its assistants. */
function busyThreads(pid: number, phases: readonly Phase[]): string[] {
  const thresholdNs = median(phases.map(totalCpuNs)) * BUSY_SHARE;
  const medianOf = (thread: string, time: keyof ThreadTimes): number =>
    Math.round(median(phases.map(({ threads }) => threads.get(thread)?.[time] ?? 0)));
  const busy = [...phases.at(-1)!.threads.keys()].filter(
    (thread) => medianOf(thread, 'cpuNs') >= thresholdNs,
  );
  return busy.map((thread) => {
    const name = thread === String(pid) ? 'main thread' : `thread ${thread}`;
    return `${medianOf(thread, 'cpuNs')} + ${medianOf(thread, 'waitNs')} (${name})`;
  });
}
