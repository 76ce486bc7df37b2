/**
 * Installs the CNI plugin on a Kubernetes node, from the daemon's pod. The pod mounts the node's two CNI
 * directories at the usual paths. Their paths on the node may differ, so no installed file names them.
 *
 * The pod cannot see whether the node has curl, so the script always gets a copy of this Node.js, with its
 * loader and libraries. The network configuration is written last, because it makes the Node ready.
 *
 * The daemon repeats the installation every few seconds, which repairs missing and damaged files.
 */
import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import { constants, lstatSync } from 'node:fs';
import { copyFile, mkdir, open, readFile, readdir, rename, rm, stat, writeFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { OverlaydError } from '../../platform/base/errors.ts';
import { reasonOf } from '../../platform/base/reason.ts';
import { attachesTo, rivalOf } from './first-configuration.ts';
import { pluginScript } from './installation.ts';

const SCRIPT = '/opt/cni/bin/overlayd';
const NODE_COPIES = '/opt/cni/bin/overlayd.d';
/** k3s and RKE2 leave it to the pod network to install this plugin. */
const LOOPBACK = '/opt/cni/bin/loopback';
const CONFIGURATION = '/etc/cni/net.d/10-overlayd.conflist';
/** With 1.1.0, the runtime calls STATUS, and the Node would be unready during every restart of the daemon. */
const CNI_VERSION = '1.0.0';

export interface NodeInstallation {
  readonly network: string;
  /** The Kubernetes namespace of the daemon's pod. */
  readonly namespace: string;
  /** The admin socket. */
  readonly socket: string;
  /** The directory that contains the node's files. */
  readonly root?: string;
  /** Keeps a changed configuration that works, because service meshes add their plugins to it. */
  readonly isRepair?: boolean;
}

export interface Installed {
  /** The files and directories that were not up to date. */
  readonly written: readonly string[];
  /** The name of another network's configuration, which the runtime uses instead. */
  readonly rival: string | undefined;
}

/** The program's libraries do not change while it runs. */
let knownLibraries: readonly string[] | undefined;

/** Leaves files alone that are up to date. Throws OverlaydError. */
export async function installOnNode({
  network,
  namespace,
  socket,
  root = '/',
  isRepair = false,
}: NodeInstallation): Promise<Installed> {
  const copies = join(root, NODE_COPIES);
  const plugins = [{ type: 'overlayd', capabilities: { portMappings: true } }];
  const configuration = JSON.stringify({ cniVersion: CNI_VERSION, name: network, plugins }, undefined, 2);
  const written: string[] = [];
  const install = async (path: string, text: string, mode: number): Promise<void> => {
    if (await update(join(root, path), text, mode)) written.push(path);
  };
  try {
    const { name: copy, isNew } = await copyNodeJs(copies);
    if (isNew) written.push(NODE_COPIES);
    const diagnosis = `kubectl -n ${namespace} logs -l app=overlayd`;
    const script = pluginScript({ socket, node: `./${basename(NODE_COPIES)}/${copy}/run`, diagnosis });
    await install(SCRIPT, script, 0o755);
    // The target of a symbolic link may exist only outside the pod.
    if (!lstatSync(join(root, LOOPBACK), { throwIfNoEntry: false })) await install(LOOPBACK, script, 0o755);
    const isKept = isRepair && attachesTo(await textOf(join(root, CONFIGURATION)), network);
    if (!isKept) await install(CONFIGURATION, `${configuration}\n`, 0o644);
    for (const name of await readdir(copies))
      if (name !== copy) await rm(join(copies, name), { recursive: true, force: true });
    return { written, rival: await rivalOf(join(root, CONFIGURATION), network) };
  } catch (cause) {
    const { path = SCRIPT } = cause as NodeJS.ErrnoException;
    throw new OverlaydError('OVL_PLUGIN_FILE', `cannot install the CNI plugin: ${path}: ${reasonOf(cause)}`, {
      hint: `The pod needs the node's CNI directories at ${dirname(SCRIPT)} and ${dirname(CONFIGURATION)}, writable and with 150 MB of free space. If one was deleted on the node, delete this pod too.`,
      cause,
    });
  }
}

/** Returns the name of the copy's directory, which differs between builds of Node.js. */
async function copyNodeJs(copies: string): Promise<{ name: string; isNew: boolean }> {
  const libraries = (knownLibraries ??= await librariesOfNodeJs());
  const sources = [process.execPath, ...libraries];
  const files = ['node', ...libraries.map((library) => basename(library))];
  const originals = await Promise.all(sources.map((file) => stat(file)));
  const sizes = originals.map(({ size }) => size);
  const name = `${process.version}-${createHash('sha256').update(sizes.join()).digest('hex').slice(0, 8)}`;
  const loader = files.find((file) => file.startsWith('ld-'));
  const start = loader === undefined ? '' : `"$here/${loader}" --library-path "$here" `;
  const run = `#!/bin/sh\nhere=\${0%/*}\nexec ${start}"$here/node" "$@"\n`;
  const copy = join(copies, name);
  const areIntact = await Promise.all(
    files.map((file, index) => isLike(join(copy, file), originals[index]!)),
  );
  if (areIntact.every(Boolean)) return { name, isNew: await update(join(copy, 'run'), run, 0o755) };

  const partial = join(copies, 'partial');
  for (const directory of [partial, copy]) await rm(directory, { recursive: true, force: true });
  await mkdir(partial, { recursive: true, mode: 0o755 });
  for (const [index, file] of files.entries()) {
    await copyFile(sources[index]!, join(partial, file));
    await syncFile(join(partial, file));
  }
  await update(join(partial, 'run'), run, 0o755);
  await rename(partial, copy);
  return { name, isNew: true };
}

/** Asks glibc's loader, as ldd does. The list includes the loader itself. */
async function librariesOfNodeJs(): Promise<string[]> {
  const env = { LD_TRACE_LOADED_OBJECTS: '1' };
  const { stdout } = await promisify(execFile)(process.execPath, ['--version'], { env });
  return stdout.match(/\/\S+(?= \(0x)/g) ?? [];
}

/** Replaces the file in one step, because the runtime may be reading it. Returns whether it did. */
async function update(file: string, text: string, mode: number): Promise<boolean> {
  if ((await textOf(file)) === text && (await isLike(file, { size: Buffer.byteLength(text), mode })))
    return false;
  await mkdir(dirname(file), { recursive: true, mode: 0o755 });
  await writeFile(`${file}.new`, text, { mode });
  await syncFile(`${file}.new`);
  await rename(`${file}.new`, file);
  return true;
}

/** Whether the file exists, has the size, and is executable if it must be. */
async function isLike(file: string, { size, mode }: { size: number; mode: number }): Promise<boolean> {
  const found = await stat(file).catch(() => undefined);
  return found?.size === size && (mode & ~found.mode & constants.S_IXUSR) === 0;
}

function textOf(file: string): Promise<string> {
  return readFile(file, 'utf8').catch(() => '');
}

async function syncFile(file: string): Promise<void> {
  const handle = await open(file);
  try {
    await handle.sync();
  } finally {
    await handle.close();
  }
}
