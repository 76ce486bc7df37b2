/**
 * Decides which test files each suite runs, and with which Docker engine and fast path mode.
 *
 * The full suite runs every file outside test/soak/ at least once. It repeats only a few files with another
 * variant, and the soak suite has all other repeats. quick.ts and gate.ts choose from the full suite.
 */
import { createHash } from 'node:crypto';
import { readFileSync, readdirSync } from 'node:fs';
import { dirname, join } from 'node:path';

export type Suite = 'quick' | 'gate' | 'full' | 'soak';

/**
 * Programs that replace this machine's own for one job, the data path without the kernel's fast path, or the
 * data path with every batch handed to assistant threads.
 */
export type Variant = 'docker-newest' | 'docker-debian' | 'fast-path-off' | 'assistants';

export interface Job {
  /** The source file, relative to the checkout. */
  readonly file: string;
  readonly variant?: Variant;
  /** Numbers the runs of --repeat, from 1. */
  readonly round?: number;
  /** True for the jobs of the soak suite. */
  readonly isSoak?: boolean;
}

const UNIT = /^test\/(agent|bench|core-wasm|fuzz|model|property|proto|runner)\/|^test\/match\./;
/** These tests of real daemons also pass in a user namespace, where the fast path is off. */
const WITHOUT_ROOT = /^test\/netns\/.+\/(endpoints|host-link|node)\./;
const PORTABLE = [UNIT, WITHOUT_ROOT, /^test\/(sim\/storm-1|released\/interface)\./];
const NEEDS_SHELLS = 'test/agent/platform/cli/completion.test.ts';
const DOCKER = /^test\/(docker\/|soak\/docker-)/;
/**
 * Debian 12's Docker starts no privileged container on a machine that lacks one of the capabilities, and the
 * benchmark always runs the newest Docker.
 */
const NEEDS_NEWEST_DOCKER = /^test\/soak\/docker-(first-commands|paths-bench)\./;
/** These files start real daemons, which use the fast path between hosts unless a test names another mode. */
const REAL_DAEMONS = /^test\/(docker|kubernetes|netns|soak)\//;
/** The main paths also run in user space alone, as on a kernel that refuses the fast path. */
const ALSO_WITHOUT_FAST_PATH =
  /^test\/(docker\/(dns-rules|driver|driver-restart|egress-hosts|guard|names|services)|netns\/.+\/(attach-(leaks|systemd)|default-network|dns-rules|egress-(hosts|routes)|endpoints|floating|host-(link|source)|mesh|node|policy-rollout|published-ports|same-host)|soak\/docker-egress-hosts)\./;
/** The tests of the data plane run again with assistants, which their light traffic would never reach. */
const ALSO_WITH_ASSISTANTS =
  /^test\/netns\/.+\/(dataplane-\w+|backpressure|encrypted|fair-queue|fast-path-(differential|hosts)|handover|held-ports|home-router|hostile|kernel-vxlan|path-mtu|ports|relay|uring)\./;
/** The repeats in the full suite. */
const GATING_REPEATS = [
  /^test\/docker\/(egress-hosts|names)\..*\(docker-debian\)$/,
  /^test\/(docker\/services|netns\/.+\/(dns-rules|endpoints|mesh|published-ports))\..*\(fast-path-off\)$/,
  /\(assistants\)$/,
];
/** These files build packages, for which npm fetches Node.js. */
const BUILDS_PACKAGES = /^test\/(kubernetes|packaging|soak|docker\/(getting-started|image|swarm))\b/;
/**
 * The daemons of the fleets and the busy cgroups of `kubernetes-bench` would make other files miss their
 * bounds on time. The other files bound the duration of a restart, the time until a new container's labels
 * arrive, or a daemon's stalls. All of these depend on the machine's load.
 */
const RUNS_ALONE =
  /^test\/soak\/(changes-bench|docker-first-packets|encrypted-restart|ephemeral-fleet|fast-path-restarts|kubernetes-bench|many-hosts|restart-requests)\./;
/** These files can gate a change, and bound a pause of the traffic only in the soak suite. */
const SOAKS_ALONE = /^test\/netns\/.+\/(handover(-overlap|-pods)?|path-mtu)\./;
const RELEASE_MODULE = 'test/released/build.ts';
const SOAK_ONLY = /^test\/soak\//;
const SOAK_MODULE = 'test/soak.ts';

