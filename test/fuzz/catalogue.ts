/** Lists the fuzz targets in `targets/`, and the source files that each is meant to cover. */
import type { Plugin } from 'esbuild';

export interface Share {
  readonly covered: number;
  readonly total: number;
}

/** The coverage of code that Jazzer.js cannot instrument. */
export interface OwnCoverage {
  /** How often the last input has taken each direction of each branch. */
  readonly counters: Uint8Array;
  /** The directions that any input has taken, and a list of the others. */
  share(): Share;
  details(): string;
}

export interface Target {
  /** Inputs that the builders and captures of the other tests give. */
  seeds(): Uint8Array[];
  /** Throws for a fault. It starts from the same state for every input. */
  run(input: Uint8Array): void | Promise<void>;
  /** All of these guide the fuzzer, and the first is reported. */
  readonly ownCoverage?: readonly OwnCoverage[];
}

/** A file in `targets/`. `open` prepares what all inputs share. */
export interface TargetModule {
  open(): Target | Promise<Target>;
}

export interface TargetSpec {
  /**
   * The beginnings of paths. Only these files guide the fuzzer, and count in the coverage. A target with
   * `ownCoverage` has none.
   */
  readonly covers: readonly string[];
  /** Whether `run` returns a promise. The fuzzer is faster with the other targets. */
  readonly isAsync?: true;
  /** The covered files run in a bundle, so their copies in `build/` must not count. */
  readonly isBundled?: true;
  /** The most CPU time for one input, with the fuzzer's instrumentation. */
  readonly cpuMaxMs: number;
}

export const TARGETS = {
  core: { covers: [], cpuMaxMs: 2_000 },
  gossip: { covers: ['proto/memberlist/', 'proto/swim/'], cpuMaxMs: 2_000 },
  handshake: { covers: ['proto/tunnel/', 'proto/pmtu/messages.', 'proto/relay/messages.'], cpuMaxMs: 2_000 },
  enrolment: {
    covers: [
      'proto/enrolment/',
      'proto/keyring/cluster-key.',
      'proto/state/grant.',
      'proto/state/trust/revocation.',
      'proto/swim/enrolment-streams.',
    ],
    cpuMaxMs: 2_000,
  },
  uplinks: { covers: ['proto/uplink/'], cpuMaxMs: 2_000 },
  dns: {
    covers: [
      'proto/names/answer.',
      'proto/names/forwarding.',
      'proto/names/lookup.',
      'proto/names/message.',
      'proto/names/tcp-framing.',
      'agent/overlay/names/container-queries.',
      'agent/overlay/names/policed-upstream.',
      'agent/overlay/names/tcp-connections.',
    ],
    isAsync: true,
    cpuMaxMs: 1_000,
  },
  rules: {
    covers: [
      'proto/policy/compile.',
      'proto/policy/rule-set-record.',
      'proto/policy/rules.',
      'proto/policy/stored-rules.',
      'proto/prefix.',
      'agent/commands/rules/cli/rule-file.',
      'agent/platform/cli/yaml-file.',
    ],
    cpuMaxMs: 1_000,
  },
  records: {
    covers: [
      'proto/state/log/',
      'proto/state/records/block.',
      'proto/state/records/record.',
      'proto/state/repair/',
      'proto/state/replica/state.',
      'proto/state/trust/rights.',
      'proto/state/values/',
      'proto/state/wire/',
      'proto/ipam/ask.',
      'proto/ipam/records.',
      'proto/policy/name-index.',
      'proto/policy/names-record.',
      'proto/services/address-claims.',
      'proto/services/address-holds.',
      'proto/services/services.',
      'proto/view/alias-records.',
      'proto/view/forwarding.',
      'proto/view/network-table.',
    ],
    cpuMaxMs: 2_000,
  },
  worker: {
    covers: [
      'proto/ipam/ask.',
      'proto/ipam/rules/',
      'proto/ipam/holders.',
      'proto/ipam/pool/',
      'proto/ipam/records.',
      'proto/ipam/replication/',
      'proto/enrolment/checkpoints.',
      'proto/state/trust/revocations.',
      'agent/datapath/forwarding/reconciler.',
      'agent/overlay/ipam/address-pools.',
      'agent/overlay/ipam/collisions.',
      'agent/overlay/ipam/pool-set.',
      'agent/overlay/ipam/service-blocks.',
      'agent/overlay/networks/checks/unshared-reports.',
      'agent/overlay/policy/hosts.',
      'agent/overlay/policy/sets.',
    ],
    isAsync: true,
    isBundled: true,
    cpuMaxMs: 5_000,
  },
} as const satisfies Record<string, TargetSpec>;

export type TargetName = keyof typeof TARGETS;

export const TARGET_NAMES = Object.keys(TARGETS) as TargetName[];

/**
 * Jazzer.js instruments the modules that Node.js loads. A target that bundles the daemon gives these plugins
 * to the bundler, and jazzer-child.ts adds one that instruments the bundled files.
 */
export const bundlerPlugins: Plugin[] = [];

export async function importTarget(name: TargetName): Promise<TargetModule> {
  return (await import(`./targets/${name}.ts`)) as TargetModule;
}
