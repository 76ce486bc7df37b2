/**
 * Encodes table changes as 64-byte records and writes them to the core's command ring (layout:
 * core-exports.ts).
 *
 * The main thread is the only producer. A full ring never blocks it: further commands wait in a backlog until
 * the packet thread has made room. Commands always keep their order.
 */
import { constant } from '../shared/core.ts';
import type { Core } from '../shared/core.ts';
import type { CoreConstants } from '../shared/core-exports.ts';
import type { Command } from '../command.ts';
import type { OpenedTap, PortBinding, TableChange, TapSpec } from '../dataplane.ts';
import { encodeRow } from './rows.ts';
import { writeMac } from '../../../platform/io/mac.ts';
import { ipBytes } from '../../../platform/io/sockaddr.ts';

interface PortFacts extends Pick<OpenedTap, 'mtu' | 'offload' | 'udpOffload'> {
  readonly isNew?: boolean;
  readonly hasStrictMtu?: boolean;
}

/** Translates table changes into commands, using the op codes and flags of a loaded core. */
export class CommandEncoder {
  readonly #constants: CoreConstants;
  readonly #code = (name: string): number => constant(this.#constants, name);

  constructor(constants: CoreConstants) {
    this.#constants = constants;
  }

  change(change: TableChange): Command {
    return encodeRow(change, this.#code);
  }

  port(spec: TapSpec, { mtu, offload, udpOffload, isNew = false, hasStrictMtu = false }: PortFacts): Command {
    const flags =
      (hasStrictMtu ? constant(this.#constants, 'PORT_STRICT_MTU') : 0) |
      (isNew ? constant(this.#constants, 'PORT_NEW') : 0) |
      (spec.reflect ? constant(this.#constants, 'PORT_REFLECT') : 0) |
      (offload ? constant(this.#constants, 'PORT_OFFLOAD') : 0) |
      (udpOffload ? constant(this.#constants, 'PORT_USO') : 0);
    return {
      op: constant(this.#constants, 'OP_PORT_PUT'),
      flags,
      a: spec.port,
      b: spec.network,
      c: spec.macQuota,
      d: mtu,
    };
  }

  /**
   * The commands that set or remove a port's binding. Send them before the port itself, so that no frame
   * passes unchecked.
   */
  binding(port: number, binding: PortBinding | undefined): Command[] {
    const code = (name: string): number => constant(this.#constants, name);
    if (binding === undefined) return [{ op: code('OP_BINDING_DEL'), a: port }];
    const { mac, ips, isOpen } = binding;
    const flags = isOpen === true ? code('BINDING_UNGUARDED') : 0;
    return [
      ...ips.map((ip, position): Command => ({ op: code('OP_BINDING_IP'), a: port, b: position, ip })),
      { op: code('OP_BINDING_PUT'), flags, a: port, b: ips.length, mac },
    ];
  }

  announce(port: number, ip: string, mac: number): Command {
    return { op: constant(this.#constants, 'OP_ANNOUNCE'), a: port, ip, mac };
  }

  solicit(network: number, ip: string, mac: number): Command {
    return { op: constant(this.#constants, 'OP_SOLICIT'), a: network, ip, mac };
  }

  portGone(port: number): Command {
    return { op: constant(this.#constants, 'OP_PORT_DEL'), a: port };
  }

  /** The command that copies a MAC of a local port into the core of a dry run. */
  localMac(network: number, mac: number, port: number): Command {
    const flags = constant(this.#constants, 'FDB_LOCAL');
    return { op: constant(this.#constants, 'OP_FDB_PUT'), flags, a: network, b: port, mac };
  }

  localIpGone(network: number, ip: string, mac: number): Command {
    const flags = constant(this.#constants, 'NEIGHBOUR_LOCAL');
    return { op: constant(this.#constants, 'OP_NEIGHBOUR_DEL'), flags, a: network, ip, mac };
  }

  localMacGone(network: number, mac: number): Command {
    const flags = constant(this.#constants, 'FDB_LOCAL');
    return { op: constant(this.#constants, 'OP_FDB_DEL'), flags, a: network, mac };
  }
}

const RECORD = {
  op: 0,
  flags: 2,
  a: 4,
  b: 8,
  c: 12,
  mac: 16,
  ip: 24,
  d: 40,
  sequence: 44,
  client: 48,
} as const;
const RETRY_MS = 1;

/** The parts of a core that the command and event rings need. */
export type RingCore = Pick<Core, 'constants'> & { readonly memory: Pick<Core['memory'], 'buffer'> };

/** The producer's end of the packet thread's command ring. */
export class CommandRing {
  readonly #view: DataView;
  readonly #words: Int32Array;
  readonly #base: number;
  readonly #slots: number;
  readonly #size: number;
  readonly #head: number;
  readonly #tail: number;
  readonly #wake: () => void;
  #backlog: Command[] = [];
  #sequence = 0;
  #timer: NodeJS.Timeout | undefined;

  /** `wake` is called after records were written. */
  constructor({ memory, constants }: RingCore, wake: () => void) {
    this.#view = new DataView(memory.buffer);
    this.#words = new Int32Array(memory.buffer);
    this.#base = constant(constants, 'COMMAND_RING');
    this.#slots = constant(constants, 'COMMAND_SLOTS');
    this.#size = constant(constants, 'COMMAND_SIZE');
    this.#head = constant(constants, 'COMMAND_HEAD') >>> 2;
    this.#tail = constant(constants, 'COMMAND_TAIL') >>> 2;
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
    return ((Atomics.load(this.#words, this.#tail) - sequence) | 0) >= 0;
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
    const head = Atomics.load(this.#words, this.#head) >>> 0;
    const tail = Atomics.load(this.#words, this.#tail) >>> 0;
    const room = this.#slots - ((head - tail) >>> 0);
    const count = Math.min(room, this.#backlog.length);
    for (let i = 0; i < count; i++) this.#write((head + i) >>> 0, this.#backlog[i] as Command);
    if (count > 0) {
      Atomics.store(this.#words, this.#head, (head + count) | 0);
      this.#backlog = this.#backlog.slice(count);
      this.#wake();
    }
    if (this.#backlog.length === 0 || this.#timer !== undefined) return;
    this.#timer = setTimeout(() => {
      this.#timer = undefined;
      this.#writeBacklog();
    }, RETRY_MS);
  }

  #write(counter: number, command: Command): void {
    const at = this.#base + (counter & (this.#slots - 1)) * this.#size;
    const view = this.#view;
    for (let offset = 0; offset < this.#size; offset += 4) view.setUint32(at + offset, 0, true);
    view.setUint16(at + RECORD.op, command.op, true);
    view.setUint16(at + RECORD.flags, command.flags ?? 0, true);
    view.setUint32(at + RECORD.a, command.a ?? 0, true);
    view.setUint32(at + RECORD.b, command.b ?? 0, true);
    view.setUint32(at + RECORD.c, command.c ?? 0, true);
    if (command.mac !== undefined) writeMac(view, at + RECORD.mac, command.mac);
    if (command.ip !== undefined || command.raw !== undefined)
      writeBytes(view, at + RECORD.ip, command.raw ?? ipBytes(command.ip ?? ''));
    if (command.client !== undefined) writeBytes(view, at + RECORD.client, ipBytes(command.client));
    view.setUint32(at + RECORD.d, command.d ?? 0, true);
    view.setUint32(at + RECORD.sequence, (this.#sequence = (this.#sequence + 1) >>> 0), true);
  }
}

function writeBytes(view: DataView, at: number, bytes: Uint8Array): void {
  for (let i = 0; i < bytes.length; i++) view.setUint8(at + i, bytes[i] as number);
}
