/**
 * The life of workers: what is asked of the data path while one is being put in the place of a dead one. No
 * TAP is needed for it.
 */
import { fstatSync } from 'node:fs';
import { setImmediate } from 'node:timers/promises';
import t from 'tap';
import { readStableFdb } from '../../../../../agent/datapath/dataplane/supervisor/core-reader.ts';
import type { TableChange } from '../../../../../agent/datapath/dataplane/dataplane.ts';
import { openDataplane } from '../../../../../agent/datapath/dataplane/supervisor/supervisor.ts';
import { WorkerThread } from '../../../../../agent/datapath/dataplane/supervisor/thread-handle.ts';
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

void t.test('a stop waits for the worker that is being started, and closes nothing under it', async (sub) => {
  const workers: WorkerThread[] = [];
  let second = (): void => undefined;
  const isStarting = new Promise<void>((resolve) => (second = resolve));
  let release = (): void => undefined;
  const released = new Promise<void>((resolve) => (release = resolve));
  let receiveFd = -1;
  const dataplane = await openDataplane(
    { io: 'batch', workers: 1, dataPathAddr: '127.0.0.1', dataPort: 0, taps: [] },
    silentLog,
    {
      startWorker: async (birth, listener) => {
        ({ receiveFd } = birth);
        const worker = await WorkerThread.start(birth, listener);
        workers.push(worker);
        if (workers.length > 1) {
          second();
          await released;
        }
        return worker;
      },
    },
  );
  const events: string[] = [];
  dataplane.events.watch(({ type }) => events.push(type));
  workers[0]?.terminate();
  await isStarting;
  sub.equal(dataplane.settledFdb(), undefined, 'the audit gets no table while a worker is missing');
  let isStopped = false;
  const stopping = dataplane.stop(false).then(() => (isStopped = true));
  for (let turn = 0; turn < TURNS; turn++) await setImmediate();
  sub.notOk(isStopped);
  sub.ok(isOpen(receiveFd), 'what the new worker reads from');
  release();
  await stopping;
  sub.notOk(isOpen(receiveFd));
  sub.equal(workers.length, 2);
  sub.ok(workers[1]?.control.stopRequested, 'and it was ended');
  sub.notOk(events.includes('failed'));
});

void t.test('a read of the forwarding table misses no row while the worker changes others', async (sub) => {
  let worker!: WorkerThread;
  const dataplane = await openDataplane(
    { io: 'batch', workers: 1, dataPathAddr: '127.0.0.1', dataPort: 0, taps: [] },
    silentLog,
    { startWorker: async (spec, listener) => (worker = await WorkerThread.start(spec, listener)) },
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
  while (!worker.commands.hasTaken(worker.commands.last)) await setImmediate();
  const counts = new Set<number>();
  for (let round = 0; round < 3 * TURNS; round++) {
    dataplane.apply(changes(round % 2 === 0 ? 'fdb-del' : 'fdb-put', ROWS + 1));
    for (let isDone = false; !isDone; await setImmediate()) {
      const rows = readStableFdb(worker.core);
      if (rows !== undefined) counts.add(rows.filter(({ mac }) => mac <= ROWS).length);
      isDone = rows !== undefined && worker.commands.hasTaken(worker.commands.last);
    }
  }
  sub.strictSame([...counts], [ROWS]);
  sub.equal(dataplane.settledFdb()?.length, 2 * ROWS);
});
