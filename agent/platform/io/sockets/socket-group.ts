/** Lets the members of a group use one of overlayd's sockets, as Docker does with its group "docker". */
import { readFileSync } from 'node:fs';
import { chown } from 'node:fs/promises';
import { OverlaydError, sentence } from '../../base/errors.ts';
import type { Log } from '../../base/log.ts';
import { setting } from '../../base/setting.ts';

/** This group is used if it exists and no other is configured. */
const DEFAULT_GROUP = 'overlayd';

export interface SocketGroup {
  readonly name: string;
  readonly id: number;
  readonly isDefault: boolean;
}

/**
 * Returns undefined if only the process's user and group get access. Throws OverlaydError if `wanted` does
 * not exist.
 */
export function socketGroup(
  wanted: string | undefined,
  groups: () => string = () => readFileSync('/etc/group', 'utf8'),
): SocketGroup | undefined {
  const name = wanted ?? DEFAULT_GROUP;
  const isDefault = wanted === undefined;
  if (/^\d+$/.test(name)) return { name, id: Number(name), isDefault };
  const fields = textOr(groups, '')
    .split('\n')
    .map((line) => line.split(':'));
  const id = Number(fields.find(([group]) => group === name)?.[2] || Number.NaN);
  if (Number.isInteger(id)) return { name, id, isDefault };
  if (isDefault) return undefined;
  throw new OverlaydError('OVL_SOCKET_GROUP', `there is no group "${name}" in /etc/group`, {
    hint: `Create it with "groupadd --system ${name}", or set ${setting('socket-group')} to its numeric ID.`,
    exitCode: 2,
  });
}

/** Throws OverlaydError on failure. For the default group, a failure is only logged. */
export async function openToGroup(
  socket: string,
  { name, id, isDefault }: SocketGroup,
  log: Log,
): Promise<void> {
  try {
    await chown(socket, -1, id);
    log.info({ path: socket }, `members of the group "${name}" may control overlayd`);
  } catch (cause) {
    const error = new OverlaydError('OVL_SOCKET_GROUP', `cannot change the group of ${socket} to "${name}"`, {
      hint: 'overlayd needs CAP_CHOWN, or must be a member of the group.',
      cause,
      exitCode: 4,
    });
    if (!isDefault) throw error;
    log.warn({ path: socket }, sentence(error));
  }
}

function textOr(read: () => string, otherwise: string): string {
  try {
    return read();
  } catch {
    return otherwise;
  }
}
