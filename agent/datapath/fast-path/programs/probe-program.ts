/**
 * The program at the ingress of the punt TAP. It sends the core's probes through the vxlan device, with VNI
 * 0, to the address that is their inner IPv6 destination. It uses no cache entry, so neither a full cache nor
 * a packet capture makes a probe fail.
 */
import { Assembler } from '../../../platform/io/bpf/bpf-assembler.ts';
import { TC_ACT } from '../../../platform/io/bpf/tc.ts';
import { ETHERNET, IPV6, MAPPED_ADDRESS } from './packet-format.ts';
import { readFrame, writeProgram } from './program.ts';
import type { Program, ProgramOptions } from './program.ts';
import { sendToPeer } from './tunnel-key.ts';
import { ipHeader } from './variables.ts';

export function probeProgram(options: ProgramOptions, asm = new Assembler()): Uint8Array {
  writeProgram(asm, options, sendProbe, () => asm.exit(TC_ACT.drop));
  return asm.assemble();
}

function sendProbe(program: Program): void {
  program.asm.step('send');
  readFrame(program, ipHeader(), ETHERNET.size, IPV6.size);
  sendToPeer(program, ipHeader(IPV6.addresses + MAPPED_ADDRESS.size));
}