export function jobName({ file, variant }: Job): string {
  return variant === undefined ? file : `${file} (${variant})`;
}

/** For example, "netns/overlay/ports/mesh". */
export function shortName({ file }: Job): string {
  return file.replaceAll(/^test\/|\.test\.ts$/g, '');
}

export function isUnit({ file }: Job): boolean {
  return UNIT.test(file);
}

/** Whether the job needs neither root nor installed packages. */
export function isPortable({ file, variant }: Job): boolean {
  return variant === undefined && isIn(PORTABLE, file) && file !== NEEDS_SHELLS;
}

export function mayUseUserNamespace({ file }: Job): boolean {
  return WITHOUT_ROOT.test(file);
}

/** Whether the job runs its file a further time, with other programs or another data path. */
export function isRepeat({ variant }: Job): boolean {
  return variant !== undefined && variant !== 'docker-newest';
}

/** A number from 1 to `count`. It depends only on the job's name, so new files and records move no job. */
export function shardOf(job: Job, count: number): number {
  return (createHash('sha256').update(jobName(job)).digest().readUInt32BE() % count) + 1;
}

export function runsAlone({ file, isSoak = false }: Job): boolean {
  return RUNS_ALONE.test(file) || (isSoak && SOAKS_ALONE.test(file));
}

/** The value of OVERLAYD_FAST_PATH for the job's daemons, or undefined for their default. */
export function fastPathOf({ file, variant }: Job): 'on' | 'off' | undefined {
  if (variant === 'fast-path-off') return 'off';
  return REAL_DAEMONS.test(file) ? 'on' : undefined;
}

/** The test sources, not the compiled files, which may remain after their source is gone. */
export function testFiles(root: string): string[] {
  return readdirSync(join(root, 'test'), { recursive: true, encoding: 'utf8' })
    .filter((name) => name.endsWith('.test.ts'))
    .map((name) => `test/${name}`)
    .sort();
}

export function jobsOf(suite: 'full' | 'soak', root: string): Job[] {
  const all = testFiles(root).flatMap(variantsOf);
  if (suite === 'full') return all.filter(isGating);
  const soaking = all.filter(
    (job) => !isGating(job) || DOCKER.test(job.file) || imports(root, job.file).has(SOAK_MODULE),
  );
  return soaking.map((job) => ({ ...job, isSoak: true }));
}

/** Whether the job may run npm against its registry. */
export function usesRegistry({ file }: Job, root: string): boolean {
  return BUILDS_PACKAGES.test(file) || imports(root, file).has(RELEASE_MODULE);
}

/** A pattern is any part of a job's name, in which `*` stands for any text. */
export function matches(job: Job, pattern: string): boolean {
  const parts = pattern.replace(/^\.\//, '').split('*');
  const escaped = parts.map((part) => RegExp.escape(part));
  return new RegExp(escaped.join('.*')).test(jobName(job));
}

function isIn(patterns: readonly RegExp[], name: string): boolean {
  return patterns.some((pattern) => pattern.test(name));
}

function isGating(job: Job): boolean {
  if (SOAK_ONLY.test(job.file)) return false;
  return !isRepeat(job) || isIn(GATING_REPEATS, jobName(job));
}

function variantsOf(file: string): Job[] {
  if (NEEDS_NEWEST_DOCKER.test(file)) return [{ file, variant: 'docker-newest' }];
  const variants: (Variant | undefined)[] = DOCKER.test(file)
    ? ['docker-newest', 'docker-debian']
    : [undefined];
  if (ALSO_WITHOUT_FAST_PATH.test(file)) variants.push('fast-path-off');
  if (ALSO_WITH_ASSISTANTS.test(file)) variants.push('assistants');
  return variants.map((variant) => (variant === undefined ? { file } : { file, variant }));
}

/** The modules under test/ that a file imports, directly or through others. */
export function imports(root: string, file: string): Set<string> {
  const found = new Set([file]);
  for (const each of found) {
    const source = readFileSync(join(root, each), 'utf8');
    for (const [, path = ''] of source.matchAll(/^(?:import|\}).* '(\.[^']+\.ts)';$/gm)) {
      const imported = join(dirname(each), path);
      if (imported.startsWith('test/')) found.add(imported);
    }
  }
  return found;
}
