/**
 * The comparisons of `npm run bench -- --compare`: builds of overlayd against the build of another commit.
 */
import { buildRelease, commitOf } from '../../test/released/build.ts';
import { BenchError } from '../harness/errors.ts';
import { group } from './comparisons.ts';
import type { Comparison, Targets } from './comparisons.ts';
import type { DriverSetting } from './driver-network.ts';
import { overlayd } from './setups.ts';
import type { PathId, Setup } from './setups.ts';

type Mode = 'on' | 'off' | 'encrypted';

const MODES: Readonly<Record<Mode, DriverSetting>> = {
  on: { fastPath: 'on' },
  off: { fastPath: 'off' },
  encrypted: { fastPath: 'on', isEncrypted: true },
};
/** A build counts as slower if it is worse by a tenth. Smaller differences are noise. */
const NOT_SLOWER: Targets = { tcp1: 0.9, rtt: 1.1, connects: 0.9 };
const APPLICATIONS: Targets = {
  redis50: 0.9,
  nginx: 0.9,
  'bulk-p50': 1.1,
  'bulk-p99': 1.1,
  'bulk-tcp8': 0.9,
};
const GROUPS: readonly (readonly [id: string, title: string, PathId, Mode, Targets])[] = [
  ['hosts', 'Between hosts, unencrypted', 'hosts', 'on', NOT_SLOWER],
  ['same-host', 'Same host', 'same-host', 'on', NOT_SLOWER],
  ['outbound', 'Outbound', 'outbound', 'on', NOT_SLOWER],
  ['off', 'Between hosts, unencrypted, `--fast-path off`', 'hosts', 'off', NOT_SLOWER],
  ['encrypted', 'Between hosts, encrypted', 'hosts', 'encrypted', { ...NOT_SLOWER, ...APPLICATIONS }],
];

/** Without `revisions`, the subject is the working tree. A commit is built when its first setup starts. */
export function commitComparisons(revisions: readonly string[], against: string): Comparison[] {
  const reference = setupsOf(against);
  const subjects = revisions.length === 0 ? [setupsOf(undefined)] : revisions.map(setupsOf);
  return GROUPS.flatMap(([id, title, path, mode, targets]) =>
    subjects.flatMap(({ [mode]: subject }) =>
      group({ id, title: `${title}, ${subject.title}`, path, subject, reference: reference[mode] }, targets),
    ),
  );
}

function setupsOf(revision: string | undefined): Record<Mode, Setup> {
  const commit = revision === undefined ? undefined : commitOf(revision);
  if (revision !== undefined && commit === undefined)
    throw new BenchError(`git does not find commit ${revision}`, { hint: 'Use a clone with its history.' });
  const setup = (mode: Mode): Setup =>
    overlayd(commit ?? 'working tree', () => ({
      ...MODES[mode],
      ...(commit && { main: buildRelease(commit) }),
    }));
  return { on: setup('on'), off: setup('off'), encrypted: setup('encrypted') };
}
