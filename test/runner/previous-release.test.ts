/** Keeps the code for other releases to one: the previous release (docs/internals/protocols/versions.md). */
import { globSync, readFileSync, statSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import t from 'tap';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { VERSION } from '../../agent/platform/base/version.ts';
import { PREVIOUS_RELEASE, isOlderRelease } from '../../proto/versions.ts';
import { PREVIOUS, sample } from '../released/samples.ts';

const ROOT = fileURLToPath(PROGRAM_ROOT);
const NOT_SOURCE = ['node_modules', 'build', 'release*', 'sim-report', 'test/released/fixtures'];
const MARKER = /\bUntil (\d+\.\d+\.\d+):/g;

const read = (file: string): string => readFileSync(ROOT + file, 'utf8');

/** The markers in a text that `version` has reached, as "FILE:LINE: TEXT". */
function dueMarkers(file: string, text: string, version: string): string[] {
  return text.split('\n').flatMap((line, index) => {
    const isDue = line.matchAll(MARKER).some(([, due]) => !isOlderRelease(version, due!));
    return isDue ? `${file}:${index + 1}: ${line.trim()}` : [];
  });
}

/**
 * The minor release before `version`. Patch releases do not count, because they change no protocol. Only the
 * changelog knows the predecessor of a new major version.
 */
function predecessorOf(version: string, changelog: string): string | undefined {
  const [major = 0, minor = 0] = version.split('.').map(Number);
  if (minor > 0) return `${major}.${minor - 1}.0`;
  return new RegExp(`^## (${major - 1}\\.\\d+\\.0)\\b`, 'm').exec(changelog)?.[1];
}

void t.test('no code is left whose "Until" comment names this version or an earlier one', async (t) => {
  // A source archive has no git repository that could list the files.
  const files = globSync(['**', '.*', '.{ci,github,oxlint}/**'], { cwd: ROOT, exclude: NOT_SOURCE }).filter(
    (file) => statSync(ROOT + file, { throwIfNoEntry: false })?.isFile(),
  );
  for (const file of ['proto/versions.ts', 'packaging/host.sh', '.ci/run']) t.ok(files.includes(file), file);
  t.strictSame(
    files.flatMap((file) => dueMarkers(file, read(file), VERSION)),
    [],
    `delete this code, because the version is ${VERSION}`,
  );
});

void t.test('a marker is due from its version on, and is reported with its place', async (t) => {
  const comment = ['// Until', '0.10.0: a reason.'].join(' ');
  const dueAt = (version: string): string[] => dueMarkers('a.ts', `code\n  ${comment}\n`, version);
  for (const version of ['0.9.0', '0.9.12']) t.strictSame(dueAt(version), [], version);
  for (const version of ['0.10.0-rc.1', '0.10.0', '0.11.0', '1.0.0'])
    t.strictSame(dueAt(version), [`a.ts:2: ${comment}`], version);
});

void t.test('PREVIOUS_RELEASE is the release before this version', async (t) => {
  t.equal(PREVIOUS_RELEASE, predecessorOf(VERSION, read('CHANGELOG.md')), 'set it in proto/versions.ts');
  const changelog = '## 1.0.0\n## 0.10.1 (2027-02-02)\n## 0.10.0 (2027-02-01)\n## 0.9.0\n';
  t.strictSame(
    ['0.9.0', '0.9.1', '0.10.0', '1.0.0-rc.1'].map((version) => predecessorOf(version, changelog)),
    ['0.8.0', '0.8.0', '0.9.0', '0.10.0'],
  );
});

void t.test('the tests of mixed clusters run that release', async (t) => {
  const { version } = JSON.parse(sample(PREVIOUS, 'status-h1.json')) as { version: string };
  t.equal(version, PREVIOUS_RELEASE, 'set PREVIOUS in test/released/samples.ts');
});
