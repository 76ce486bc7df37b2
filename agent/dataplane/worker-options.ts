/** Start options of a worker and the messages it sends. Plain data, because it crosses threads. */

import type { RingShare } from '../io/uring.ts';
import type { CipherName } from './session-keys.ts';

/** Tuning values for latency, throughput and CPU, found by measuring; see loop-batch.ts. */
export interface LoopTuning {
  /** Frames read from one TAP before other work. */
  readonly tapBatch: number;
  /** Idle iterations before the worker blocks in poll. */
  readonly spin: number;
}

export const DEFAULT_TUNING: LoopTuning = { tapBatch: 64, spin: 0 };

export interface WorkerOptions {
  readonly io: 'batch' | 'dgram';
  readonly memory: WebAssembly.Memory;
  readonly control: SharedArrayBuffer;
  /** Signalled by the main thread after it wrote commands or requested a stop. */
  readonly eventFd: number;
  /** For TAPs at rest; of the batch loop alone. */
  readonly epollFd: number;
  /** For TAPs, of the batch loop alone; without it each frame is a system call. */
  readonly ring?: RingShare | undefined;
  /** Of PortBoard: the TAPs. */
  readonly board: SharedArrayBuffer;
  readonly receiveFd: number;
  readonly transmitFds: readonly number[];
  readonly addressFamily: 'udp4' | 'udp6';
  /** Seeds the core's hashes. */
  readonly seed: number;
  readonly tuning: LoopTuning;
  readonly cipher: CipherName;
  /** Of FlowFile. */
  readonly flowFd: number;
  /** Of SessionKeys. */
  readonly sessionKeys: SharedArrayBuffer;
}

export type WorkerMessage =
  | { readonly type: 'ready' }
  /** Events wait in the core's ring. */
  | { readonly type: 'events' }
  /** The kernel does not segment datagrams for some peer, so they are sent singly. Sent once. */
  | { readonly type: 'runs-refused'; readonly errno: number }
  /** The interface was deleted. */
  | { readonly type: 'tap-gone'; readonly port: number }
  /** The core trapped or the loop threw; the worker has ended. */
  | { readonly type: 'trap'; readonly message: string; readonly stack: string };
