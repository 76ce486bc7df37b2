/** The stages that a batch passes after it was read. dispatcher.ts says which thread runs each of them. */
import { CipherTask } from '../shared/batch-queues.ts';
import type { CoreExports } from '../shared/core-exports.ts';
import type { Cipher } from './cipher.ts';
import { Output } from './output.ts';
import type { ThreadParts } from './thread-parts.ts';

/** The stages that an assistant can run. They touch only the selected batch, and decide nothing. */
export interface AssistantStages {
  select(batch: number): void;
  runCipher(task: number): void;
  output(): void;
  /** True if a send or a write of the output has failed. */
  hasFailures(): boolean;
}

/** The packet thread's further stages. core-exports.ts describes those without a comment. */
export interface Stages extends AssistantStages {
  queueEncrypted(messages: number): number;
  /** Decides the received messages. Returns false if the output must be flushed before it can go on. */
  decide(messages: number): boolean;
  encryptJobs(): number;
  outputKinds(): number;
  beginOutput(): void;
  endBatch(): void;
}

const MUST_FLUSH = 1;

export class CoreStages implements Stages {
  readonly #core: CoreExports;
  readonly #cipher: Cipher;
  readonly #output: Output;
  #offset = 0;

  constructor(parts: ThreadParts) {
    this.#core = parts.core.exports;
    this.#cipher = parts.cipher;
    this.#output = new Output(parts);
  }

  /** The distance of the selected batch from batch 0 in the core's memory, in bytes. */
  get offset(): number {
    return this.#offset;
  }

  select(batch: number): void {
    this.#offset = this.#core.selectBatch(batch);
  }

  runCipher(task: number): void {
    if (task === CipherTask.encrypt) this.#cipher.encrypt(this.#core.encryptJobs(), this.#offset);
    else this.#cipher.decrypt(this.#core.decryptJobs(), this.#offset);
  }

  output(): void {
    this.#output.run(this.#offset);
  }

  hasFailures(): boolean {
    return this.#core.outputHasFailures() !== 0;
  }

  queueEncrypted(messages: number): number {
    return this.#core.queueEncrypted(messages);
  }

  decide(messages: number): boolean {
    return this.#core.fromTunnel(messages) !== MUST_FLUSH;
  }

  encryptJobs(): number {
    return this.#core.encryptJobs();
  }

  outputKinds(): number {
    return this.#core.outputKinds();
  }

  beginOutput(): void {
    this.#core.beginOutput();
  }

  endBatch(): void {
    this.#core.endBatch();
  }
}
