/**
 * Reads and writes a frame's tunnel key, through which a vxlan device in external mode reports and learns the
 * outer header. Both address families are handled when the program runs. include/uapi/linux/bpf.h, struct
 * bpf_tunnel_key.
 */
import { Assembler, Label } from '../../../platform/io/bpf/bpf-assembler.ts';
import type { Address } from '../../../platform/io/bpf/bpf-assembler.ts';
import { loadProgram, testRun } from '../../../platform/io/bpf/bpf.ts';
import { close } from '../../../platform/io/libc.ts';
import { TUNNEL } from './maps.ts';
import { ETHERNET, MAPPED_ADDRESS } from './packet-format.ts';
import { callOrDrop, clear, copy, loadFromMap, plus, wordOffsets } from './program.ts';
import type { Program, TunnelKeySize } from './program.ts';
import { FRAME, TUNNEL_KEY_AREA_SIZE, tunnelKey } from './variables.ts';

/** The VNI and IPv4 addresses are in host byte order. */
const TUNNEL_KEY = { vni: 0, remoteAddress: 4, ttl: 21, localAddress: 28 } as const;
const [BPF_F_TUNINFO_IPV6, BPF_F_DONT_FRAGMENT] = [1, 4];
const [SIZE_WITH_LOCAL_ADDRESS, SIZE_WITHOUT_LOCAL_ADDRESS] = [44, 28] as const;
const OUTER_TTL = 64;
/** Bytes 8 to 11 of an IPv4-mapped address, as a little-endian number. */
const MAPPED_MARKER_WORD = 0xffff_0000n;

/**
 * Stores the outer source address of a received frame in `sender`, which must be zero, and its VNI in `vni`.
 */
export function readTunnelKey(program: Program, sender: Address, vni: Address): void {
  const { asm } = program;
  const remote = tunnelKey(TUNNEL_KEY.remoteAddress);
  // The helper fails if the frame came over the other address family.
  asm.call('skb_get_tunnel_key', FRAME, tunnelKey(), SIZE_WITHOUT_LOCAL_ADDRESS, 0);
  asm.when(
    ['r0', '==', 0],
    () => {
      asm.store(2, plus(sender, MAPPED_ADDRESS.marker), 0xffff);
      copySwapped(program, plus(sender, MAPPED_ADDRESS.ipv4), remote);
    },
    () => {
      callOrDrop(
        program,
        'skb_get_tunnel_key',
        FRAME,
        tunnelKey(),
        SIZE_WITHOUT_LOCAL_ADDRESS,
        BPF_F_TUNINFO_IPV6,
      );
      // An IPv6 sender must not pass for an IPv4 peer by using its mapped address.
      jumpIfMapped(program, remote, program.failure);
      copy(program, sender, remote, MAPPED_ADDRESS.size, 4);
    },
  );
  copy(program, vni, tunnelKey(TUNNEL_KEY.vni), 4, 4);
}

/**
 * Ends the program by sending the frame through the vxlan device. `peer` is an address in 16 bytes. Without
 * `vni`, the VNI is 0.
 */
export function sendToPeer(program: Program, peer: Address, vni?: Address): void {
  const { asm, maps, tunnelKeySize } = program;
  const [isIpv4, isSet] = [new Label('IPv4 underlay'), new Label('the tunnel key is set')];
  const [remote, local] = [tunnelKey(TUNNEL_KEY.remoteAddress), tunnelKey(TUNNEL_KEY.localAddress)];
  const setKey = (flags: number): void =>
    callOrDrop(program, 'skb_set_tunnel_key', FRAME, tunnelKey(), tunnelKeySize, flags | BPF_F_DONT_FRAGMENT);
  clear(program, tunnelKey(), TUNNEL_KEY_AREA_SIZE);
  if (vni !== undefined) copy(program, tunnelKey(TUNNEL_KEY.vni), vni, 4, 4);
  asm.store(1, tunnelKey(TUNNEL_KEY.ttl), OUTER_TTL);
  asm.setMapValue('r3', maps.tunnel);
  const ownAddress: Address = ['r3', TUNNEL.localAddress];
  jumpIfMapped(program, peer, isIpv4);

  copy(program, remote, peer, MAPPED_ADDRESS.size, 4);
  copy(program, local, ownAddress, MAPPED_ADDRESS.size, 4);
  setKey(BPF_F_TUNINFO_IPV6);
  asm.jump(isSet);

  asm.place(isIpv4);
  copySwapped(program, remote, plus(peer, MAPPED_ADDRESS.ipv4));
  copySwapped(program, local, plus(ownAddress, MAPPED_ADDRESS.ipv4));
  setKey(0);

  asm.place(isSet);
  loadFromMap(program, 4, 'r1', maps.tunnel, TUNNEL.deviceIfindex);
  asm.call('redirect', 'r1', 0);
  asm.exit();
}

/** Overwrites r1 and r2. */
function jumpIfMapped({ asm }: Program, address: Address, target: Label): void {
  asm.load(4, 'r1', plus(address, 8));
  asm.setWide('r2', MAPPED_MARKER_WORD);
  asm.set('r1', '^=', 'r2');
  for (const offset of [0, 4]) {
    asm.load(4, 'r2', plus(address, offset));
    asm.set('r1', '|=', 'r2');
  }
  asm.jumpIf(['r1', '==', 0], target);
}

/** Copies an IPv4 address between host and network byte order. */
function copySwapped({ asm }: Program, to: Address, from: Address): void {
  asm.load(4, 'r1', from);
  asm.swapBytes(32, 'r1');
  asm.store(4, to, 'r1');
}

/**
 * The verifier accepts any size, and the helper rejects an unknown one only when it runs. Throws
 * OverlaydError.
 */
export function supportedTunnelKeySize(): TunnelKeySize {
  const fd = loadProgram('overlayd_trial', tunnelKeyTrialProgram());
  try {
    const { result } = testRun(fd, new Uint8Array(ETHERNET.minFrameSize));
    return result === 0 ? SIZE_WITH_LOCAL_ADDRESS : SIZE_WITHOUT_LOCAL_ADDRESS;
  } finally {
    close(fd);
  }
}

/** A program that returns 0 if the kernel accepts a tunnel key with a local address. */
export function tunnelKeyTrialProgram(): Uint8Array {
  const asm = new Assembler();
  const emptyKey: Address = ['r10', -TUNNEL_KEY_AREA_SIZE];
  for (const offset of wordOffsets(TUNNEL_KEY_AREA_SIZE, 8)) asm.store(8, plus(emptyKey, offset), 0);
  asm.call('skb_set_tunnel_key', 'r1', emptyKey, SIZE_WITH_LOCAL_ADDRESS, 0);
  asm.exit();
  return asm.assemble();
}
