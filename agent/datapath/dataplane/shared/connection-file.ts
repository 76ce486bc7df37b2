/**
 * The file that backs the core's connection tracking table (core-wasm/tables/connection.ts). All packet
 * threads map it into their memory, and so does the next run of the daemon, so that tracked connections
 * survive even a `kill -9`.
 *
 *   "overlayd flows\0\0" @0 · u32 version @16 · u32 size @20 · u8[16] boot id @24 · other fields:
 *   connection.ts
 *
 * A file with a different header is replaced and never modified, because another process may have it mapped.
 *
 * A process dies of SIGBUS if it touches a mapped page that a full file system cannot provide, so only
 * allocated pages are mapped. The file's head, which contains the header, is always allocated. Its body is
 * allocated once the table is in use, and a memfd holds it until then (packet-thread/connection-mapping.ts).
 */
import {
  closeSync,
  constants,
  fstatSync,
  ftruncateSync,
  mkdirSync,
  openSync,
  readFileSync,
  readSync,
  renameSync,
  rmSync,
  statfsSync,
  writeSync,
} from 'node:fs';
import { randomFillSync } from 'node:crypto';
import { constants as system } from 'node:os';
import { dirname } from 'node:path';
import { errno, errnoName, fallocate, memfdCreate, mmapShared } from '../../../platform/io/libc.ts';
import { monotonicMs } from '../../../platform/base/clock.ts';
import { reasonOf } from '../../../platform/base/reason.ts';
import { systemError } from '../../../platform/io/system-error.ts';
import { kernelMsAt } from '../../../platform/io/time-namespace.ts';
import {
  CONNECTION_BASE,
  CONNECTION_LAST_BALANCED,
  CONNECTION_LAST_SEEN,
  CONNECTION_SECRETS,
  CONNECTION_VERSION,
  LAYOUT_END,
  POLICY_CONNECTION_BASE,
  POLICY_CONNECTION_END,
  POLICY_CONNECTION_VERSION,
  STATE_BOOT_MS,
  STATE_BOOT_SECONDS,
} from './core-abi.ts';
import type { Core } from './core.ts';

const MAGIC = 'overlayd flows\0\0';
const VERSION_AT = 16;
const SIZE_AT = 20;
const BOOT_AT = 24;
const COMPARED_BYTES = 40;
const SECRETS_BYTES = 16;
const BOOT_ID = '/proc/sys/kernel/random/boot_id';
const OTHERS_BITS = 0o077;
/** A multiple of every page size. */
export const HEAD_BYTES = 65_536;
/** The unit of `blocks` in stat(2). */
const BLOCK_BYTES = 512;
/** The body takes at most half of the free space, because other programs need /run too. */
const ROOM_FACTOR = 2;
/** The offsets in the header of the times that stay 0 until the table has a connection. */
export const USE_MARKS = [CONNECTION_LAST_SEEN, CONNECTION_LAST_BALANCED] as const;

/** One of the core's two tables of connections: its place in memory, and what is lost without its file. */
export interface ConnectionTable {
  readonly base: number;
  readonly end: number;
  readonly version: number;
  readonly connections: string;
}

export const SERVICE_CONNECTIONS: ConnectionTable = {
  base: CONNECTION_BASE,
  end: LAYOUT_END,
  version: CONNECTION_VERSION,
  connections: 'to services and mesh ports',
};
/** The table of core-wasm/tables/policy-connection.ts. */
export const POLICY_CONNECTIONS: ConnectionTable = {
  base: POLICY_CONNECTION_BASE,
  end: POLICY_CONNECTION_END,
  version: POLICY_CONNECTION_VERSION,
  connections: 'of containers with a network policy',
};

/** What another thread needs in order to map a table. */
export interface ConnectionStore {
  readonly table: ConnectionTable;
  /** The file, or a memfd in its place. If it is -1, each packet thread has a private table. */
  readonly fd: number;
  /** The memfd that holds the body until the file has room for it, or -1. */
  readonly standInFd: number;
  /** The directory of the file. It is undefined if `fd` is no file there. */
  readonly directory: string | undefined;
}

