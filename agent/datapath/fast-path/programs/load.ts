/** Assembles the programs for this kernel and loads them. Each function returns a descriptor, or throws OverlaydError. */
import { loadProgram } from '../../../platform/io/bpf.ts';
import { cacheProgram } from './cache-program.ts';
import type { Hook } from './cache-program.ts';
import type { FastPathMaps } from './maps.ts';
import { probeProgram } from './probe-program.ts';
import { supportedTunnelKeySize } from './tunnel-key.ts';

export function loadCacheProgram(maps: FastPathMaps, hook: Hook): number {
  return loadProgram(
    `overlayd_${hook}`,
    cacheProgram(hook, { maps, tunnelKeySize: supportedTunnelKeySize() }),
  );
}

export function loadProbeProgram(maps: FastPathMaps): number {
  return loadProgram('overlayd_probe', probeProgram({ maps, tunnelKeySize: supportedTunnelKeySize() }));
}
