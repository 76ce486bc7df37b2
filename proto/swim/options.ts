import type { Address } from '../env.ts';
import { ipToBytes } from '../address.ts';

/** The timers of a member. The defaults are those of memberlist's LAN profile. */
export interface SwimTimers {
  readonly tcpTimeoutMs: number;
  readonly probeIntervalMs: number;
  readonly probeTimeoutMs: number;
  readonly gossipIntervalMs: number;
  /** How long dead members and those that left still get gossip and stay in the list. */
  readonly gossipToTheDeadMs: number;
  readonly pushPullIntervalMs: number;
  /** After a member has been dead for this long, a host at another address may take its name. */
  readonly reclaimMs: number;
  /** A leave ends after this long even if it reached nobody. */
  readonly leaveTimeoutMs: number;
}

export interface SwimLimits {
  readonly indirectChecks: number;
  readonly retransmitMult: number;
  readonly suspicionMult: number;
  readonly suspicionMaxMult: number;
  readonly awarenessMax: number;
  readonly gossipNodes: number;
  /** Maximum size of our UDP packets, including all headers of memberlist. */
  readonly packetBytes: number;
  /** Limits the effect of invented members. */
  readonly maxMembers: number;
  /** Streams accepted at once. */
  readonly maxStreams: number;
  /**
   * Setting this to false gives plain SWIM, to measure the effect of Lifeguard: suspicions last the minimum
   * time, the local health score is not used, and a ping doesn't tell its target that it is suspected.
   */
  readonly lifeguard: boolean;
}

/** The lowest, highest and current version of a protocol. */
export type VersionRange = readonly [min: number, max: number, current: number];

export interface SwimOptions extends Partial<SwimTimers>, Partial<SwimLimits> {
  /** Unique in the cluster and stable over restarts. */
  readonly name: string;
  /** Where others reach us, UDP and TCP. */
  readonly addr: Address;
  /** At most 512 bytes. */
  readonly meta?: Uint8Array;
  /** Tried until one answers, and again whenever none of them is alive. */
  readonly seeds?: readonly Address[];
  /** Cluster label of memberlist ≥ 0.3; none by default. */
  readonly label?: string;
  /**
   * Compresses outgoing messages with LZW where that makes them shorter. Compressed input is always accepted.
   */
  readonly compress?: boolean;
  /** Fixed delegate versions. By default any version is supported: see versions.ts. */
  readonly delegateVersion?: VersionRange;
  /** Whether a member with this meta understands the delegate's messages. By default all do. */
  readonly takesUserData?: (meta: Uint8Array) => boolean;
  /** Hosts of overlayd with an older version are refused (outdated-hosts.ts). By default none is. */
  readonly oldestVersion?: string | undefined;
}

export type SwimSettings = Required<Omit<SwimOptions, 'label'>> & {
  readonly label: Uint8Array;
  readonly isDelegateVersionPinned: boolean;
};

export const MAX_META_BYTES = 512;

const LAN: SwimTimers & SwimLimits = {
  tcpTimeoutMs: 10_000,
  probeIntervalMs: 1000,
  probeTimeoutMs: 500,
  gossipIntervalMs: 200,
  gossipToTheDeadMs: 30_000,
  pushPullIntervalMs: 30_000,
  reclaimMs: 30_000,
  leaveTimeoutMs: 5000,
  indirectChecks: 3,
  retransmitMult: 4,
  suspicionMult: 4,
  suspicionMaxMult: 6,
  awarenessMax: 8,
  gossipNodes: 3,
  packetBytes: 1400,
  maxMembers: 16_384,
  maxStreams: 128,
  lifeguard: true,
};

/** Applies defaults. Throws RangeError for settings that other members would refuse. */
export function settingsOf(options: SwimOptions): SwimSettings {
  const { name, addr, meta = new Uint8Array(0), label = '' } = options;
  if (name === '' || name.length > 255) throw new RangeError('a node name has 1 to 255 characters');
  if (ipToBytes(addr.ip) === undefined) throw new RangeError(`"${addr.ip}" is not an IP address`);
  if (!(addr.port >= 1 && addr.port <= 65_535)) throw new RangeError('a gossip port is 1 to 65535');
  checkMeta(meta);
  const labelBytes = Uint8Array.from(label, (character) => character.charCodeAt(0));
  if (labelBytes.length > 255) throw new RangeError('a label has 255 bytes at most');
  return {
    ...LAN,
    seeds: [],
    compress: false,
    delegateVersion: [0, 255, 0],
    isDelegateVersionPinned: options.delegateVersion !== undefined,
    takesUserData: () => true,
    oldestVersion: undefined,
    ...options,
    ...(options.lifeguard === false && { awarenessMax: 1, suspicionMaxMult: 1 }),
    meta,
    label: labelBytes,
  };
}

export function checkMeta(meta: Uint8Array): void {
  if (meta.length > MAX_META_BYTES) throw new RangeError(`meta has ${MAX_META_BYTES} bytes at most`);
}
