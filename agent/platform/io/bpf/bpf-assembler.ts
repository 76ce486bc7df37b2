/**
 * An assembler for the eBPF instructions that overlayd's programs use (RFC 9669), for little-endian machines.
 *
 * A program starts with the packet's context in r1, and returns r0. A helper takes its arguments in r1 to r5,
 * overwrites them, and returns its result in r0. It preserves r6 to r9. r10 points to the end of the stack.
 */

export type Register = `r${0 | 1 | 2 | 3 | 4 | 5 | 6 | 7 | 8 | 9 | 10}`;
/** A number has 32 bits, and is sign-extended to 64. */
export type Operand = Register | number;
/** The size of a load or store in bytes. */
export type Width = 1 | 2 | 4 | 8;
export type Address = readonly [base: Register, offset: number];
/** An unsigned comparison. `&` holds if both sides have a bit in common. */
export type Condition = readonly [left: Register, comparison: keyof typeof COMPARISONS, right: Operand];

export const INSTRUCTION_SIZE = 8;

/** The kernel's numbers for its helper functions; bpf-helpers(7). */
const HELPERS = {
  map_lookup_elem: 1,
  ktime_get_ns: 5,
  skb_store_bytes: 9,
  l3_csum_replace: 10,
  l4_csum_replace: 11,
  skb_get_tunnel_key: 20,
  skb_set_tunnel_key: 21,
  redirect: 23,
  skb_load_bytes: 26,
  csum_diff: 28,
  skb_change_type: 32,
  skb_change_head: 43,
  redirect_peer: 155,
} as const;

const CLASS = { load: 0x01, storeNumber: 0x02, store: 0x03, jump: 0x05, alu64: 0x07 } as const;
const MODE = { memory: 0x60, atomic: 0xc0 } as const;
const WIDTHS = { 1: 0x10, 2: 0x08, 4: 0x00, 8: 0x18 } as const;
const SOURCE_IS_REGISTER = 0x08;
const ATOMIC_FETCH = 0x01;
const OPERATIONS = {
  '+=': 0x00,
  '-=': 0x10,
  '*=': 0x20,
  '|=': 0x40,
  '&=': 0x50,
  '<<=': 0x60,
  '>>=': 0x70,
  '%=': 0x90,
  '^=': 0xa0,
  '=': 0xb0,
} as const;
const COMPARISONS = {
  '==': 0x10,
  '>': 0x20,
  '>=': 0x30,
  '&': 0x40,
  '!=': 0x50,
  '<': 0xa0,
  '<=': 0xb0,
} as const;
const OPCODE = { jump: 0x05, loadWide: 0x18, call: 0x85, exit: 0x95, toBigEndian: 0xdc } as const;
/** The meanings that the 64 bits of a wide load can have. */
const WIDE = { number: 0, map: 1, mapValue: 2 } as const;
const ARGUMENT_REGISTERS = ['r1', 'r2', 'r3', 'r4', 'r5'] as const;

/** The target of jumps. The name appears only in error messages. */
export class Label {
  readonly name: string;

  constructor(name: string) {
    this.name = name;
  }
}

interface Instruction {
  readonly opcode: number;
  readonly destination?: Register;
  readonly source?: number;
  readonly offset?: number | Label;
  readonly immediate?: number;
}

const numberOf = (register: Register): number => Number(register.slice(1));

export class Assembler {
  readonly #instructions: Instruction[] = [];
  readonly #positions = new Map<Label, number>();
  readonly #steps: { readonly name: string; readonly position: number }[] = [];

  /**
   * The instructions from here on belong to the step with this name, which an error of the verifier then
   * quotes.
   */
  step(name: string): void {
    this.#steps.push({ name, position: this.#instructions.length });
  }

  stepAt(instruction: number): string | undefined {
    return this.#steps.findLast(({ position }) => position <= instruction)?.name;
  }

  /** An assignment or arithmetic with 64 bits, such as `set('r1', '+=', 14)`. */
  set(destination: Register, operation: keyof typeof OPERATIONS, operand: Operand): void {
    this.#emitWith(operand, { opcode: CLASS.alu64 | OPERATIONS[operation], destination });
  }

  /** Converts the low bits of a register between host and network byte order, and clears the others. */
  swapBytes(bits: 16 | 32, destination: Register): void {
    this.#instructions.push({ opcode: OPCODE.toBigEndian, destination, immediate: bits });
  }

  /** Assigns a number that needs more than 31 bits. */
  setWide(destination: Register, value: bigint): void {
    this.#emitWide(destination, WIDE.number, Number(value & 0xffff_ffffn), Number(value >> 32n));
  }

  /** Assigns a map, as the argument of a helper. */
  setMap(destination: Register, mapFd: number): void {
    this.#emitWide(destination, WIDE.map, mapFd, 0);
  }

  /** Assigns the address of the value of an array map that has one element. */
  setMapValue(destination: Register, mapFd: number): void {
    this.#emitWide(destination, WIDE.mapValue, mapFd, 0);
  }

