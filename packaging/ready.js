/**
 * Prepares a clone for running: installs its packages and compiles it, but only the parts that have changed.
 * It announces slow steps before it starts them. With --tests it also compiles what the tests need. Every
 * version of Node must be able to parse this file, so that it can report the required version.
 */
import { spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import * as fs from 'node:fs';
import { fileURLToPath } from 'node:url';

/** Each part lists its sources, and a file that every compilation of it writes. */
const CORE = {
  name: 'the packet core',
  from: ['core-wasm', 'asconfig.json'],
  into: 'build/core-wasm/core.wasm',
  command: ['asc', '--config', 'asconfig.json', '--target', 'release'],
};
const DEBUG_CORE = {
  ...CORE,
  name: 'its debug build',
  into: 'build/core-wasm/core.debug.wasm',
  command: ['asc', '--config', 'asconfig.json', '--target', 'debug'],
};
const BUILD_FILES = ['bundle.js', 'caches.js', 'licences.js', 'tsconfig.json'].map(
  (name) => `packaging/${name}`,
);
const DAEMON = {
  name: 'the daemon',
  from: ['agent', 'proto', 'package.json', 'package-lock.json', 'tsconfig.json', ...BUILD_FILES],
  into: 'build/agent/main.js',
  command: ['tsc', '-p', 'packaging/tsconfig.json'],
};
const DAEMON_AND_TESTS = {
  ...DAEMON,
  name: 'the daemon with its tests',
  from: [...DAEMON.from, 'bench', 'test'],
  command: ['tsc', '-p', 'tsconfig.json'],
};
const PARTS = process.argv.includes('--tests') ? [CORE, DEBUG_CORE, DAEMON_AND_TESTS] : [CORE, DAEMON];
const STAMPS = 'build/ready.json';

const say = (text) => process.stderr.write(`overlayd: ${text}\n`);
const read = (path) => JSON.parse(fs.readFileSync(path, 'utf8'));

/** The output goes to stderr: stdout is that of "npm pack". */
function run(command, args, env = process.env) {
  return new Promise((resolve, reject) => {
    const child = spawn(command, args, { env, stdio: ['ignore', 2, 2] });
    child.on('error', reject);
    child.on('exit', (code) => (code === 0 ? resolve() : reject(new Error(`${command} failed`))));
  });
}

/** Whether all packages of the lock file are installed, except those for other platforms. */
function arePackagesThere() {
  if (!fs.existsSync('node_modules/.package-lock.json')) return false;
  const { packages: there } = read('node_modules/.package-lock.json');
  return Object.entries(read('package-lock.json').packages).every(
    ([path, { version, optional }]) =>
      path === '' || (there[path] === undefined ? optional === true : there[path].version === version),
  );
}

/**
 * To build a git dependency, npm runs a second "npm install" in a temporary clone, and marks it with this
 * variable. With -g and without --install-links, that install replaces the package's directory by a link to
 * the clone, and the first one fails minutes later. Since npm 12, the second install is never global.
 */
function isGlobalGitInstall() {
  const { _PACOTE_NO_PREPARE_, npm_config_global, npm_config_location, npm_config_install_links } =
    process.env;
  const isGlobal = npm_config_global === 'true' || npm_config_location === 'global';
  return _PACOTE_NO_PREPARE_ !== undefined && isGlobal && npm_config_install_links !== 'true';
}

async function installPackages() {
  // A symbolic link points to the packages of another clone.
  if (arePackagesThere() || fs.lstatSync('node_modules', { throwIfNoEntry: false })?.isSymbolicLink()) return;
  say('installing packages ...');
  // The settings of the calling npm refer to another directory, so they are removed.
  const env = Object.entries(process.env).filter(
    ([name]) => !/^npm_config_(global|location|prefix|local_prefix|omit|dry_run)$/i.test(name),
  );
  await run('npm', ['ci', '--ignore-scripts', '--loglevel=error'], Object.fromEntries(env));
}

function filesIn(path) {
  if (!fs.statSync(path).isDirectory()) return [path];
  return fs
    .readdirSync(path)
    .sort()
    .flatMap((name) => filesIn(`${path}/${name}`));
}

/**
 * A stamp of the inputs and of the output's modification time, because another build may have replaced the
 * output since.
 */
function stampOf({ from, into }) {
  const hash = createHash('sha1');
  for (const file of from.flatMap(filesIn)) hash.update(`${file}\0`).update(fs.readFileSync(file));
  return `${hash.digest('hex')} ${fs.statSync(into, { throwIfNoEntry: false })?.mtimeMs}`;
}

async function compile() {
  const before = fs.existsSync(STAMPS) ? read(STAMPS) : {};
  const stale = PARTS.filter((part) => before[part.name] !== stampOf(part));
  if (stale.length === 0) return say('nothing has changed since the last build');
  say(`compiling ${stale.map(({ name }) => name).join(' and ')} ...`);
  await Promise.all(stale.map(({ command: [name, ...args] }) => run(`node_modules/.bin/${name}`, args)));
  for (const file of ['agent', 'proto'].flatMap((directory) => filesIn(`build/${directory}`)))
    if (!fs.existsSync(file.replace(/^build\/(.*)\.js(\.map)?$/, '$1.ts'))) fs.rmSync(file);
  await run(process.execPath, ['packaging/bundle.js']);
  await run(process.execPath, ['build/agent/reference/man.js', 'build/overlayd.1']);
  const stamps = [...PARTS, DAEMON].map((part) => [part.name, stampOf(part)]);
  fs.writeFileSync(STAMPS, JSON.stringify({ ...before, ...Object.fromEntries(stamps) }));
}

process.chdir(fileURLToPath(new URL('..', import.meta.url)));
const needed = read('package.json').engines.node.replace('>=', '');
if (needed.localeCompare(process.versions.node, 'en', { numeric: true }) > 0) {
  say(`needs Node.js ${needed} or newer; ${process.execPath} is ${process.versions.node}`);
  process.exit(1);
}
if (isGlobalGitInstall()) {
  say('npm cannot install a git URL with -g alone. Run the same command with --install-links.');
  process.exit(1);
}
try {
  await installPackages();
  await compile();
} catch (error) {
  say(error.message);
  process.exitCode = 1;
}
