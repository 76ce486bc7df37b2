/**
 * Chooses the jobs of `.ci/run`: a fixed core, those that the changes select, and as much of one share of the
 * rest as the gate has time for.
 *
 * A second try should run the job that failed. The history cannot tell a fix from new work, so no date, hash
 * or count of commits may end a share. Only an update of `.ci/landed` does, which names a commit that has
 * passed the gate.
 */
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { filesEditedSince, git, selectedBy, uncommittedFiles } from './changes.ts';
import { DURATIONS_FILE, cpuSecondsOf, readDurations } from './durations.ts';
import type { Durations } from './durations.ts';
import { isRepeat, isUnit, shardOf } from './suites.ts';
import type { Job } from './suites.ts';

const LANDED_FILE = '.ci/landed';
const SHARES = 5;
/**
 * CI ends a run after 90 minutes. A slow machine with two cores needs 0.75 s for each recorded CPU second,
 * and ten minutes for the installation and the checks, which makes 70 minutes for this budget.
 */
export const BUDGET_CPU_SECONDS = 4800;
const OVERDUE_COMMITS = 60;
const UNIT_CPU_SECONDS = 10;

export const CORE_FILES = Object.entries({
  docker: ['getting-started', 'names', 'services'],
  fuzz: ['seeds'],
  history: ['later-change', 'promises'],
  interop: ['memberlist'],
  netns: [
    'commands/encrypt-in-place',
    'overlay/endpoints/endpoints',
    'datapath/fast-path/fast-path-differential',
    'overlay/gateway/host-link',
    'cluster/enrolment/init-join',
    'overlay/ports/mesh',
    'platform/node',
    'runtimes/plugins',
    'overlay/policy/policy',
  ],
  packaging: ['directory-limits', 'documents', 'install'],
  released: ['closed-cluster', 'interface', 'state'],
  sim: ['cluster-keys', 'lifeguard', 'storm-1'],
}).flatMap(([directory, names]) => names.map((name) => `test/${directory}/${name}.test.ts`));

interface Landing {
  readonly landed: string;
  /** The number of commits since then. */
  readonly commits: number;
}

/** The work since the commit that has landed. */
interface Work {
  readonly landed: string;
  readonly changed: readonly string[];
  /** The number of the share that is due, from 1. */
  readonly share: number;
  /** The records of the landed commit, because newer ones could move a failed job out of the core. */
  readonly durations: Durations;
}

export function planGate(full: readonly Job[], root: string): { jobs: Job[]; summary: string } {
  const work = readWork(root);
  if (work === undefined) {
    const summary = `The gate runs the full suite, because this history lacks the commit in ${LANDED_FILE}.`;
    return { jobs: [...full], summary };
  }

  const core = full.filter((job) => isCore(job, work.durations));
  const rest = full.filter((job) => !core.includes(job));
  const selected = selectedBy(work.changed, rest);
  const due = rest.filter((job) => !selected.includes(job) && shardOf(job, SHARES) === work.share);

  const records = readDurations(root);
  const costOf = (job: Job): number => cpuSecondsOf(job, records);
  const jobs = [...core, ...selected];
  let cost = jobs.reduce((sum, job) => sum + costOf(job), 0);
  for (const job of due.toSorted((a, b) => costOf(a) - costOf(b))) {
    if (cost + costOf(job) > BUDGET_CPU_SECONDS) break;
    jobs.push(job);
    cost += costOf(job);
  }

  const summary =
    `The gate runs ${core.length} jobs of the core, ${selected.length} for the changes since ` +
    `${work.landed.slice(0, 8)}, and ${jobs.length - core.length - selected.length} of the ${due.length} ` +
    `other jobs in share ${work.share} of ${SHARES}. ` +
    `They need ${Math.round(cost)} CPU seconds, and the budget is ${BUDGET_CPU_SECONDS}.`;
  return { jobs, summary };
}

/** Returns a reminder if the gate has stayed at one share for long. */
export function overdueLanding(root: string): string | undefined {
  const landing = readLanding(root);
  if (landing === undefined || landing.commits < OVERDUE_COMMITS) return undefined;
  return (
    `The gate has run the same share for ${landing.commits} commits, because ${LANDED_FILE} is that old. ` +
    `If a later COMMIT has passed the gate, run "git rev-parse COMMIT >${LANDED_FILE}", and commit that file.`
  );
}

function isCore(job: Job, durations: Durations): boolean {
  if (isUnit(job)) return cpuSecondsOf(job, durations) < UNIT_CPU_SECONDS;
  return CORE_FILES.includes(job.file) && !isRepeat(job);
}

/** Returns undefined if git cannot tell, as in an archive or a shallow clone. */
function readLanding(root: string): Landing | undefined {
  const path = join(root, LANDED_FILE);
  const landed = existsSync(path) ? readFileSync(path, 'utf8').trim() : '';
  if (!/^[\da-f]{7,}$/i.test(landed)) return undefined;
  if (git(root, 'merge-base', '--is-ancestor', landed, 'HEAD') === undefined) return undefined;

  const commits = Number(git(root, 'rev-list', '--count', `${landed}..HEAD`));
  if (Number.isNaN(commits)) return undefined;
  return { landed, commits };
}

function readWork(root: string): Work | undefined {
  const landing = readLanding(root);
  if (landing === undefined) return undefined;
  const { landed } = landing;

  const files = filesEditedSince(root, landed);
  const records = git(root, 'show', `${landed}:${DURATIONS_FILE}`);
  const landings = Number(git(root, 'rev-list', '--count', 'HEAD', '--', LANDED_FILE));
  if (files === undefined || records === undefined || Number.isNaN(landings)) return undefined;

  return {
    landed,
    changed: [...files, ...uncommittedFiles(root)],
    share: (landings % SHARES) + 1,
    durations: JSON.parse(records) as Durations,
  };
}
