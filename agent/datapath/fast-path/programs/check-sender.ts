/**
 * Keeps a container from changing its addresses or ports after the lookup.
 *
 * A sender may leave a checksum unfinished, and name the place where the kernel or the network card must store it later. With a packet socket or a
 * TAP, the sender can name any place, such as the source address or the destination port. The core finishes such a checksum before its guards look
 * at the frame (core-wasm/stages/parse/offload.ts), but a program cannot read the place.
 *
 * The programs therefore forward a container's frame only if it belongs to an IP socket, for which the kernel itself chooses the place.
 */
import { SKB, SOCKET } from '../../../platform/io/bpf.ts';
import { AF_INET, AF_INET6 } from '../../../platform/io/libc.ts';
import { missIf } from './program.ts';
import type { Program } from './program.ts';
import { FRAME } from './variables.ts';

export function checkSender(program: Program): void {
  const { asm } = program;
  asm.load(8, 'r1', [FRAME, SKB.socket]);
  missIf(program, ['r1', '==', 0]);
  asm.load(4, 'r1', ['r1', SOCKET.family]);
  asm.when(['r1', '!=', AF_INET], () => missIf(program, ['r1', '!=', AF_INET6]));
}
