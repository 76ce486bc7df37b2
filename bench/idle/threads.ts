/** CPU time and wake-ups of each thread of a process, and traffic of its network namespace, from /proc. */
import { readFileSync, readdirSync } from 'node:fs';

interface Usage {
  readonly seconds: number;
  /** The time in which the thread was ready to run, but had no CPU. */
  readonly waitSeconds: number;
  /** Voluntary context switches: each ends with a wake-up. */
  readonly wakes: number;
}

export interface ThreadLoad {
  readonly name: string;
  /** Of a core. */
  readonly percent: number;
  readonly wakesPerSecond: number;
}

export type Snapshot = ReadonlyMap<string, Usage>;

export function snapshot(pid: number): Snapshot {
  const directory = `/proc/${pid}/task`;
  return new Map(
    readdirSync(directory).map((thread) => {
      const status = readFileSync(`${directory}/${thread}/status`, 'utf8');
      const wakes = Number(/^voluntary_ctxt_switches:\s+(\d+)/m.exec(status)?.[1]);
      const [runNs, waitNs] = readFileSync(`${directory}/${thread}/schedstat`, 'utf8').split(' ');
      return [thread, { wakes, seconds: Number(runNs) / 1e9, waitSeconds: Number(waitNs) / 1e9 }];
    }),
  );
}

/** Busiest first. */
export function loadSince(pid: number, before: Snapshot, elapsedSeconds: number): ThreadLoad[] {
  return [...snapshot(pid)]
    .map(([thread, { seconds, wakes }]) => ({
      name: readFileSync(`/proc/${pid}/task/${thread}/comm`, 'utf8').trim(),
      percent: ((seconds - (before.get(thread)?.seconds ?? 0)) / elapsedSeconds) * 100,
      wakesPerSecond: (wakes - (before.get(thread)?.wakes ?? 0)) / elapsedSeconds,
    }))
    .sort((a, b) => b.percent - a.percent);
}

/** UDP datagrams that the namespace of a process has received and sent. */
export function datagrams(pid: number): number {
  const lines = readFileSync(`/proc/${pid}/net/snmp`, 'utf8').split('\n');
  const [, received, , , sent] = (lines.findLast((line) => line.startsWith('Udp:')) ?? '').split(' ');
  return Number(received) + Number(sent);
}

/** The bytes that the namespace of a process has sent on its underlay interface, with Ethernet headers. */
export function sentBytes(pid: number): number {
  const counters = /^\s*eth0:(.*)$/m.exec(readFileSync(`/proc/${pid}/net/dev`, 'utf8'))?.[1] ?? '';
  return Number(counters.trim().split(/\s+/)[8]);
}
