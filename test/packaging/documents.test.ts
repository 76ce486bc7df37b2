/**
 * Links in the documents lead somewhere, also in the package that npm makes, and the tests that they name
 * exist. So do the pages that messages and packaged files name.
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
/** npm 11 prints an array of packages, and npm 12 an object with their names as keys. */
const PACKAGES = JSON.parse(
  execFileSync('npm', PACK, { cwd: ROOT, encoding: 'utf8', stdio: ['ignore', 'pipe', 'ignore'] }),
) as Record<string, { files: { path: string }[] }>;
const PACKED = Object.values(PACKAGES).flatMap(({ files }) => files.map(({ path }) => path));

const withoutCode = (text: string): string => text.replaceAll(/^```.*?^```/gms, '');

/** The anchor that GitHub gives to a heading. */
const anchorOf = (heading: string): string =>
  heading
    .toLowerCase()
    .replaceAll(/[^\p{L}\p{N} _-]/gu, '')
    .replaceAll(' ', '-');

function anchors(path: string): string[] {
  if (!existsSync(join(ROOT, path))) return [];
  return [...withoutCode(read(path)).matchAll(/^#+ (.+)$/gm)].map(([, heading = '']) => anchorOf(heading));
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

void tap.test("the user's pages do not link to the internals", async (t) => {
  const isForContributors = /^(docs\/internals\/|ARCHITECTURE|CONTRIBUTING)/;
  const pages = DOCUMENTS.filter((path) => !isForContributors.test(path));
  t.ok(pages.includes('README.md'));
  t.strictSame(
    pages.filter((path) => /\]\([./\w]*(internals\/|ARCHITECTURE)/.test(read(path))),
    [],
  );
});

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

/** The pages and headings that messages and packaged files name in this version or the previous release. */
const PRINTED_LINKS = [
  'README.md',
  'docs/getting-started/demo.md',
  'docs/guides/cluster.md#move-a-host',
  'docs/guides/cluster.md#replace-the-only-server',
  'docs/guides/kubernetes.md',
  'docs/guides/outbound.md',
  'docs/guides/proxy.md',
  'docs/guides/rebuild.md',
  'docs/reference/configuration.md',
  'docs/reference/network-options.md',
  'docs/reference/drop-reasons.md',
  'docs/reference/kubernetes.md#changing-the-subnet-or-the-encryption',
  'docs/reference/open-clusters.md',
  'docs/reference/swarm.md',
];

/** Finds `PAGE`, `PAGE#anchor`, `"Heading" and "Heading" in PAGE` and `PAGE, "Heading"`. */
function linksIn(line: string): string[] {
  const mentions = line.matchAll(
    /(?:"[^"]+" (?:and|in) )*(?<![\w/])(docs\/[\w/-]+\.md(?:#[\w-]+)?)(?:, "[^"]+")?/g,
  );
  return [...mentions].flatMap(([mention, page = '']) => {
    const headings = mention.match(/"[^"]+"/g);
    return headings?.map((heading) => `${page}#${anchorOf(heading)}`) ?? [page];
  });
}

function leadsSomewhere(link: string): boolean {
  const [page = '', anchor] = link.split('#');
  return isPacked(page) && (anchor === undefined || anchors(page).includes(anchor));
}

void tap.test('links that this version or the previous release prints lead somewhere', async (t) => {
  for (const link of PRINTED_LINKS) t.ok(leadsSomewhere(link), link);
});

void tap.test('links in the source lead somewhere, and the printed ones are recorded', async (t) => {
  const search = ['-rIF', 'docs/', 'agent', 'proto', 'core-wasm', 'packaging', 'examples'];
  const isNeverPrinted = /^agent\/reference\/|^[^:]+\.[jt]s:\s*(\/\/|\/?\*)/;
  for (const line of execFileSync('grep', search, { cwd: ROOT, encoding: 'utf8' }).split('\n'))
    for (const link of linksIn(line)) {
      const [file] = line.split(':');
      if (isNeverPrinted.test(line)) t.ok(leadsSomewhere(link), `${file}: ${link}`);
      else t.ok(PRINTED_LINKS.includes(link), `${file}: ${link} is in PRINTED_LINKS`);
    }
});
