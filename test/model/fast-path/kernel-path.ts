/** Runs the cache programs on frames, and describes what they did. */
import { viewOf } from '../../../proto/bytes.ts';
import { needsBarriers } from '../../../agent/datapath/fast-path/programs/barrier.ts';
import type { Hook } from '../../../agent/datapath/fast-path/programs/cache-program.ts';
import { closeMaps, createMaps, setTunnel } from '../../../agent/datapath/fast-path/programs/maps.ts';
import type { FastPathMaps, TunnelSettings } from '../../../agent/datapath/fast-path/programs/maps.ts';
import type { TunnelKeySize } from '../../../agent/datapath/fast-path/programs/program.ts';
import { SKB, SKB_SIZE, createArrayMap, loadProgram, testRun } from '../../../agent/platform/io/bpf/bpf.ts';
import { addressOf, close, mmapShared } from '../../../agent/platform/io/libc.ts';
import { ipText } from '../../../agent/platform/io/sockaddr.ts';
import { TC_ACT } from '../../../agent/platform/io/bpf/tc.ts';
import type { Version } from '../balanced.ts';
import { concat, ip, must, read16 } from '../bytes.ts';
import { readVnet } from '../frame.ts';
import { OBSERVED, OBSERVED_MAP, REDIRECTS, observedProgram } from './observed-program.ts';
import { PORTS, interfaceOf, localAddressOf, mtuOf, peerAddressOf, vniOf } from './topology.ts';
import type { Arrival } from './traffic.ts';

export const HOOKS: readonly Hook[] = ['veth', 'tap', 'host', 'vxlan'];
const [DEVICE_IFINDEX, PUNT_IFINDEX] = [200, 201];
/**
 * struct bpf_tunnel_key. The kernel reports the outer source address as `remote`, and the outer destination
 * as `local`.
 */
const KEY = { vni: 0, remote: 4, ttl: 21, local: 28 } as const;
const [IPV6_FLAG, DONT_FRAGMENT_FLAG, INGRESS_FLAG] = [1, 4, 1];

/** The containers have lowered the MTU of their interfaces to this value, which the core does not know. */
const CONTAINER_MTU = 1280;
/** The kernel allows for an Ethernet header with a VLAN tag. */
const LINK_HEADER_BYTES = 18;

export interface Variant {
  readonly underlay: Version;
  readonly tunnelKeySize: TunnelKeySize;
  /** By default, the programs are those for this machine's processor. */
  readonly hasBarriers?: boolean;
  /** If true, the kernel checks the MTU in every redirect, as before Linux 5.12. */
  readonly hasStrictMtus?: boolean;
}

/** Everything that one test run depends on, apart from the cache. */
export interface RunInput {
  readonly hook: Hook;
  readonly observed: Uint8Array;
  readonly context: Uint8Array;
  readonly frame: Uint8Array;
}

export interface RunOutput {
  readonly result: number;
  readonly frame: Uint8Array;
  readonly observed: Uint8Array;
}

/**
 * `destination` is "veth IFINDEX", "tap IFINDEX" or "peer ADDRESS VNI". A punted frame starts with the punt
 * header.
 */
export type Verdict =
  | { readonly kind: 'not run' | 'passed' | 'punted' | 'dropped'; readonly frame: Uint8Array }
  | { readonly kind: 'forwarded'; readonly frame: Uint8Array; readonly destination: string };

export class KernelPath {
  readonly maps: FastPathMaps;
  readonly observedMap = createArrayMap(OBSERVED_MAP);
  readonly tunnel: TunnelSettings;
  onRun: ((input: RunInput, output: RunOutput) => void) | undefined;
  readonly #variant: Variant;
  readonly #programs: ReadonlyMap<Hook, number>;
  readonly #observed: Uint8Array;
  readonly #clock: () => bigint;

