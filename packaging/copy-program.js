/**
 * copy-program.js DIRECTORY: copies the compiled daemon and only the packages that it needs at run time. Run it after the build.
 *
 * Packages are found as Node finds them: in a clone, and in an install by npm, where they may be beside overlayd.
 */
import { cpSync, existsSync, readFileSync, rmSync } from 'node:fs';
import { dirname, join, relative, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';

const ROOT = fileURLToPath(new URL('..', import.meta.url));
/** Files that are not needed at run time, and nested packages, which are examined separately. */
const LEFT_OUT = /\.(map|d\.[cm]?ts|md)$|(^|\/)core\.debug\.wasm$|(^|\/)node_modules$/;

const [out] = process.argv.slice(2).map((path) => resolve(path));
if (out === undefined) {
  console.error('usage: copy-program.js DIRECTORY');
  process.exit(2);
}
if (!existsSync(join(ROOT, 'build/agent/main.js'))) {
  console.error('nothing is built: npm run build');
  process.exit(1);
}

function copy(from, to) {
  cpSync(from, to, {
    recursive: true,
    dereference: true,
    filter: (path) => !LEFT_OUT.test(relative(from, path)),
  });
}

/** Returns undefined for an optional package that is not installed on this platform. */
function find(name, from) {
  const directory = join(from, 'node_modules', name);
  if (existsSync(directory)) return directory;
  return dirname(from) === from ? undefined : find(name, dirname(from));
}

/** The copied packages, by destination path. */
const placed = new Map();

function addPackagesOf(directory, place) {
  const { dependencies = {}, optionalDependencies = {} } = JSON.parse(
    readFileSync(join(directory, 'package.json'), 'utf8'),
  );
  for (const name of Object.keys({ ...dependencies, ...optionalDependencies })) {
    const found = find(name, directory);
    if (found === undefined && name in optionalDependencies) continue;
    if (found === undefined) throw new Error(`the package ${name} is missing: npm ci`);
    // A package goes to the top level or, if another version is there, below the package that needs it.
    const places = [out, place].map((above) => join(above, 'node_modules', name));
    const free = places.find((each) => !placed.has(each) || placed.get(each) === found);
    if (placed.has(free)) continue;
    placed.set(free, found);
    copy(found, free);
    addPackagesOf(found, free);
  }
}

rmSync(out, { recursive: true, force: true });
for (const path of [
  'package.json',
  'LICENSE',
  'build/agent',
  'build/proto',
  'build/core-wasm',
  'agent/inspect/page/files',
  'packaging/plugin.sh',
])
  copy(join(ROOT, path), join(out, path));
addPackagesOf(ROOT, out);
