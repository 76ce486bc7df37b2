/**
 * The tc filters that join the host end of a container's veth pair to the container's TAP, like a cable. They
 * take every frame that arrives on either interface, so the container cannot reach this host's network stack
 * there. They also drop the frames that this host's stack sends through either interface, such as MLD
 * reports.
 *
 * The programs use no maps, and the filters outlive the daemon. A later run therefore needs no CAP_BPF to use
 * them.
 */
import { SKB, loadProgram } from './bpf.ts';
import { Assembler, Label } from './bpf-assembler.ts';
import { TC_ACT, isSameFilter, listFilters, ownFilter } from './tc.ts';
import type { OwnFilter } from './tc.ts';

/** The MAC of every host end. A container never has it as a destination, so it need not be unique. */
export const HOST_END_MAC = 0xfeff_ffff_ffff;

/**
 * The flow cache has the priority before this one, so these filters get the frames that it did not forward.
 */
const PRIORITY = 4790;
const PACKET_OTHERHOST = 3;
const SOURCE_MAC_OFFSET = 6;
const MAC_SIZE = 6;

/** The interface indexes of an endpoint on this host. */
export interface VethIndexes {
  readonly hostEnd: number;
  readonly tap: number;
}

interface VethFilter extends OwnFilter {
  readonly program: () => Uint8Array;
}

/** Attaches the filters, or replaces them. Call it before the interfaces are up. Throws OverlaydError. */
export function attachVethFilters(indexes: VethIndexes): void {
  for (const { attach } of vethFilters(indexes)) attach();
}

/** Throws OverlaydError. */
export function hasVethFilters(indexes: VethIndexes): boolean {
  return vethFilters(indexes).every((own) =>
    listFilters(own.ifindex, own.direction).some((listed) => isSameFilter(own, listed)),
  );
}

export function vethFilters({ hostEnd, tap }: VethIndexes): VethFilter[] {
  const filters = [
    { ifindex: hostEnd, direction: 'ingress', name: 'ovl_to_tap', program: () => toTap(tap) },
    { ifindex: hostEnd, direction: 'egress', name: 'ovl_veth_guard', program: dropFromHostEnd },
    { ifindex: tap, direction: 'ingress', name: 'ovl_to_veth', program: () => toContainer(hostEnd) },
    { ifindex: tap, direction: 'egress', name: 'ovl_tap_guard', program: () => passOnlyFrom(hostEnd) },
  ] as const;
  return filters.map(({ name, program, ...hook }) => ({
    ...ownFilter({ ...hook, priority: PRIORITY }, name, () => loadProgram(name, program())),
    program,
  }));
}

/**
 * True if a kernel with this release drops a frame that is redirected to the ingress of an interface with a
 * smaller MTU. Linux 5.12 removed that check.
 */
export function redirectChecksMtu(release: string): boolean {
  const [major = 0, minor = 0] = release.split('.').map((part) => Number.parseInt(part, 10));
  return major < 5 || (major === 5 && minor < 12);
}

/** Queues the container's frame on the TAP, where the packet loop reads it. */
function toTap(tap: number): Uint8Array {
  const code = new Assembler();
  code.call('redirect', tap, 0);
  code.exit();
  return code.assemble();
}

/**
 * Passes a frame that the packet loop wrote to the container.
 *
 * The TAP has the container's MAC, so the kernel has already classified the frames for that MAC and for
 * groups. These frames go straight to the container end. That saves a queue, and the container receives
 * frames above its own MTU as it would on a TAP, unless `redirectChecksMtu`. Frames for other MACs are sent
 * through the host end, so that the container end classifies them.
 */
function toContainer(hostEnd: number): Uint8Array {
  const code = new Assembler();
  code.load(4, 'r2', ['r1', SKB.packetType]);
  code.when(
    ['r2', '!=', PACKET_OTHERHOST],
    () => code.call('redirect_peer', hostEnd, 0),
    () => code.call('redirect', hostEnd, 0),
  );
  code.exit();
  return code.assemble();
}

/** Drops all frames but those that were redirected from the interface with this index. */
export function passOnlyFrom(ifindex: number): Uint8Array {
  const code = new Assembler();
  code.load(4, 'r2', ['r1', SKB.ingressIfindex]);
  code.when(['r2', '==', ifindex], () => code.exit(TC_ACT.next));
  code.exit(TC_ACT.drop);
  return code.assemble();
}

/**
 * Drops the frames whose source is HOST_END_MAC. The test of `passOnlyFrom` would not do here: the flow cache
 * redirects frames from the host link to the host end, and those that this host sent there have no ingress
 * interface either.
 */
function dropFromHostEnd(): Uint8Array {
  const code = new Assembler();
  const pass = new Label('pass');
  const source = ['r10', -8] as const;
  code.store(8, source, 0);
  code.call('skb_load_bytes', 'r1', SOURCE_MAC_OFFSET, source, MAC_SIZE);
  code.load(8, 'r1', source);
  code.setWide('r2', macAsLoadedWord(HOST_END_MAC));
  code.jumpIf(['r1', '!=', 'r2'], pass);
  code.exit(TC_ACT.drop);
  code.place(pass);
  code.exit(TC_ACT.next);
  return code.assemble();
}

/** The value that a little-endian load of eight bytes gives for a MAC that is followed by zeros. */
function macAsLoadedWord(mac: number): bigint {
  const bytes = Buffer.alloc(8);
  bytes.writeUIntBE(mac, 0, MAC_SIZE);
  return bytes.readBigUInt64LE();
}
