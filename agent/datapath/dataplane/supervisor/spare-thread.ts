/**
 * Creates the threads that become packet threads. A thread needs over 0.1 s to load its code, during which a
 * restarting host forwards nothing, so the first one loads while the main thread loads the daemon.
 */
import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import { PROGRAM_ROOT } from '../../../platform/base/program-root.ts';

const MAIN = new URL('build/agent/datapath/dataplane/packet-thread/main.js', PROGRAM_ROOT);
const spares = new Set<Worker>();

/** Returns a thread that waits for a message with its ThreadOptions. */
export function takeThread(): Worker {
  const [thread = new Worker(MAIN, { name: 'dataplane' })] = spares;
  spares.delete(thread);
  return thread;
}

/** Resolves when the thread has its heap. If the thread fails, its replacement reports the error. */
export async function startSpareThread(): Promise<void> {
  const thread = takeThread();
  spares.add(thread.on('error', () => spares.delete(thread)));
  await once(thread, 'online');
}

/** An unused thread would keep the process alive. */
export function endSpareThread(): void {
  if (spares.size > 0) takeThread().postMessage(undefined, []);
}
