/**
 * copy-program.js FOLDER: the compiled daemon and the packages that it needs at run time, and nothing else. After the build.
 *
 * Packages are found as Node finds them: in a clone, and in an install by npm, where they may be beside overlayd.
 */
import { cpSync, existsSync, readFileSync, rmSync } from 'node:fs';
import { dirname, join, relative, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';

const ROOT = fileURLToPath(new URL('..', import.meta.url));
/** For reading, not for running; and nested packages, each of which is looked at by itself. */
const LEFT_OUT = /\.(map|d\.[cm]?ts|md)$|(^|\/)core\.debug\.wasm$|(^|\/)node_modules$/;

const [out] = process.argv.slice(2).map((path) => resolve(path));
if (out === undefined) {
  console.error('usage: copy-program.js FOLDER');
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

/** Undefined for one that is optional and not for this platform. */
function find(name, from) {
  const folder = join(from, 'node_modules', name);
  if (existsSync(folder)) return folder;
  return dirname(from) === from ? undefined : find(name, dirname(from));
}

/** By place. */
const placed = new Map();

function addPackagesOf(folder, place) {
  const { dependencies = {}, optionalDependencies = {} } = JSON.parse(
    readFileSync(join(folder, 'package.json'), 'utf8'),
  );
  for (const name of Object.keys({ ...dependencies, ...optionalDependencies })) {
    const found = find(name, folder);
    if (found === undefined && name in optionalDependencies) continue;
    if (found === undefined) throw new Error(`the package ${name} is missing: npm ci`);
    // At the top, or where another version is there, beside whoever needs it.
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
  'agent/page/files',
])
  copy(join(ROOT, path), join(out, path));
addPackagesOf(ROOT, out);
