/**
 * Keeps two commands from changing one project on this host at the same time.
 *
 * The lock is a listening socket with an abstract name. It needs no directory that all users may write, and
 * the kernel releases it however the process ends. It tells each client who holds it.
 */
import { hash } from 'node:crypto';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import type { Server } from 'node:net';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { printable } from '../../../platform/cli/output.ts';

const ANSWER_MS = 2_000;
const HOLDER_MAX_LENGTH = 200;

/** Closing the server releases the lock. Throws OverlaydError. */
export async function lockProject(project: string, user: string): Promise<Server> {
  const path = `\0overlayd/project/${hash('sha256', project)}`;
  const holder = `process ${process.pid} of user ${user}, since ${new Date().toISOString()}`;
  const server = createServer((socket) => socket.on('error', () => undefined).end(holder));
  try {
    await once(server.listen(path), 'listening');
    return server;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EADDRINUSE') throw error;
    const message = `another command is changing the project "${project}" (${await holderAt(path)})`;
    throw new OverlaydError('OVL_DEPLOY_LOCKED', printable(message), {
      hint: 'Wait until it has ended, and run this command again. A command that has lost its connection ends within a minute.',
    });
  }
}

async function holderAt(path: string): Promise<string> {
  const socket = connect(path).on('error', () => undefined);
  try {
    const [text] = (await once(socket, 'data', { signal: AbortSignal.timeout(ANSWER_MS) })) as [Buffer];
    return text.toString('utf8', 0, HOLDER_MAX_LENGTH);
  } catch {
    return 'its process does not respond';
  } finally {
    socket.destroy();
  }
}
