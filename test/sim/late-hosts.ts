/** A cluster whose hosts are all short of CPU, each with an event loop that behaves like that of Node.js. */
import { MemberImage } from './member-image.ts';
import type { SimNode } from './sim-node.ts';
import { Simulation } from './simulation.ts';

export interface Shortage {
  /** The longest time between two iterations of the event loop. The shortest is 100 ms. */
  readonly lateMs: number;
  /** The datagrams that one iteration reads. */
  readonly reads: number;
}

export interface LateResult {
  /** Both are counted at each host. */
  falseSuspicions: number;
  falseDeaths: number;
  /** The time until all hosts have declared a crashed one dead. */
  detectionMs: number;
}

const SOCKET_DATAGRAMS = 100;
const META_BYTES = 300;

export function starve(sim: Simulation, node: SimNode, { lateMs, reads }: Shortage): void {
  const rng = sim.rng.fork(`late/${node.name}`);
  const socket: Parameters<SimNode['onDatagram']>[] = [];
  const read = node.onDatagram.bind(node);
  node.onDatagram = (...datagram) => void (socket.length < SOCKET_DATAGRAMS && socket.push(datagram));
  const iterate = (): void => {
    if (!node.isRunning) return;
    node.resume();
    for (const datagram of socket.splice(0, reads)) read(...datagram);
    node.pause();
    sim.after(100 + (lateMs - 100) * rng.float() ** 3, iterate);
  };
  iterate();
}

/** For a minute, one host changes its metadata each second, as in a cluster that forms. Then one crashes. */
export function runLateHosts(count: number, seed: number, shortage: Shortage): LateResult {
  const sim = new Simulation(seed);
  const meta = new Uint8Array(META_BYTES);
  const members = Array.from({ length: count }, (_, i) => ({
    name: `n${i + 1}`,
    addr: sim.addressOf(i + 1),
    meta,
  }));
  const nodes = sim.addNodes(count, { image: new MemberImage(members), keepEvents: false, meta });
  const [victim, ...others] = nodes as [SimNode, ...SimNode[]];
  const result = { falseSuspicions: 0, falseDeaths: 0, detectionMs: Infinity };
  sim.onEvent = (event) => {
    if (!('member' in event) || (event.member.name === victim.name && !victim.isRunning)) return;
    if (event.type === 'suspect') result.falseSuspicions++;
    if (event.type === 'dead') result.falseDeaths++;
  };
  for (const node of nodes) starve(sim, node, shortage);
  for (let second = 1; second <= 60; second++) {
    nodes[second % count]!.do((swim, now) => swim.setMeta(now, meta.with(0, second)));
    sim.run(1000);
  }
  victim.crash();
  const crashMs = sim.now;
  if (
    sim.runUntil(
      () => others.every(({ swim }) => (swim.member(victim.name)?.state ?? 'dead') === 'dead'),
      300_000,
      1000,
    )
  )
    result.detectionMs = Math.round(sim.now - crashMs);
  return result;
}