  load(width: Width, destination: Register, [base, offset]: Address): void {
    const opcode = CLASS.load | MODE.memory | WIDTHS[width];
    this.#instructions.push({ opcode, destination, source: numberOf(base), offset });
  }

  /** The verifier accepts only a register as the value for a field of the context. */
  store(width: Width, [destination, offset]: Address, value: Operand): void {
    const opcode = MODE.memory | WIDTHS[width];
    this.#instructions.push(
      typeof value === 'number'
        ? { opcode: opcode | CLASS.storeNumber, destination, offset, immediate: value }
        : { opcode: opcode | CLASS.store, destination, offset, source: numberOf(value) },
    );
  }

  /** Adds to a 64-bit number in memory. */
  atomicAdd(address: Address, amount: Register): void {
    this.#emitAtomic(OPERATIONS['+='], address, amount);
  }

  /** Like `atomicAdd`, and assigns the number's old value to `amount`. */
  atomicFetchAdd(address: Address, amount: Register): void {
    this.#emitAtomic(OPERATIONS['+='] | ATOMIC_FETCH, address, amount);
  }

  /** Makes the label refer to the next instruction. */
  place(label: Label): void {
    if (this.#positions.has(label)) throw new Error(`the label "${label.name}" is placed twice`);
    this.#positions.set(label, this.#instructions.length);
  }

  jump(target: Label): void {
    this.#instructions.push({ opcode: OPCODE.jump, offset: target });
  }

  jumpIf([destination, comparison, right]: Condition, target: Label): void {
    this.#emitWith(right, { opcode: CLASS.jump | COMPARISONS[comparison], destination, offset: target });
  }

  /** Runs the instructions of `body` if the condition holds, and otherwise those of `otherwise`. */
  when(condition: Condition, body: () => void, otherwise?: () => void): void {
    const [holds, end] = [new Label('condition holds'), new Label('end of condition')];
    this.jumpIf(condition, holds);
    otherwise?.();
    if (!this.#isAfterJumpOrExit()) this.jump(end);
    this.place(holds);
    body();
    this.place(end);
  }

  /** Assigns the arguments to r1, r2 and so on, in this order, and calls the helper. */
  call(helper: keyof typeof HELPERS, ...values: readonly (Operand | Address)[]): void {
    for (const [i, register] of ARGUMENT_REGISTERS.entries()) {
      const value = values[i];
      if (value === undefined || value === register) continue;
      const source = typeof value === 'object' ? value[0] : value;
      const earlier = ARGUMENT_REGISTERS.slice(0, i).findIndex((other) => other === source);
      if (earlier >= 0 && values[earlier] !== source)
        throw new Error(`${source} is overwritten before it becomes argument ${i + 1} of ${helper}`);
      this.set(register, '=', source);
      if (typeof value === 'object') this.set(register, '+=', value[1]);
    }
    this.#instructions.push({ opcode: OPCODE.call, immediate: HELPERS[helper] });
  }

  /** Ends the program with the result, or without one with the value of r0. */
  exit(result?: number): void {
    if (result !== undefined) this.set('r0', '=', result);
    this.#instructions.push({ opcode: OPCODE.exit });
  }

  assemble(): Uint8Array {
    const view = new DataView(new ArrayBuffer(this.#instructions.length * INSTRUCTION_SIZE));
    for (const [position, instruction] of this.#instructions.entries()) {
      const { opcode, destination = 'r0', source = 0, offset = 0, immediate = 0 } = instruction;
      const at = position * INSTRUCTION_SIZE;
      view.setUint8(at, opcode);
      view.setUint8(at + 1, numberOf(destination) | (source << 4));
      view.setInt16(at + 2, offset instanceof Label ? this.#positionOf(offset) - position - 1 : offset, true);
      view.setInt32(at + 4, immediate, true);
    }
    return new Uint8Array(view.buffer);
  }

  #positionOf(label: Label): number {
    const position = this.#positions.get(label);
    if (position === undefined) throw new Error(`the label "${label.name}" is never placed`);
    return position;
  }

  /**
   * True if no path leads to the next instruction. The verifier rejects a program with an unreachable
   * instruction.
   */
  #isAfterJumpOrExit(): boolean {
    const last = this.#instructions.at(-1)?.opcode;
    const isTarget = [...this.#positions.values()].includes(this.#instructions.length);
    return (last === OPCODE.jump || last === OPCODE.exit) && !isTarget;
  }

  #emitWith(operand: Operand, instruction: Instruction): void {
    this.#instructions.push(
      typeof operand === 'number'
        ? { ...instruction, immediate: operand }
        : { ...instruction, opcode: instruction.opcode | SOURCE_IS_REGISTER, source: numberOf(operand) },
    );
  }

  #emitAtomic(operation: number, [destination, offset]: Address, operand: Register): void {
    const opcode = CLASS.store | MODE.atomic | WIDTHS[8];
    this.#instructions.push({ opcode, destination, offset, source: numberOf(operand), immediate: operation });
  }

  #emitWide(destination: Register, source: number, low: number, high: number): void {
    this.#instructions.push({ opcode: OPCODE.loadWide, destination, source, immediate: low });
    this.#instructions.push({ opcode: 0, immediate: high });
  }
}
