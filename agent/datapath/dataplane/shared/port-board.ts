/**
 * A table in shared memory that passes TAP descriptors to a packet thread, whose event loop never runs. The
 * main thread writes the descriptor that each port should use. The packet thread adopts it between two loop
 * iterations, and writes back the descriptor that it uses.
 *
 * A descriptor is closed only when no packet thread uses it. Otherwise the kernel could reuse its number
 * while a packet thread still reads from it. The board holds the desired state rather than a queue of
 * changes, so a restarted packet thread sees the same state. Each packet thread slot has one board, which
 * outlives the packet thread.
 */
const GENERATION = 0;
const LIMIT = 1;
const HEADER_WORDS = 2;

export class PortBoard {
  readonly buffer: SharedArrayBuffer;
  readonly #words: Int32Array;
  readonly #ports: number;

  constructor(buffer: SharedArrayBuffer) {
    this.buffer = buffer;
    this.#words = new Int32Array(buffer);
    this.#ports = (this.#words.length - HEADER_WORDS) / 2;
  }

  static create(ports: number): PortBoard {
    return new PortBoard(new SharedArrayBuffer((HEADER_WORDS + 2 * ports) * 4));
  }

  // ── Main thread ──

  /**
   * Asks the packet thread to use a descriptor for a port, or to release the port's descriptor if `fd` is -1.
   */
  want(port: number, fd: number): void {
    Atomics.store(this.#words, HEADER_WORDS + port, fd + 1);
    if (port >= Atomics.load(this.#words, LIMIT)) Atomics.store(this.#words, LIMIT, port + 1);
    Atomics.add(this.#words, GENERATION, 1);
  }

  isHeld(port: number): boolean {
    return Atomics.load(this.#words, this.#heldAt(port)) !== 0;
  }

  /** Marks all descriptors as released. Call this after the packet thread has exited. */
  releaseAll(): void {
    for (let port = 0; port < this.limit; port++) Atomics.store(this.#words, this.#heldAt(port), 0);
  }

  // ── Packet thread ──

  /** A counter that increases with each call of `want`. */
  get generation(): number {
    return Atomics.load(this.#words, GENERATION);
  }

  /** The highest port index ever used, plus 1. */
  get limit(): number {
    return Atomics.load(this.#words, LIMIT);
  }

  /** The requested descriptor for a port, or -1. */
  wanted(port: number): number {
    return Atomics.load(this.#words, HEADER_WORDS + port) - 1;
  }

  /**
   * Reports the descriptor that the packet thread uses for a port, or -1. The thread must not use the
   * previous one afterwards.
   */
  hold(port: number, fd: number): void {
    Atomics.store(this.#words, this.#heldAt(port), fd + 1);
  }

  #heldAt(port: number): number {
    return HEADER_WORDS + this.#ports + port;
  }
}

/** The packet thread's callbacks for added and removed descriptors. They are never called per packet. */
export interface PortListener {
  /** True if the core knows the port. Until then the TAP is not read, because its frames would be dropped. */
  exists(port: number): boolean;
  take(port: number, fd: number): void;
  release(port: number, fd: number): void;
}

/** The packet thread's side of the board: it adopts and releases descriptors as the main thread requests. */
export class PortFollower {
  /** Descriptor of each port, or -1. */
  readonly fdOfPort: Int32Array;
  readonly #board: PortBoard;
  readonly #listener: PortListener;
  #generation = -1;
  #waiting = false;

  constructor(board: PortBoard, ports: number, listener: PortListener) {
    this.#board = board;
    this.#listener = listener;
    this.fdOfPort = new Int32Array(ports).fill(-1);
  }

  /**
   * Applies the board's changes. Call this between two iterations, when no queued output refers to a port.
   * `hasRunCommands` is true if the core has just run commands, which may have added a port that was waiting.
   */
  follow(hasRunCommands: boolean): void {
    const { generation } = this.#board;
    if (generation === this.#generation && !(hasRunCommands && this.#waiting)) return;
    this.#generation = generation;
    this.#waiting = false;
    const { limit } = this.#board;
    for (let port = 0; port < limit; port++) {
      const fd = this.#board.wanted(port);
      if (fd !== this.fdOfPort[port]) this.#change(port, fd);
    }
  }

  #change(port: number, fd: number): void {
    const former = this.fdOfPort[port] as number;
    if (former >= 0) {
      this.fdOfPort[port] = -1;
      this.#listener.release(port, former);
      this.#board.hold(port, -1);
    }
    if (fd < 0) return;
    if (!this.#listener.exists(port)) {
      this.#waiting = true;
      return;
    }
    this.#board.hold(port, fd);
    this.fdOfPort[port] = fd;
    this.#listener.take(port, fd);
  }
}
