/**
 * Detects an unprivileged container, such as those of Proxmox and Incus. Its root has all capabilities, but
 * the kernel accepts them only for the container's own namespaces; user_namespaces(7).
 */
import { readFileSync } from 'node:fs';

/** For messages. */
export const USER_NAMESPACE = 'a user namespace, such as an unprivileged LXC container';

/** The machine's own namespace maps all user IDs to themselves. */
export function isInUserNamespace(): boolean {
  try {
    return !/^\s*0\s+0\s+4294967295\s*$/.test(readFileSync('/proc/self/uid_map', 'latin1'));
  } catch {
    return false;
  }
}
