/**
 * The life of packet threads: what is asked of the data path while one is being put in the place of a dead
 * one. No TAP is needed for it.
 */
import { fstatSync } from 'node:fs';
import { setImmediate } from 'node:timers/promises';
import type { Worker } from 'node:worker_threads';
import t from 'tap';
import { readStableFdb } from '../../../../../agent/datapath/dataplane/supervisor/core-reader.ts';
import type { TableChange } from '../../../../../agent/datapath/dataplane/dataplane.ts';
import { openDataplane } from '../../../../../agent/datapath/dataplane/supervisor/supervisor.ts';
import { PacketThread } from '../../../../../agent/datapath/dataplane/supervisor/thread-handle.ts';
import { silentLog } from '../../../platform/api/fake-view.ts';

const TURNS = 100;

function isOpen(fd: number): boolean {
  try {
    fstatSync(fd);
    return true;
  } catch {
    return false;
  }
}

void t.test(
  'a stop waits for the packet thread that is being started, and closes nothing under it',
  async (sub) => {
    const threads: PacketThread[] = [];
    let second = (): void => undefined;
    const isStarting = new Promise<void>((resolve) => (second = resolve));
    let release = (): void => undefined;
    const released = new Promise<void>((resolve) => (release = resolve));
    let receiveFd = -1;
    const dataplane = await openDataplane(
      { io: 'batch', threads: 1, dataPathAddr: '127.0.0.1', dataPort: 0, taps: [] },
      silentLog,
      {
        startThread: async (birth, listener) => {
          ({ receiveFd } = birth);
          const thread = await PacketThread.start(birth, listener);
          threads.push(thread);
          if (threads.length > 1) {
            second();
            await released;
          }
          return thread;
        },
      },
    );
    const events: string[] = [];
    dataplane.events.watch(({ type }) => events.push(type));
    threads[0]?.terminate();
    await isStarting;
    sub.equal(dataplane.settledFdb(), undefined, 'the audit gets no table while a packet thread is missing');
    let isStopped = false;
    const stopping = dataplane.stop(false).then(() => (isStopped = true));
    for (let turn = 0; turn < TURNS; turn++) await setImmediate();
    sub.notOk(isStopped);
    sub.ok(isOpen(receiveFd), 'what the new packet thread reads from');
    release();
    await stopping;
    sub.notOk(isOpen(receiveFd));
    sub.equal(threads.length, 2);
    sub.ok(threads[1]?.control.stopRequested, 'and it was ended');
    sub.notOk(events.includes('failed'));
  },
);

void t.test(
  'a read of the forwarding table misses no row while the packet thread changes others',
  async (sub) => {
    let thread!: PacketThread;
    const dataplane = await openDataplane(
      { io: 'batch', threads: 1, dataPathAddr: '127.0.0.1', dataPort: 0, taps: [] },
      silentLog,
      { startThread: async (spec, listener) => (thread = await PacketThread.start(spec, listener)) },
    );
    sub.teardown(() => dataplane.stop(false));
    const ROWS = 900;
    const changes = (op: 'fdb-put' | 'fdb-del', first: number): TableChange[] =>
      Array.from({ length: ROWS }, (_, i) => ({ op, network: 0, mac: first + i, peer: 1, pinned: false }));
    dataplane.apply([
      { op: 'network-put', network: 0, vni: 1, suppress: true, encrypted: false },
      { op: 'peer-put', peer: 1, addr: '127.0.0.2', port: 4789, maxPayload: 1_472, learn: false },
      // These rows come first, so that their removal shifts the lasting ones.
      ...changes('fdb-put', ROWS + 1),
      ...changes('fdb-put', 1),
    ]);
    while (!thread.commands.hasTaken(thread.commands.last)) await setImmediate();
    const counts = new Set<number>();
    for (let round = 0; round < 3 * TURNS; round++) {
      dataplane.apply(changes(round % 2 === 0 ? 'fdb-del' : 'fdb-put', ROWS + 1));
      for (let isDone = false; !isDone; await setImmediate()) {
        const rows = readStableFdb(thread.core);
        if (rows !== undefined) counts.add(rows.filter(({ mac }) => mac <= ROWS).length);
        isDone = rows !== undefined && thread.commands.hasTaken(thread.commands.last);
      }
    }
    sub.strictSame([...counts], [ROWS]);
    sub.equal(dataplane.settledFdb()?.length, 2 * ROWS);
  },
);

void t.test('if an assistant cannot be created, the start fails and leaves no thread', async (sub) => {
  const workers: Worker[] = [];
  process.on('worker', (worker) => workers.push(worker));
  sub.teardown(() => Promise.all(workers.map((worker) => worker.terminate())));
  // Node.js copies the options for each thread, so this getter makes the third constructor throw.
  let copies = 0;
  const failing = {
    get tapBatch(): number {
      if (++copies === 3) throw new Error('no more threads');
      return 64;
    },
  };

  const opening = openDataplane(
    { io: 'batch', threads: 3, dataPathAddr: '127.0.0.1', dataPort: 0, taps: [] },
    silentLog,
    {
      startThread: (spec, listener) => {
        const tuning = Object.assign(failing, { spin: 0, handOverBytes: 0 });
        return PacketThread.start({ ...spec, tuning }, listener);
      },
    },
  );
  await sub.rejects(opening, /no more threads/);
  await setImmediate();
  sub.strictSame(
    workers.map(({ threadId }) => threadId),
    [-1, -1],
  );
});
