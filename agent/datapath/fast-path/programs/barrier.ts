/**
 * The memory barrier of the programs. look-up.ts explains where they need it, and kernel-row.ts does alike.
 *
 * x86-64 keeps loads in order, so its programs have no barriers. arm64 may reorder any two loads from
 * different addresses. eBPF has no barrier instruction, but an atomic operation that returns the old value is
 * fully ordered (Documentation/atomic_t.txt). The arm64 compiler of the kernel translates it to LDADDAL, or
 * to a loop that ends with DMB ISH, and knows it since Linux 5.18. An atomic addition without a result orders
 * nothing.
 */
import { OverlaydError } from '../../../platform/base/errors.ts';
import { Assembler } from '../../../platform/io/bpf/bpf-assembler.ts';
import type { Address } from '../../../platform/io/bpf/bpf-assembler.ts';
import { loadProgram } from '../../../platform/io/bpf/bpf.ts';
import { close } from '../../../platform/io/libc.ts';
import type { Program } from './program.ts';
import { BARRIER } from './variables.ts';

/** `arch` is a value of `process.arch`. */
export function needsBarriers(arch: string): boolean {
  return arch !== 'x64';
}

/**
 * Completes all earlier loads before any later one. The operation is on a variable of this CPU and not on the
 * entry, because a write to the entry would take its cache line from all other CPUs. Overwrites r1.
 */
export function barrier({ asm, hasBarriers }: Program): void {
  if (hasBarriers) addZero(asm, BARRIER);
}

function addZero(asm: Assembler, address: Address): void {
  asm.set('r1', '=', 0);
  asm.atomicFetchAdd(address, 'r1');
}

/**
 * Throws OverlaydError if the kernel lacks the operation. Call it after another program has loaded, so that
 * missing rights are not the cause.
 */
export function checkBarriers(): void {
  const asm = new Assembler();
  const word: Address = ['r10', -8];
  asm.store(8, word, 0);
  addZero(asm, word);
  asm.exit(0);
  try {
    close(loadProgram('overlayd_trial', asm.assemble()));
  } catch (cause) {
    throw new OverlaydError(
      'OVL_BPF',
      `this kernel has no eBPF memory barrier, which the programs need on ${process.arch}`,
      { hint: 'Upgrade the kernel to Linux 5.18 or newer.', cause },
    );
  }
}
