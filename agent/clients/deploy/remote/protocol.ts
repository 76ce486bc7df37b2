/**
 * What both ends of a link share. The host's end prints a greeting, and HTTP/2 follows on the same streams.
 *
 *   POST /tunnel/TARGET  both bodies are the bytes of one connection to that socket
 *   POST /call/NAME      the body is the request as one line of JSON, followed by the operation's own body
 *   POST /lock           like a call, with the project's name as the request
 *   POST /hello          like a call, and returns the host's time
 *
 * A response with a status other than 200 is a problem, as in the daemon's API.
 */
import type { Http2Session, Http2Stream, SessionOptions } from 'node:http2';
import type { Socket } from 'node:net';
import { Duplex } from 'node:stream';
import type { Readable, Writable } from 'node:stream';
import { z } from 'zod';

/** The number that follows is the protocol's version. A login shell may print any text before it. */
export const GREETING = '\0overlayd-link ';
export const PROTOCOL = 1;

export const TARGETS = ['docker', 'daemon'] as const;
export type Target = (typeof TARGETS)[number];

export const helloSchema = z.object({ nowMs: z.number() });

/** The default windows of 64 kB would limit a build context to that much per round trip. */
const STREAM_WINDOW_BYTES = 4 << 20;
const SESSION_WINDOW_BYTES = 64 << 20;
export const SESSION_OPTIONS = {
  settings: { initialWindowSize: STREAM_WINDOW_BYTES, maxFrameSize: 256 << 10 },
  // In megabytes. Beyond it, new streams would be refused while others have much data queued.
  maxSessionMemory: 1024,
} satisfies SessionOptions;

export function transportOf(readable: Readable, writable: Writable): Duplex {
  // The types of Node.js lack this documented form.
  return Duplex.from({ readable, writable } as never);
}

const PING_MS = 5_000;
const SILENT_PINGS = 6;
export const SILENCE_SECONDS = (PING_MS * SILENT_PINGS) / 1000;

/**
 * Opens the session's window, and calls `onSilence` when the other end has vanished. Any byte is a sign of
 * life, because the reply to a ping may wait behind much data. Counting ticks instead of time forgives a
 * pause of this process.
 */
export function supervise(session: Http2Session, transport: Duplex, onSilence: () => void): void {
  let silentTicks = 0;
  session.setLocalWindowSize(SESSION_WINDOW_BYTES);
  transport.on('data', () => (silentTicks = 0));
  const timer = setInterval(() => {
    if (++silentTicks > SILENT_PINGS) onSilence();
    else if (!session.destroyed) session.ping(() => undefined);
  }, PING_MS).unref();
  session.once('close', () => clearInterval(timer));
}

/**
 * Completes a tunnel whose `socket` is already piped into `stream`. Each direction may end before the other,
 * which `exec` and `build` rely on.
 */
export function splice(socket: Socket, stream: Http2Stream): void {
  stream.pipe(socket);
  // What one side has written before it went away is still delivered to the other.
  socket.on('error', () => undefined);
  socket.once('close', () => stream.end(() => stream.close()).resume());
  stream.on('error', () => undefined);
  stream.once('close', () => socket.resume().destroySoon());
}
