/** A full queue sets no limit on the fast path, and does not keep the kernel sending above a real one. */
import t from 'tap';
import { FastPathProbes } from '../../../proto/fast-path/probes.ts';
import { SeededRng } from '../../../proto/rng.ts';
import { TimerHeap } from '../../../proto/swim/timer-heap.ts';
import { testSeed } from '../../seed.ts';
import { withSoak } from '../../soak.ts';
import { Queue } from '../pmtu/queue.ts';
import type { QueueOptions } from '../pmtu/queue.ts';

const SEED = testSeed(20270103);
const PEER = { ip: '192.0.2.2', frameBytes: 1_464 };
const HEADER_BYTES = 36;
const PAYLOAD_AT = 62;
const RTT_MS = 10;
const LINES = withSoak([{ megabits: 10, depthMs: 50 }], [{ megabits: 2, depthMs: 200 }]);
const SENDERS = [
  { sender: 'even', load: 1.2, packetBytes: 1_382 },
  { sender: 'even', load: 1.2, packetBytes: 600 },
  { sender: 'random', load: 1.5, packetBytes: 1_000 },
  { sender: 'tcp', load: 1, packetBytes: 1_500 },
] as const;
t.comment(`seed ${SEED}`);

/** A busy, active path whose queue has just filled up. */
class CongestedPath {
  readonly #rng = new SeededRng(SEED);
  readonly #responses = new TimerHeap();
  readonly probes = new FastPathProbes(this.#rng);
  readonly limits = new Set<number>();
  queue: Queue | undefined;
  passingBytes = PEER.frameBytes;
  #now = 0;

  constructor(options: QueueOptions) {
    this.probes.setPeer(0, 'b', PEER);
    this.run(3_000);
    this.queue = new Queue(this.#now - 20 * options.depthMs, this.#rng, options);
  }

  /** The largest frame that the kernel sends. */
  get kernelBytes(): number {
    return this.probes.state('b') === 'active' ? (this.probes.limitBytes('b') ?? PEER.frameBytes) : 0;
  }

  run(ms: number): void {
    const { probes } = this;
    for (const endMs = this.#now + ms; this.#now < endMs; this.#now += 10 * this.#rng.float()) {
      probes.noteTraffic(this.#now, 'b', 5_000);
      this.#responses.runDue(this.#now);
      probes.handleDeadline(this.#now);
      for (let request = probes.pollTransmit(); request; request = probes.pollTransmit()) this.#send(request);

      const limitBytes = probes.limitBytes('b');
      if (limitBytes !== undefined) this.limits.add(limitBytes);
    }
  }

  #send(request: Uint8Array): void {
    if (request.length > this.passingBytes) return;
    const leavesMs = this.queue ? this.queue.send(this.#now, request.length + HEADER_BYTES) : this.#now;
    if (leavesMs === undefined) return;

    const payload = request.subarray(PAYLOAD_AT);
    this.#responses.at(leavesMs + RTT_MS, (now) => void this.probes.handleResponse(now, PEER.ip, payload));
  }
}

for (const line of LINES)
  for (const counts of ['bytes', 'packets'] as const)
    for (const traffic of SENDERS) {
      const title = `${line.megabits} Mbit/s, a queue of ${counts}, ${traffic.sender} ${traffic.packetBytes}`;

      void t.test(title, async (sub) => {
        const wide = new CongestedPath({ ...line, ...traffic, counts });
        wide.run(300_000);
        sub.ok(wide.queue!.drops > 0);
        sub.strictSame([...wide.limits], [], 'congestion sets no limit');
        wide.queue = undefined;
        wide.run(5_100);
        sub.equal(wide.kernelBytes, PEER.frameBytes, 'the kernel sends all frames afterwards');

        const narrow = new CongestedPath({ ...line, ...traffic, counts });
        narrow.passingBytes = 1_200;
        narrow.run(15_000);
        sub.ok(narrow.kernelBytes <= 1_200, 'frames above a real limit use the data port');
        narrow.queue = undefined;
        narrow.run(6_000);
        sub.strictSame([...narrow.limits], [1_200], 'the limit is found');
      });
    }
