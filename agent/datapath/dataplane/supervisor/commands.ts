/**
 * Builds the commands for ports, and writes commands to the core's ring (core-wasm/rows/records.ts).
 *
 * The main thread is the only producer. A full ring never blocks it: further commands wait in a backlog until
 * the packet thread has made room. Commands always keep their order.
 */
import {
  BINDING_FORMER_RANGE,
  BINDING_UNGUARDED,
  COMMAND_HEAD,
  COMMAND_SLOTS,
  COMMAND_TAIL,
  OP_BINDING_DEL,
  OP_BINDING_IP,
  OP_BINDING_PUT,
  OP_PORT_PUT,
  PORT_NEW,
  PORT_OFFLOAD,
  PORT_REFLECT,
  PORT_STRICT_MTU,
  PORT_USO,
} from '../shared/core-abi.ts';
import type { Core } from '../shared/core.ts';
import type { Command } from '../shared/core-abi.ts';
import type { OpenedTap, PortBinding, TapSpec } from '../dataplane.ts';
import { writeCommand } from '../shared/records.ts';

interface PortFacts extends Pick<OpenedTap, 'mtu' | 'offload' | 'udpOffload'> {
  readonly isNew?: boolean;
  readonly hasStrictMtu?: boolean;
}

export function portCommand(
  spec: TapSpec,
  { mtu, offload, udpOffload, isNew = false, hasStrictMtu = false }: PortFacts,
): Command {
  const flags =
    (hasStrictMtu ? PORT_STRICT_MTU : 0) |
    (isNew ? PORT_NEW : 0) |
    (spec.reflect ? PORT_REFLECT : 0) |
    (offload ? PORT_OFFLOAD : 0) |
    (udpOffload ? PORT_USO : 0);
  return {
    op: OP_PORT_PUT,
    flags,
    port: spec.port,
    network: spec.network,
    macQuota: spec.macQuota,
    mtu,
  };
}

/**
 * The commands that set or remove a port's binding. Send them before the port itself, so that no frame
 * passes unchecked.
 */
export function bindingCommands(port: number, binding: PortBinding | undefined): Command[] {
  if (binding === undefined) return [{ op: OP_BINDING_DEL, port }];
  const { mac, ips, isOpen, hasFormerRange } = binding;
  const flags =
    (isOpen === true ? BINDING_UNGUARDED : 0) | (hasFormerRange === true ? BINDING_FORMER_RANGE : 0);
  return [
    ...ips.map((ip, position): Command => ({ op: OP_BINDING_IP, port, position, ip })),
    { op: OP_BINDING_PUT, flags, port, count: ips.length, mac },
  ];
}

const RETRY_MS = 1;
/** The indexes of 32-bit words. */
const HEAD = COMMAND_HEAD >>> 2;
const TAIL = COMMAND_TAIL >>> 2;

/** The producer's end of the packet thread's command ring. */
export class CommandRing {
  readonly #core: Core;
  readonly #words: Int32Array;
  readonly #wake: () => void;
  #backlog: Command[] = [];
  #sequence = 0;
  #timer: NodeJS.Timeout | undefined;

  /** `wake` is called after records were written. */
  constructor(core: Core, wake: () => void) {
    this.#core = core;
    this.#words = new Int32Array(core.memory.buffer);
    this.#wake = wake;
  }

  /** The number of commands that wait for room in the ring. */
  get waiting(): number {
    return this.#backlog.length;
  }

  /** Sequence number of the last command that was pushed. */
  get last(): number {
    return (this.#sequence + this.#backlog.length) >>> 0;
  }

  /** True once the packet thread has applied or rejected the command with this sequence number. */
  hasTaken(sequence: number): boolean {
    // Sequence numbers start at 1, so the tail equals the number of the last command that the packet thread
    // took.
    return ((Atomics.load(this.#words, TAIL) - sequence) | 0) >= 0;
  }

  push(commands: readonly Command[]): void {
    if (commands.length === 0) return;
    this.#backlog = this.#backlog.length === 0 ? [...commands] : this.#backlog.concat(commands);
    this.#writeBacklog();
  }

  /** Discards the backlog and stops the retry timer. */
  close(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#backlog = [];
  }

  #writeBacklog(): void {
    const head = Atomics.load(this.#words, HEAD) >>> 0;
    const tail = Atomics.load(this.#words, TAIL) >>> 0;
    const room = COMMAND_SLOTS - ((head - tail) >>> 0);
    const count = Math.min(room, this.#backlog.length);
    for (let i = 0; i < count; i++) {
      this.#sequence = (this.#sequence + 1) >>> 0;
      writeCommand(this.#core, head + i, this.#backlog[i] as Command, this.#sequence);
    }
    if (count > 0) {
      Atomics.store(this.#words, HEAD, (head + count) | 0);
      this.#backlog = this.#backlog.slice(count);
      this.#wake();
    }
    if (this.#backlog.length === 0 || this.#timer !== undefined) return;
    this.#timer = setTimeout(() => {
      this.#timer = undefined;
      this.#writeBacklog();
    }, RETRY_MS);
  }
}
