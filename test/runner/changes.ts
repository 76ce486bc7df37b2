/** Asks git which files have changed, and decides which jobs those files select. */
import { spawnSync } from 'node:child_process';
import { isRepeat } from './suites.ts';
import type { Job } from './suites.ts';

/** Parts of the product that the gate's core hardly runs, and the main test of each with real programs. */
const MAIN_TESTS: readonly (readonly [changed: RegExp, test: string])[] = [
  [/^(agent\/runtimes\/kubernetes|packaging\/(helm|kubernetes))\//, 'kubernetes/pod-network'],
  [/^packaging\/(helm|kubernetes)\//, 'packaging/kubernetes'],
  [/^packaging\/helm\//, 'kubernetes/upgrade'],
  [/^(packaging\/(?!helm|kubernetes)|agent\/uninstall\/)/, 'packaging/deb'],
  [/^packaging\/(rpm\.sh|overlayd\.spec)/, 'packaging/rpm'],
  [/^packaging\/upgrade-check/, 'packaging/upgrade-check'],
  [/^packaging\/selinux\/|^agent\/inspect\/doctor\/selinux/, 'packaging/selinux'],
  [/^agent\/inspect\/doctor\/unit-failure/, 'packaging/unit-failure'],
  [/^agent\/runtimes\/(netavark|podman)\//, 'docker/podman'],
  [/^agent\/runtimes\/docker\//, 'docker/driver'],
  [/^agent\/clients\/compose\//, 'netns/clients/compose'],
  [/^agent\/inspect\/discovery\//, 'docker/discovery'],
  [/^agent\/run\/handover\//, 'netns/run/handover-state'],
  [/^agent\/inspect\/page\//, 'netns/inspect/page'],
  [/^agent\/overlay\/egress-hosts\//, 'netns/overlay/egress-hosts/egress-hosts'],
  [/^agent\/datapath\/dataplane\/|^core-wasm\/rings\//, 'netns/datapath/dataplane/assistants'],
  [/^agent\/clients\/demo\/|^docs\/getting-started\/demo/, 'netns/clients/demo'],
  [/^docs\/guides\/troubleshooting|^agent\/inspect\/explain\//, 'netns/inspect/troubleshooting'],
  [/^\.github\//, 'packaging/release'],
];

const IMPORT_LINE = "^(import .*|}) from '.*';$";
/** The numbers of added and deleted lines, the former name of a moved file, and the file's name. */
const NUMSTAT_RECORD = /(\d+|-)\t(\d+|-)\t(?:\0([^\0]+)\0)?([^\0]+)\0/g;

export const MAIN_TEST_FILES = MAIN_TESTS.map(([, test]) => `test/${test}.test.ts`);

/** Returns the output of git, or undefined if it fails or is not installed. */
export function git(root: string, ...args: string[]): string | undefined {
  // Under sudo, the checkout belongs to another user.
  const argv = ['-c', 'safe.directory=*', '-C', root, ...args];
  const { status, stdout } = spawnSync('git', argv, { encoding: 'utf8', maxBuffer: Infinity });
  return status === 0 ? stdout : undefined;
}

/** The list is empty outside a clone. */
export function uncommittedFiles(root: string): string[] {
  const changed = git(root, 'diff', '-z', '--name-only', '--no-renames', 'HEAD') ?? '';
  const untracked = git(root, 'ls-files', '-z', '--others', '--exclude-standard') ?? '';
  return (changed + untracked).split('\0').filter(Boolean);
}

/**
 * Returns the files that the commits after `base` have edited, under their present names, or undefined if git
 * fails. Moving a file and changing imports are no edits: the compiler checks both, and one move can touch
 * more tests than the gate has time for. Unlike a diff, the log keeps a file whose change was reverted.
 */
export function filesEditedSince(root: string, base: string): string[] | undefined {
  const options = ['-z', '--reverse', '--numstat', '--find-renames', `-I${IMPORT_LINE}`, '--format='];
  const log = git(root, 'log', ...options, `${base}..HEAD`);
  if (log === undefined) return undefined;

  const edited = new Set<string>();
  for (const [, added, deleted, formerName, name = ''] of log.matchAll(NUMSTAT_RECORD)) {
    const wasEdited = formerName !== undefined && edited.has(formerName);
    if (wasEdited || added !== '0' || deleted !== '0') edited.add(name);
  }
  return [...edited];
}

/** A file selects the test of its own name, and the main test of its part of the product. */
export function selectedBy(changed: readonly string[], jobs: readonly Job[]): Job[] {
  const files = new Set(changed.map(testOfSameName));
  for (const [pattern, test] of MAIN_TESTS)
    if (changed.some((file) => pattern.test(file))) files.add(`test/${test}.test.ts`);
  return jobs.filter((job) => files.has(job.file) && !isRepeat(job));
}

/** Maps proto/a.ts to test/proto/a.test.ts, and test/a.ts or test/a-child.ts to test/a.test.ts. */
function testOfSameName(file: string): string {
  const name = file.replace(/^test\//, '').replace(/(\.test|-child)?\.\w+$/, '');
  return `test/${name}.test.ts`;
}
