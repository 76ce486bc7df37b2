/** Each test file gets the cached programs that it uses, also when no other file runs. */
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import t from 'tap';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { CACHED_PROGRAMS, programsOf } from './cached-programs.ts';
import { isUnit, testFiles } from './suites.ts';

const ROOT = fileURLToPath(PROGRAM_ROOT);
const NAMES = CACHED_PROGRAMS.map(({ name }) => name);
const NEEDS = new Map(testFiles(ROOT).map((file) => [file, programsOf(ROOT, file)]));

void t.test('the needs are read from a file and its imports', async (test) => {
  const root = test.testdir({
    test: {
      'path.test.ts': `const tool = '.cache/debian13-guest/root'; const runtime = 'nomad';`,
      'variable.test.ts': `for (const name of ['podman4', 'podman5']) runtimeProblem(name);`,
      'import.test.ts': `import { start } from './outer.ts';`,
      'outer.ts': `import {\n  server,\n} from './inner.ts';\nruntimeDirectory('openssh');`,
      'inner.ts': `programPath('caddy'); type Runtime = 'nomad'; function runtimeProblem() {}`,
    },
  });
  test.strictSame(programsOf(root, 'test/path.test.ts'), ['debian13-guest']);
  test.strictSame(programsOf(root, 'test/variable.test.ts'), ['podman5', 'podman4']);
  test.strictSame(programsOf(root, 'test/import.test.ts'), ['openssh', 'caddy']);
});

void t.test('the files of this repository', async (test) => {
  for (const [file, name] of [
    ['docker/start-checks', 'podman5'],
    ['docker/compose-networks', 'compose-newest'],
    ['netns/inspect/dns-rules-flows', 'dnsmasq'],
  ] as const)
    test.ok(NEEDS.get(`test/${file}.test.ts`)?.includes(name), `${file} gets ${name}`);

  const used = new Set([...NEEDS.values()].flat());
  const unused = NAMES.filter((name) => !used.has(name));
  test.strictSame(unused, [], 'each program has a test');

  const units = [...NEEDS].filter(([file, names]) => isUnit({ file }) && names.length > 0);
  test.strictSame(units, [], 'no unit test causes a download');
});

void t.test('no module reaches the cache in a way that the runner cannot read', async (test) => {
  const modules = globSync('test/**/*.ts', { cwd: ROOT, exclude: ['test/runner/**', 'test/fuzz/**'] });
  const unreadable = modules.filter((module) =>
    readFileSync(join(ROOT, module), 'utf8')
      .matchAll(/['"`/]\.cache(?:['"`]|\/([\w-]*))/g)
      .some(([, name = '']) => !NAMES.includes(name)),
  );
  test.strictSame(
    unreadable.sort(),
    // These define `programPath` and `runtimeDirectory`, and build the releases on demand.
    ['test/docker/proxy-images.ts', 'test/docker/runtime-host.ts', 'test/released/build.ts'],
    'write the path as .cache/NAME, with a name from test/runner/cached-programs.ts',
  );
});
