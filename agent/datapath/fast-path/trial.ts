/**
 * Creates the maps and loads the cache programs, and tries them on a veth pair before any container depends
 * on them.
 *
 * A kernel or sandbox can refuse at every step: the system call, the verifier, the veth driver, the clsact
 * qdisc or the BPF classifier. Each refusal only turns the fast path off.
 */
import { version } from 'node:os';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import { testRun } from '../../platform/io/bpf/bpf.ts';
import { close } from '../../platform/io/libc.ts';
import { deleteLink, readLink } from '../../platform/io/netlink/links.ts';
import type { Link } from '../../platform/io/netlink/links.ts';
import { TC_ACT, attachFilter } from '../../platform/io/bpf/tc.ts';
import { createVeth } from '../../platform/io/netlink/veth.ts';
import { knownRefusal, refusalOf } from './mode.ts';
import type { Refusal } from './mode.ts';
import type { PortPrograms } from './port-filters.ts';
import { loadCacheProgram } from './programs/load.ts';
import { closeMaps, createMaps } from './programs/maps.ts';
import type { FastPathMaps } from './programs/maps.ts';

const TRIAL_PREFIX = 'ovtrial';
const SMALLEST_FRAME_BYTES = 60;
const MODULES_FIX = 'Check that the kernel has the modules veth, sch_ingress and cls_bpf.';

export interface KernelCache {
  readonly maps: FastPathMaps;
  readonly programs: PortPrograms;
}

/**
 * Has a cache or a refusal, or neither if the fast path is configured off. Close it after the data path,
 * which maps the cache.
 */
export interface Trial extends Feature {
  readonly cache?: KernelCache;
  readonly refusal?: Refusal;
}

export async function tryFastPath(config: RunConfig): Promise<Trial> {
  if (config.fastPath === 'off') return {};
  const refusal = knownRefusal(config, { arch: process.arch, kernelVersion: version() });
  if (refusal !== undefined) return { refusal };
  const closers: (() => void)[] = [];
  const closeAll = (): void => {
    for (const closeOne of closers) closeOne();
  };
  try {
    const maps = createMaps();
    closers.push(() => closeMaps(maps));
    const load = (hook: keyof PortPrograms): number => {
      const program = loadCacheProgram(maps, hook);
      closers.push(() => close(program));
      return program;
    };
    const programs = { veth: load('veth'), tap: load('tap'), host: load('host') };
    checkMiss(programs.veth);
    await checkAttach(programs.veth, config.dataPort);
    return { cache: { maps, programs }, close: closeAll };
  } catch (error) {
    closeAll();
    return { refusal: refusalOf(error) };
  }
}

function checkMiss(program: number): void {
  const { result } = testRun(program, new Uint8Array(SMALLEST_FRAME_BYTES));
  if (result !== TC_ACT.next)
    throw new OverlaydError('OVL_BPF', `the test run of the cache program returned ${result}`);
}

/**
 * True for an end of the trial's veth pair. A daemon that is killed during the trial leaves the pair behind.
 */
export function isTrialLink({ kind, name }: Link): boolean {
  return kind === 'veth' && name.startsWith(TRIAL_PREFIX);
}

/** The names contain the data port, because several daemons may start on one host at once. */
async function checkAttach(program: number, dataPort: number): Promise<void> {
  const name = `${TRIAL_PREFIX}${dataPort}`;
  const deletePair = async (): Promise<void> => {
    const link = readLink(name);
    if (link !== undefined && isTrialLink(link)) await deleteLink(link);
  };
  try {
    await deletePair();
    createVeth({ name }, { name: `${name}p` });
    try {
      const ifindex = readLink(name)?.index ?? 0;
      attachFilter({ ifindex, direction: 'ingress', priority: 1 }, program, 'overlayd-trial');
    } finally {
      await deletePair();
    }
  } catch (error) {
    const { reason, fix = MODULES_FIX } = refusalOf(error);
    throw new OverlaydError('OVL_FAST_PATH', reason, { hint: fix, cause: error });
  }
}
