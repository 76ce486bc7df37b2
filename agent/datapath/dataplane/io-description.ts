/** Describes the data path's I/O for status and doctor. */
import type { UdpSockets } from '../../platform/io/udp.ts';
import type { DataplaneOptions, OpenedTap } from './dataplane.ts';

export interface IoFacts {
  readonly taps: readonly OpenedTap[];
  readonly sockets: UdpSockets;
  /** io_uring is used for TAPs. */
  readonly hasUring: boolean;
  /** The error that prevents io_uring, if it was wanted but is not used. */
  readonly uringProblem: string | undefined;
  /** True if the kernel has refused UDP_SEGMENT for some peer. */
  readonly isGsoRefused: boolean;
}

/** Returns a description such as "batch (FFI, io_uring, TSO, USO, GRO)". */
export function describeIo(io: DataplaneOptions['io'], facts: IoFacts): string {
  if (io === 'dgram') return 'dgram (one packet a call, no offloads)';
  const parts = ['FFI'];
  if (facts.hasUring) parts.push('io_uring');
  if (facts.taps.every((tap) => tap.offload)) parts.push('TSO');
  if (facts.taps.every((tap) => tap.udpOffload)) parts.push('USO');
  if (facts.sockets.gro) parts.push('GRO');
  if (facts.isGsoRefused) parts.push('no UDP_SEGMENT');
  if (facts.uringProblem !== undefined) parts.push(`no io_uring: ${facts.uringProblem}`);
  return `batch (${parts.join(', ')})`;
}
