/**
 * Links in the documents lead somewhere, also in the package that npm makes, and the tests that they name
 * exist.
 */
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync, readdirSync } from 'node:fs';
import { dirname, join, normalize } from 'node:path';
import { fileURLToPath } from 'node:url';
import tap from 'tap';

const ROOT = fileURLToPath(new URL('../../../', import.meta.url));
const read = (path: string): string => readFileSync(join(ROOT, path), 'utf8');
const documentsIn = (directory: string, recursive: boolean): string[] =>
  readdirSync(join(ROOT, directory), { recursive, encoding: 'utf8' }).flatMap((name) =>
    name.endsWith('.md') ? [join(directory, name)] : [],
  );

const DOCUMENTS = [...documentsIn('.', false), ...documentsIn('docs', true)];
const PACK = ['pack', '--dry-run', '--json', '--ignore-scripts'];
const [PACKAGE] = JSON.parse(
  execFileSync('npm', PACK, { cwd: ROOT, encoding: 'utf8', stdio: ['ignore', 'pipe', 'ignore'] }),
) as [{ files: { path: string }[] }];
const PACKED = PACKAGE.files.map(({ path }) => path);

const withoutCode = (text: string): string => text.replaceAll(/^```.*?^```/gms, '');

/** The anchors that GitHub gives to the headings of a document. */
function anchors(path: string): string[] {
  return [...withoutCode(read(path)).matchAll(/^#+ (.+)$/gm)].map(([, heading = '']) =>
    heading
      .toLowerCase()
      .replaceAll(/[^\p{L}\p{N} _-]/gu, '')
      .replaceAll(' ', '-'),
  );
}

function isPacked(path: string): boolean {
  return PACKED.some((file) => file === path || file.startsWith(`${path}/`));
}

for (const path of DOCUMENTS) {
  void tap.test(`links of ${path}`, async (t) => {
    for (const [, link = ''] of withoutCode(read(path)).matchAll(/\]\(([^)\s]+)\)/g)) {
      if (/^[a-z]+:/.test(link)) continue;
      const [file = '', anchor] = link.split('#');
      const target = file === '' ? path : normalize(join(dirname(path), file));
      t.ok(existsSync(join(ROOT, target)), link);
      if (anchor !== undefined) t.ok(anchors(target).includes(anchor), `${link}: a heading`);
      if (isPacked(path)) t.ok(isPacked(target), `${link}: in the package`);
    }
  });
}

void tap.test('what the package has, and has not', async (t) => {
  for (const path of [
    'build/agent/main.js',
    'build/bundle/LICENSES',
    'build/core-wasm/core.wasm',
    'packaging/install.sh',
  ])
    t.ok(PACKED.includes(path), path);
  t.strictSame(
    PACKED.filter((path) => /\.(map|cache)$|debug|^build\/(test|bench)/.test(path)),
    [],
  );
});

void tap.test('files that the documents mention', async (t) => {
  const directories = /`((?:agent|proto|core-wasm|packaging|bench|test)\/[\w./-]*)`/g;
  for (const path of DOCUMENTS.filter((document) => document !== 'docs/internals/threats.md'))
    for (const [, file = ''] of read(path).matchAll(directories))
      t.ok(existsSync(join(ROOT, file)), `${path}: ${file}`);
});

void tap.test('the tests that docs/internals/threats.md names', async (t) => {
  const cited = [...read('docs/internals/threats.md').matchAll(/`(test\/[^`]+)`((?: "[^"]+")*)/g)];
  t.not(cited.length, 0);
  for (const [, path = '', names = ''] of cited) {
    const file = `${path}.test.ts`;
    const text = existsSync(join(ROOT, file)) ? read(file) : '';
    t.not(text, '', file);
    for (const [, name = ''] of names.matchAll(/"([^"]+)"/g)) t.ok(text.includes(name), `${file}: ${name}`);
  }
});
