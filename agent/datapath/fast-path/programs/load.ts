/**
 * Assembles the programs for this machine and loads them. Each function returns a descriptor, or throws
 * OverlaydError.
 */
import { Assembler } from '../../../platform/io/bpf/bpf-assembler.ts';
import { loadProgram } from '../../../platform/io/bpf/bpf.ts';
import { checkBarriers, needsBarriers } from './barrier.ts';
import { cacheProgram } from './cache-program.ts';
import type { Hook } from './cache-program.ts';
import type { FastPathMaps } from './maps.ts';
import { probeProgram } from './probe-program.ts';
import type { ProgramOptions } from './program.ts';
import { supportedTunnelKeySize } from './tunnel-key.ts';

export function loadCacheProgram(maps: FastPathMaps, hook: Hook): number {
  const asm = new Assembler();
  return loadProgram(`overlayd_${hook}`, cacheProgram(hook, optionsFor(maps), asm), asm);
}

export function loadProbeProgram(maps: FastPathMaps): number {
  const asm = new Assembler();
  return loadProgram('overlayd_probe', probeProgram(optionsFor(maps), asm), asm);
}

function optionsFor(maps: FastPathMaps): ProgramOptions {
  const options = { maps, tunnelKeySize: supportedTunnelKeySize(), hasBarriers: needsBarriers(process.arch) };
  if (options.hasBarriers) checkBarriers();
  return options;
}