  /** `clock` returns the time that the programs see, in nanoseconds. */
  constructor(variant: Variant, clock: () => bigint, maps = createMaps()) {
    this.maps = maps;
    this.#clock = clock;
    this.#variant = variant;
    this.tunnel = {
      deviceIfindex: DEVICE_IFINDEX,
      puntIfindex: PUNT_IFINDEX,
      localAddress: localAddressOf(variant.underlay),
    };
    setTunnel(this.maps, this.tunnel);
    this.#programs = new Map(HOOKS.map((hook) => [hook, loadProgram(`test_${hook}`, this.codeOf(hook))]));
    const page = new WebAssembly.Memory({ initial: 1, maximum: 1, shared: true });
    this.#observed = new Uint8Array(page.buffer, 0, OBSERVED.size);
    must(
      mmapShared(addressOf(this.#observed), OBSERVED.size, this.observedMap) === 0,
      'cannot map the observations',
    );
  }

  codeOf(hook: Hook, hasBarriers = this.#variant.hasBarriers ?? needsBarriers(process.arch)): Uint8Array {
    return observedProgram(
      hook,
      { maps: this.maps, tunnelKeySize: this.#variant.tunnelKeySize, hasBarriers },
      this.observedMap,
    );
  }

  /**
   * Undefined if no program runs where the frame arrives. Newer kernels also refuse a test run with an
   * incomplete IP header.
   */
  inputOf({ place, vnet, frame }: Arrival): RunInput | undefined {
    if (frame.length < (read16(frame, 12) === 0x86dd ? 54 : 34)) return undefined;
    const context = new Uint8Array(SKB_SIZE);
    viewOf(context).setUint32(SKB.gsoSize, readVnet(vnet).gsoSize, true);
    const observed = new Uint8Array(OBSERVED.size);
    const view = viewOf(observed);
    view.setBigUint64(OBSERVED.clock, this.#clock(), true);
    if ('peer' in place) {
      const { underlay } = this.#variant;
      const sender = ip(peerAddressOf(place.peer, underlay));
      view.setUint32(OBSERVED.receivedKeyFlags, underlay === 6 ? IPV6_FLAG : 0, true);
      view.setUint32(OBSERVED.receivedKey + KEY.vni, vniOf(place.network), true);
      observed.set(underlay === 6 ? sender : sender.slice(12).toReversed(), OBSERVED.receivedKey + KEY.local);
      return { hook: 'vxlan', observed, context, frame };
    }
    const link = interfaceOf(place.port);
    if (link === undefined) return undefined;
    view.setUint32(OBSERVED.ifindex, link.ifindex, true);
    return { hook: place.port === 'host link' ? 'host' : link.kind, observed, context, frame };
  }

  run(input: RunInput): RunOutput {
    this.#observed.set(input.observed);
    const { result, frame } = testRun(this.#programs.get(input.hook) ?? -1, input.frame, input.context);
    const output = { result, frame, observed: this.#observed.slice() };
    this.onRun?.(input, output);
    return output;
  }

  /** Throws if the program uses a helper wrongly. */
  handle(arrival: Arrival): Verdict {
    const input = this.inputOf(arrival);
    if (input === undefined) return { kind: 'not run', frame: arrival.frame };
    const { result, frame, observed } = this.run(input);
    if (result !== TC_ACT.redirect) return { kind: result === TC_ACT.next ? 'passed' : 'dropped', frame };
    const view = viewOf(observed);
    const helper = REDIRECTS[view.getUint32(OBSERVED.redirect, true)];
    const ifindex = view.getUint32(OBSERVED.redirectIfindex, true);
    const isIngress = view.getUint32(OBSERVED.redirectFlags, true) === INGRESS_FLAG;
    const port = PORTS.find((each) =>
      [interfaceOf(each)?.ifindex, interfaceOf(each)?.tapIfindex].includes(ifindex),
    );
    if (port !== undefined && readVnet(arrival.vnet).gsoSize === 0) {
      const isThroughVeth = helper === 'redirect' && !isIngress;
      const mtu = isThroughVeth
        ? CONTAINER_MTU
        : this.#variant.hasStrictMtus === true
          ? mtuOf(port)
          : Infinity;
      if (frame.length > mtu + LINK_HEADER_BYTES) return { kind: 'dropped', frame };
    }
    if (helper === 'redirect' && isIngress) {
      // The filter on a container's TAP passes the frame to the container.
      const link = port === undefined ? undefined : interfaceOf(port);
      must(link?.tapIfindex === ifindex, `interface ${ifindex} is no TAP`);
      return { kind: 'forwarded', frame, destination: `${link?.kind} ${link?.ifindex}` };
    }
    const isToTunnel = ifindex === PUNT_IFINDEX || ifindex === DEVICE_IFINDEX;
    const expected =
      isToTunnel || input.hook === 'tap' || input.hook === 'host' ? 'redirect' : 'redirect_peer';
    must(
      helper === expected && !isIngress,
      `the ${input.hook} program used ${helper} for interface ${ifindex}`,
    );
    if (ifindex === PUNT_IFINDEX) return { kind: 'punted', frame };
    return { kind: 'forwarded', frame, destination: isToTunnel ? this.#peerIn(observed) : `veth ${ifindex}` };
  }

  close(): void {
    for (const fd of [...this.#programs.values(), this.observedMap]) close(fd);
    closeMaps(this.maps);
  }

  #peerIn(observed: Uint8Array): string {
    const key = observed.subarray(OBSERVED.sentKey);
    const flags = viewOf(observed).getUint32(OBSERVED.sentKeyFlags, true);
    const addressAt = (at: number): string =>
      ipText(
        flags & IPV6_FLAG
          ? key.subarray(at, at + 16)
          : concat(ip('0.0.0.0').subarray(0, 12), key.slice(at, at + 4).toReversed()),
      );
    const anyAddress = flags & IPV6_FLAG ? '::' : '0.0.0.0';
    const source = this.#variant.tunnelKeySize === 44 ? this.tunnel.localAddress : anyAddress;
    must(addressAt(KEY.remote) === source, `the outer source address is ${addressAt(KEY.remote)}`);
    must((flags & DONT_FRAGMENT_FLAG) !== 0 && key[KEY.ttl] === 64, 'the outer header lacks DF or its TTL');
    return `peer ${addressAt(KEY.local)} ${viewOf(key).getUint32(KEY.vni, true)}`;
  }
}
