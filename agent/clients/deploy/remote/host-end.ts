/**
 * The host's end of a link. It runs as the user who has logged in, and so has only that user's rights.
 *
 * It lives as long as the link, and then releases its locks.
 */
import { once } from 'node:events';
import { performServerHandshake } from 'node:http2';
import type { ServerHttp2Stream } from 'node:http2';
import { connect } from 'node:net';
import type { Server } from 'node:net';
import type { Duplex, Readable } from 'node:stream';
import { problemOf } from '../../../platform/api/problem.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { reasonOf } from '../../../platform/base/reason.ts';
import { VERSION } from '../../../platform/base/version.ts';
import { DEFAULT_SOCKET } from '../../../platform/config/defaults.ts';
import { dockerSocketOf } from '../../compose/engine/local-engine.ts';
import type { HostOperation } from './interface.ts';
import { OPERATIONS } from './operations.ts';
import { lockProject } from './project-lock.ts';
import { GREETING, PROTOCOL, SESSION_OPTIONS, TARGETS, splice, supervise, transportOf } from './protocol.ts';
import type { Target } from './protocol.ts';

type Environment = Readonly<Record<string, string | undefined>>;

/** Clients may cancel any number of requests, because they have logged in. */
const ANY_RESETS = { streamResetBurst: 2 ** 30, streamResetRate: 2 ** 30 };
const NEWLINE = 0x0a;

/** The hidden command that `ssh` runs. */
export async function serveStandardStreams(environment: Environment): Promise<void> {
  process.stdout.write(`${GREETING}${PROTOCOL}\n`);
  await serveLink(transportOf(process.stdin, process.stdout), environment);
}

/** Resolves when the link has ended. */
export async function serveLink(
  transport: Duplex,
  environment: Environment,
  operations: Readonly<Record<string, HostOperation>> = OPERATIONS,
): Promise<void> {
  const locks = new Map<string, Promise<Server>>();
  const lock = async (request: unknown): Promise<void> => {
    const project = String(request);
    const held = locks.getOrInsertComputed(project, () => lockProject(project, userOf(environment)));
    held.catch(() => locks.delete(project));
    await held;
  };
  const all = new Map<string, HostOperation>([
    ['/hello', () => Promise.resolve({ nowMs: Date.now() })],
    ['/lock', lock],
    ...Object.entries(operations).map(([name, operation]) => [`/call/${name}`, operation] as const),
  ]);

  const session = performServerHandshake(transport, { ...SESSION_OPTIONS, ...ANY_RESETS });
  supervise(session, transport, () => session.destroy());
  session.on('stream', (stream, { ':path': path = '' }) => {
    stream.on('error', () => undefined);
    const target = TARGETS.find((each) => path === `/tunnel/${each}`);
    const work = target ? tunnel(stream, target, environment) : call(stream, path, all.get(path));
    work.catch((error: unknown) => {
      const problem = problemOf(error instanceof OverlaydError ? error : unexpected(error));
      respond(stream, problem.status, problem);
    });
  });
  await new Promise((resolve) => {
    session.on('error', resolve).once('close', resolve);
    transport.on('error', resolve).once('end', resolve).once('close', resolve);
  });

  session.destroy();
  transport.destroy();
  await Promise.allSettled(Array.from(locks.values(), async (held) => (await held).close()));
}

async function call(stream: ServerHttp2Stream, path: string, operation?: HostOperation): Promise<void> {
  if (operation === undefined) {
    throw new OverlaydError('OVL_DEPLOY_VERSION', `overlayd ${VERSION} lacks the operation ${path}`, {
      hint: 'Install the same version of overlayd on that host as on this machine.',
    });
  }
  const request: unknown = JSON.parse(await firstLine(stream));
  respond(stream, 200, await operation(request, stream));
}

/** Leaves the rest in the stream. */
async function firstLine(stream: Readable): Promise<string> {
  const chunks: Buffer[] = [];
  for await (const chunk of stream.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>) {
    const end = chunk.indexOf(NEWLINE);
    chunks.push(end < 0 ? chunk : chunk.subarray(0, end));
    if (end < 0) continue;
    stream.unshift(chunk.subarray(end + 1));
    break;
  }
  return Buffer.concat(chunks).toString();
}

function respond(stream: ServerHttp2Stream, status: number, body: unknown): void {
  if (stream.destroyed || stream.closed) return;
  stream.respond({ ':status': status });
  stream.end(JSON.stringify(body ?? null)).resume();
}

async function tunnel(stream: ServerHttp2Stream, target: Target, environment: Environment): Promise<void> {
  const path = socketOf(target, environment);
  const socket = connect({ path, allowHalfOpen: true });
  await once(socket, 'connect').catch((error: unknown) => {
    throw unreachable(target, path, error, userOf(environment));
  });
  if (stream.destroyed || stream.closed) return void socket.destroy();
  stream.respond({ ':status': 200 });
  splice(socket, socket.pipe(stream));
}

function socketOf(target: Target, environment: Environment): string {
  if (target === 'daemon') return environment['OVERLAYD_SOCKET'] || DEFAULT_SOCKET;
  const socket = dockerSocketOf(environment['DOCKER_HOST']);
  if (socket !== undefined) return socket;
  throw new OverlaydError('OVL_DOCKER_ABSENT', 'DOCKER_HOST is not a Unix socket', {
    hint: `Unset that variable for user ${userOf(environment)} on that host.`,
  });
}

function unreachable(target: Target, path: string, cause: unknown, user: string): OverlaydError {
  const isDocker = target === 'docker';
  const name = isDocker ? 'Docker' : "overlayd's daemon";
  if (['EACCES', 'EPERM'].includes((cause as NodeJS.ErrnoException).code ?? '')) {
    const group = isDocker ? 'the group "docker"' : 'the group that owns the socket';
    return new OverlaydError('OVL_NOT_PERMITTED', `user ${user} may not use ${name} on ${path}`, {
      hint: `Add that user to ${group} on that host, or name another user in x-ssh, as in "root@HOST".`,
      exitCode: 4,
    });
  }
  const [code, unit, variable] = isDocker
    ? ['OVL_DOCKER_ABSENT', 'docker', 'DOCKER_HOST']
    : ['OVL_DAEMON_UNREACHABLE', 'overlayd', 'OVERLAYD_SOCKET'];
  return new OverlaydError(code, `${name} does not answer on ${path}: ${reasonOf(cause)}`, {
    hint: `Run "systemctl start ${unit}" on that host. If it has another socket, set ${variable} for user ${user} there.`,
  });
}

function unexpected(error: unknown): OverlaydError {
  return new OverlaydError('OVL_INTERNAL', reasonOf(error));
}

function userOf(environment: Environment): string {
  return environment['USER'] ?? String(process.getuid?.());
}
