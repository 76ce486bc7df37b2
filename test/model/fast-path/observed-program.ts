/**
 * Cache programs for BPF_PROG_TEST_RUN. A test run has no interfaces, vxlan device or simulated clock, and
 * does not report where the frame would go. An assembler therefore adds instructions around the program's
 * own, which exchange these facts with the test through one more map.
 */
import { Assembler } from '../../../agent/platform/io/bpf/bpf-assembler.ts';
import type { Address, Register, Width } from '../../../agent/platform/io/bpf/bpf-assembler.ts';
import { SKB } from '../../../agent/platform/io/bpf/bpf.ts';
import type { ArrayMapSpec } from '../../../agent/platform/io/bpf/bpf.ts';
import { cacheProgram } from '../../../agent/datapath/fast-path/programs/cache-program.ts';
import type { Hook } from '../../../agent/datapath/fast-path/programs/cache-program.ts';
import type { ProgramOptions } from '../../../agent/datapath/fast-path/programs/program.ts';
import { FRAME } from '../../../agent/datapath/fast-path/programs/variables.ts';

/** The offsets in the map's value. The test writes the first four fields, and the program the others. */
export const OBSERVED = {
  /** The result of `ktime_get_ns`. */
  clock: 120,
  ifindex: 0,
  /** The tunnel key and its flags with which the frame arrives. */
  receivedKeyFlags: 4,
  receivedKey: 8,
  /** 1 for `redirect`, and 2 for `redirect_peer`. */
  redirect: 56,
  redirectIfindex: 60,
  redirectFlags: 64,
  /** The tunnel key as the kernel has stored it. */
  sentKeyFlags: 68,
  sentKey: 72,
  size: 128,
} as const;
export const REDIRECTS = ['none', 'redirect', 'redirect_peer'] as const;
export const OBSERVED_MAP: ArrayMapSpec = {
  name: 'observed',
  valueBytes: OBSERVED.size,
  elements: 1,
  kind: 'mappable',
};

const FULL_KEY_SIZE = 44;
const IPV6_FLAG = 1;

export function observedProgram(hook: Hook, options: ProgramOptions, observedMap: number): Uint8Array {
  const asm = new ObservingAssembler(observedMap);
  if (hook === 'vxlan') asm.receiveFromTunnel();
  return cacheProgram(hook, options, asm);
}

class ObservingAssembler extends Assembler {
  readonly #map: number;

  constructor(map: number) {
    super();
    this.#map = map;
  }

  /** Gives the frame a tunnel key, as the vxlan device would. */
  receiveFromTunnel(): void {
    this.set(FRAME, '=', 'r1');
    this.setMapValue('r2', this.#map);
    this.load(4, 'r4', ['r2', OBSERVED.receivedKeyFlags]);
    super.call('skb_set_tunnel_key', FRAME, ['r2', OBSERVED.receivedKey], FULL_KEY_SIZE, 'r4');
    this.set('r1', '=', FRAME);
  }

  override load(width: Width, destination: Register, [base, offset]: Address): void {
    if (base !== FRAME || offset !== SKB.ifindex) return super.load(width, destination, [base, offset]);
    this.setMapValue(destination, this.#map);
    super.load(width, destination, [destination, OBSERVED.ifindex]);
  }

  override call(...[helper, ...values]: Parameters<Assembler['call']>): void {
    if (helper === 'ktime_get_ns') {
      super.call(helper);
      this.setMapValue('r0', this.#map);
      return super.load(8, 'r0', ['r0', OBSERVED.clock]);
    }
    if (helper === 'redirect' || helper === 'redirect_peer') {
      this.setMapValue('r0', this.#map);
      this.store(4, ['r0', OBSERVED.redirect], REDIRECTS.indexOf(helper));
      this.store(4, ['r0', OBSERVED.redirectIfindex], values[0] as Register);
      this.store(4, ['r0', OBSERVED.redirectFlags], values[1] as number);
    }
    super.call(helper, ...values);
    if (helper === 'skb_set_tunnel_key')
      this.when(['r0', '==', 0], () => this.#readKeyBack(values[3] as number));
  }

  #readKeyBack(flags: number): void {
    this.setMapValue('r2', this.#map);
    this.store(4, ['r2', OBSERVED.sentKeyFlags], flags);
    super.call('skb_get_tunnel_key', FRAME, ['r2', OBSERVED.sentKey], FULL_KEY_SIZE, flags & IPV6_FLAG);
  }
}
