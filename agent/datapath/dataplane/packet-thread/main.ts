/**
 * The entry point of a packet thread, which runs the packet loop until it is stopped. A WebAssembly
 * trap ends only the thread, never the daemon: the thread reports it, and the supervisor starts
 * another one with new memory and tables.
 */
import { parentPort, workerData } from 'node:worker_threads';
import { addressOf } from '../../../platform/io/libc.ts';
import { openCipher } from './cipher.ts';
import { ControlBlock } from '../shared/control-block.ts';
import { loadCore } from '../shared/core.ts';
import { POLICY_CONNECTIONS, mapConnections } from '../shared/connection-file.ts';
import { BatchLoop } from './loop-batch.ts';
import { DgramLoop } from './loop-dgram.ts';
import { PortBoard } from '../shared/port-board.ts';
import type { ThreadMessage, ThreadOptions } from '../shared/thread-options.ts';

function post(message: ThreadMessage): void {
  parentPort?.postMessage(message, []);
}

function failed(error: unknown): void {
  const { message, stack } = error instanceof Error ? error : new Error(String(error));
  post({ type: 'trap', message, stack: stack ?? '' });
  parentPort?.close();
}

function start(options: ThreadOptions): void {
  try {
    const control = new ControlBlock(options.control);
    const board = new PortBoard(options.board);
    const { memory, seed } = options;
    const base = addressOf(new Uint8Array(memory.buffer));
    const core = loadCore({ memory, seed, addressOf: () => base });
    mapConnections(core, base, options.connectionFd);
    mapConnections(core, base, options.policyConnectionFd, POLICY_CONNECTIONS);
    const cipher = openCipher(options.cipher, core, base, options.sessionKeys);
    if (options.io === 'batch') {
      const loop = new BatchLoop(options, core, cipher, control, board, base, post);
      post({ type: 'ready' });
      loop.run();
      parentPort?.close();
    } else {
      const loop = new DgramLoop(options, core, cipher, control, board, base, post, failed);
      loop.start();
    }
  } catch (error) {
    failed(error);
  }
}

start(workerData as ThreadOptions);
