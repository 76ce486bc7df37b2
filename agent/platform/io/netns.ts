/**
 * Runs code in another network namespace: setns(2), network_namespaces(7).
 *
 * CLONE_NEWNET moves only the calling thread. The code is synchronous, so no other work of this thread can
 * run in the wrong namespace, and no thread is created that would inherit it. Other threads are not affected.
 * A child process that opens descriptors and passes them back would cost one process per call and gain
 * nothing.
 */
import { fstatSync, readlinkSync, statSync } from 'node:fs';
import { OverlaydError } from '../base/errors.ts';
import * as libc from './libc.ts';
import { holdsCapability, missingCapability, systemError } from './system-error.ts';

const OWN = '/proc/thread-self/ns/net';

/**
 * Runs `use` in the namespace at `path`, and switches back. Throws OverlaydError if the namespace cannot be
 * entered. Aborts the process if switching back fails, because all later work would happen in a container's
 * namespace.
 */
export function inNamespace<T>(path: string, use: () => T): T {
  const there = openNamespace(path);
  try {
    return inNamespaceOf(there, path, use);
  } finally {
    libc.close(there);
  }
}

/**
 * Like `inNamespace`, for an open namespace descriptor. For the current namespace it just calls `use`. `path`
 * is used in error messages.
 */
export function inNamespaceOf<T>(there: number, path: string, use: () => T): T {
  if (isOwnNamespace(there)) return use();
  const home = readlinkSync(OWN);
  const back = openNamespace(OWN);
  try {
    if (libc.setns(there, libc.CLONE_NEWNET) < 0) throw enterError(path);
    try {
      return use();
    } finally {
      if (libc.setns(back, libc.CLONE_NEWNET) < 0 || readlinkSync(OWN) !== home) stranded(path);
    }
  } finally {
    libc.close(back);
  }
}

/**
 * Whether the descriptor refers to this thread's current namespace, even if it was opened through a bind
 * mount.
 */
export function isOwnNamespace(namespace: number): boolean {
  const [given, own] = [fstatSync(namespace), statSync(OWN)];
  return given.ino === own.ino && given.dev === own.dev;
}

/**
 * Whether the path of a namespace exists. Unlike `existsSync`, it is also true for /proc/PID/ns/net of a
 * process with more capabilities than this one, because the kernel then refuses to follow the link.
 */
export function namespaceExists(path: string): boolean {
  try {
    statSync(path);
    return true;
  } catch (error) {
    return path.startsWith('/proc/') && (error as NodeJS.ErrnoException).code === 'EACCES';
  }
}

function openNamespace(path: string): number {
  const fd = libc.open(path, libc.O_RDONLY | libc.O_CLOEXEC);
  if (fd >= 0) return fd;
  throw systemError(
    'OVL_NETNS',
    `cannot open the network namespace ${path}`,
    'The namespace is deleted when its container stops. Start the container again.',
  );
}

/**
 * True if the namespace exists but may not be entered: a capability is missing, or a system call filter
 * forbids it.
 */
export function isOutOfReach(error: unknown): boolean {
  return (
    error instanceof OverlaydError && (error.code === 'OVL_CAPABILITY' || error.code === 'OVL_NETNS_DENIED')
  );
}

function enterError(path: string): Error {
  const number = libc.errno();
  if (number === libc.EPERM && !holdsCapability('CAP_SYS_ADMIN')) {
    return missingCapability('CAP_SYS_ADMIN', `cannot enter the network namespace ${path}`);
  }
  const code = number === libc.EPERM ? 'OVL_NETNS_DENIED' : 'OVL_NETNS';
  return systemError(code, `cannot enter the network namespace ${path}`, undefined, number);
}

function stranded(path: string): never {
  process.stderr.write(
    `overlayd: cannot leave the network namespace ${path}; exiting, so that the service manager restarts overlayd\n`,
  );
  process.abort();
}