/** Why a table is not in its file, and so ends with the daemon. */
export interface FileProblem {
  readonly path: string;
  readonly table: ConnectionTable;
  readonly reason: string;
  /** The free space with which the table would fit. */
  readonly neededBytes: number;
  /** True if the file could not be opened, which only the next run tries again. */
  readonly needsRestart: boolean;
}

export class ConnectionFile implements ConnectionStore {
  readonly table: ConnectionTable;
  readonly fd: number;
  readonly standInFd: number;
  readonly directory: string | undefined;
  readonly #path: string | undefined;
  #failure: string | undefined;
  #hasBody = false;

  /** Opens or creates the file. Never throws. The fallback is a memfd, which is lost on restart. */
  constructor(path: string | undefined, table = SERVICE_CONNECTIONS) {
    const layout = layoutOf(table);
    let fd: number | undefined;
    try {
      if (path !== undefined) fd = openFile(path, layout);
    } catch (error) {
      this.#failure = reasonOf(error);
    }

    this.table = table;
    this.#path = path;
    this.directory = fd === undefined ? undefined : dirname(path!);
    this.fd = fd ?? openMemory(layout);
    this.standInFd = fd === undefined ? -1 : openMemory(layout);
  }

  /** Maps the table for a core of the main thread. Throws OverlaydError. */
  map(core: Core, base: number): void {
    this.#allocateIfUsed();
    mapConnections(core, base, this, this.#hasBody);
  }

  problem(): FileProblem | undefined {
    this.#allocateIfUsed();
    const { table, directory } = this;
    if (this.#path === undefined || this.#failure === undefined) return undefined;

    const neededBytes = ROOM_FACTOR * (table.end - table.base - HEAD_BYTES);
    return {
      path: this.#path,
      table,
      reason: this.#failure,
      neededBytes,
      needsRestart: directory === undefined,
    };
  }

  #allocateIfUsed(): void {
    if (this.#hasBody || this.directory === undefined) return;
    if (USE_MARKS.every((offset) => this.readWord(offset) === 0)) return;

    this.#failure = allocateBody(this);
    this.#hasBody = this.#failure === undefined;
  }

  /** Reads a u32 of the header. */
  readWord(offset: number): number {
    const word = Buffer.alloc(4);
    if (this.fd >= 0) readSync(this.fd, word, 0, word.length, offset);
    return word.readUInt32LE();
  }

  /** Writes a u32 to the header. */
  writeWord(offset: number, value: number): void {
    const word = Buffer.alloc(4);
    word.writeUInt32LE(value);
    if (this.fd >= 0) writeSync(this.fd, word, 0, word.length, offset);
  }

  close(): void {
    for (const fd of [this.fd, this.standInFd]) if (fd >= 0) closeSync(fd);
  }
}

/** Returns the reason of a failure. Any thread may call this, also for a body that is allocated. */
export function allocateBody({ table, fd, directory }: ConnectionStore): string | undefined {
  if (directory === undefined) return undefined;
  const size = table.end - table.base;

  try {
    // Another thread may be allocating. In this order, its pages do not count as both taken and missing.
    const { bavail, bsize } = statfsSync(directory);
    const missingBytes = size - fstatSync(fd).blocks * BLOCK_BYTES;
    if (bavail * bsize < ROOM_FACTOR * missingBytes) return `${directory} has too little free space`;

    // After a failure, tmpfs frees all untouched pages of the range, so the range excludes the head.
    allocate(fd, HEAD_BYTES, size - HEAD_BYTES);
    return undefined;
  } catch (error) {
    return reasonOf(error);
  }
}

function allocate(fd: number, offset: number, length: number): void {
  // Some file systems cannot allocate in advance. They get only the check of their free space.
  if (fallocate(fd, offset, length) === 0 || errno() === system.errno.EOPNOTSUPP) return;
  throw new Error(errnoName(errno()));
}

interface FileLayout {
  readonly header: Uint8Array;
  readonly size: number;
}

function layoutOf({ base, end, version }: ConnectionTable): FileLayout {
  const size = end - base;
  const header = Buffer.alloc(COMPARED_BYTES);
  header.write(MAGIC, 'latin1');
  header.writeUInt32LE(version, VERSION_AT);
  header.writeUInt32LE(size, SIZE_AT);
  header.write(readFileSync(BOOT_ID, 'latin1').replaceAll('-', ''), BOOT_AT, 'hex');
  return { header, size };
}

function openFile(path: string, layout: FileLayout): number {
  const fd = openExisting(path, layout) ?? createFile(path, layout);
  try {
    allocate(fd, 0, HEAD_BYTES);
    return fd;
  } catch (error) {
    closeSync(fd);
    throw error;
  }
}

function openMemory(layout: FileLayout): number {
  const fd = memfdCreate('overlayd-flows');
  if (fd >= 0) initialise(fd, layout);
  return fd;
}

/**
 * Opens the file of an earlier run. Returns undefined if it is missing, not private to this user, or has
 * another size or header.
 */
function openExisting(path: string, { header, size }: FileLayout): number | undefined {
  let fd: number;
  try {
    fd = openSync(path, constants.O_RDWR | constants.O_NOFOLLOW | constants.O_NONBLOCK);
  } catch {
    return undefined;
  }
  const stat = fstatSync(fd);
  const isOwn = stat.isFile() && stat.uid === process.geteuid?.() && (stat.mode & OTHERS_BITS) === 0;
  const storedHeader = new Uint8Array(header.length);
  if (
    isOwn &&
    stat.size === size &&
    readSync(fd, storedHeader, 0, storedHeader.length, 0) === storedHeader.length
  ) {
    if (Buffer.compare(storedHeader, header) === 0) return fd;
  }
  closeSync(fd);
  return undefined;
}

function createFile(path: string, table: FileLayout): number {
  mkdirSync(dirname(path), { recursive: true, mode: 0o755 });
  const draft = `${path}.new`;
  rmSync(draft, { force: true });
  const fd = openSync(draft, constants.O_RDWR | constants.O_CREAT | constants.O_EXCL, 0o600);
  try {
    initialise(fd, table);
    renameSync(draft, path);
    return fd;
  } catch (error) {
    closeSync(fd);
    rmSync(draft, { force: true });
    throw error;
  }
}

function initialise(fd: number, { header, size }: FileLayout): void {
  ftruncateSync(fd, size);
  writeSync(fd, header, 0, header.length, 0);
  const secrets = randomFillSync(new Uint8Array(SECRETS_BYTES));
  secrets[SECRETS_BYTES / 2] = (secrets[SECRETS_BYTES / 2] ?? 0) | 1; // the second secret must be odd
  writeSync(fd, secrets, 0, secrets.length, CONNECTION_SECRETS);
}

/**
 * Maps the file over the core's table, with the stand-in unless `hasBody`. `base` is the process address of
 * the core's memory. Throws OverlaydError.
 */
export function mapConnections(core: Core, base: number, store: ConnectionStore, hasBody: boolean): void {
  const nowMs = monotonicMs();
  const kernelMs = kernelMsAt(nowMs);
  core.view.setInt32(STATE_BOOT_MS, (kernelMs % 1000) - (nowMs % 1000), true);
  core.view.setUint32(STATE_BOOT_SECONDS, Math.floor(kernelMs / 1000) - Math.floor(nowMs / 1000), true);

  mapRange(base, store.table, store.fd, 0, HEAD_BYTES);
  mapBody(base, store.table, hasBody || store.directory === undefined ? store.fd : store.standInFd);
}

/** Throws OverlaydError. */
export function mapBody(base: number, table: ConnectionTable, fd: number): void {
  mapRange(base, table, fd, HEAD_BYTES, table.end - table.base);
}

function mapRange(base: number, table: ConnectionTable, fd: number, start: number, end: number): void {
  if (fd >= 0 && mmapShared(base + table.base + start, end - start, fd, start) !== 0)
    throw systemError('OVL_FLOWS', 'cannot map the flow table');
}
