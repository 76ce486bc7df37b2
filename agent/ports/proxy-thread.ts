/** Starts the relay's thread (proxy-worker.ts) with the first listener, and gives it orders. */
import { Worker } from 'node:worker_threads';
import { PROGRAM_ROOT } from '../base/program-root.ts';
import { RelaySlots } from './proxy.ts';
import type { Address, Listener, Target } from './proxy.ts';

export type Order =
  | {
      readonly op: 'listen';
      readonly id: number;
      readonly protocol: 'tcp' | 'udp';
      readonly at: Address;
      readonly target: Target;
    }
  | { readonly op: 'close'; readonly id: number; readonly listener: number };

export type Answer =
  | { readonly id: number; readonly port: number }
  | { readonly id: number; readonly code: string; readonly message: string };

export class RelayThread {
  readonly #counts = new Uint32Array(new SharedArrayBuffer(2 * Uint32Array.BYTES_PER_ELEMENT));
  readonly slots = new RelaySlots(this.#counts);
  readonly #waiting = new Map<number, (answer: Answer) => void>();
  #worker: Worker | undefined;
  #ids = 0;

  /** Rejects with the system's error. */
  async listen(protocol: 'tcp' | 'udp', at: Address, target: Target): Promise<Listener> {
    const worker = (this.#worker ??= this.#start());
    const id = ++this.#ids;
    const answer = await this.#ask(worker, { op: 'listen', id, protocol, at, target });
    if ('code' in answer) throw Object.assign(new Error(answer.message), { code: answer.code });
    return {
      port: answer.port,
      isOpen: () => this.#worker === worker,
      close: async () => {
        if (this.#worker === worker) await this.#ask(worker, { op: 'close', id: ++this.#ids, listener: id });
      },
    };
  }

  /** With all listeners, and what they pass on. */
  async close(): Promise<void> {
    await this.#worker?.terminate();
  }

  #start(): Worker {
    const worker = new Worker(new URL('build/agent/ports/proxy-worker.js', PROGRAM_ROOT), {
      workerData: this.#counts,
      name: 'published-ports',
    });
    worker.on('message', (answer: Answer) => {
      this.#waiting.get(answer.id)?.(answer);
      this.#waiting.delete(answer.id);
    });
    // Listeners are opened anew, in another thread.
    worker.on('error', () => undefined);
    worker.on('exit', () => {
      this.#worker = undefined;
      this.#counts.fill(0, 0, 1);
      for (const [id, answer] of this.#waiting) answer({ id, code: '', message: 'the relay has ended' });
      this.#waiting.clear();
    });
    return worker;
  }

  #ask(worker: Worker, order: Order): Promise<Answer> {
    return new Promise((resolve) => {
      this.#waiting.set(order.id, resolve);
      worker.postMessage(order, []);
    });
  }
}
