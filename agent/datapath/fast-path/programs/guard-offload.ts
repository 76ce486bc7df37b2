/**
 * Keeps a container from changing its addresses after the lookup.
 *
 * A sender may leave a checksum unfinished, and name the place where the kernel or the network card must store it later. With a packet socket, a
 * container can name any place, such as its source address. The core finishes such a checksum before its guards look at the frame
 * (core-wasm/stages/parse/offload.ts), so the frame must be a miss.
 *
 * A program can read neither that place nor whether the checksum is unfinished. It learns both from the behaviour of two helpers.
 */
import { forIpVersion, forProtocol } from './parse.ts';
import { callOrDrop, missIf, readFrame, writeFrame } from './program.ts';
import type { Program } from './program.ts';
import { ETHERNET } from './packet-format.ts';
import { CHECKSUM, FRAME, transportHeader } from './variables.ts';

const CHECKSUM_SIZE = 2;

export function guardOffload(program: Program): void {
  const { asm } = program;
  forIpVersion(program, (ip) =>
    forProtocol(program, (transport) => {
      const transportOffset = ETHERNET.size + ip.size;
      const field = transportOffset + transport.checksum;
      const original = transportHeader(transport.checksum);
      // This helper changes a finished checksum, and leaves an unfinished one as it is.
      callOrDrop(program, 'l4_csum_replace', FRAME, field, 0, 1, CHECKSUM_SIZE);
      readFrame(program, CHECKSUM, field, CHECKSUM_SIZE);
      asm.load(2, 'r1', CHECKSUM);
      asm.load(2, 'r2', original);
      asm.when(
        ['r1', '==', 'r2'],
        () => requireChecksumFrom(program, transportOffset),
        () => writeFrame(program, field, original, CHECKSUM_SIZE),
      );
    }),
  );
}

/**
 * The kernel refuses to cut a frame before the start of its unfinished checksum, so the attempt leaves a correct frame unchanged. Any other frame
 * reaches the core truncated.
 */
function requireChecksumFrom(program: Program, offset: number): void {
  program.asm.call('skb_change_tail', FRAME, offset - 1, 0);
  missIf(program, ['r0', '==', 0]);
}
