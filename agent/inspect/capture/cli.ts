/** The `overlayd capture` command. It polls the daemon for captured frames, and prints them or writes a pcapng file. */
import { randomUUID } from 'node:crypto';
import { closeSync, openSync, writeSync } from 'node:fs';
import { InvalidArgumentError } from 'commander';
import type { Command } from 'commander';
import { OverlaydError } from '../../platform/base/errors.ts';
import { reasonOf } from '../../platform/base/reason.ts';
import { socketOption, verb, withClient } from '../../platform/cli/client-command.ts';
import type { CliContext } from '../../platform/cli/context.ts';
import { printable } from '../../platform/cli/output.ts';
import { repeat } from '../../platform/cli/repeat.ts';
import { captureApi } from './api.ts';
import { PcapngWriter } from './pcapng.ts';
import type { CapturedFrame } from './schemas.ts';
import { summaryOf } from './summary.ts';

const POLL_INTERVAL_MS = 200;

interface CaptureFlags {
  readonly socket: string;
  readonly network?: string;
  readonly write?: string;
  readonly count?: number;
}

export function captureCommand(context: CliContext): Command {
  return verb(
    'capture',
    'capture the frames that pass through this host, with their networks and drop reasons',
    [
      'overlayd capture',
      'overlayd capture --network blue --count 100 -w blue.pcapng',
      'overlayd capture -w - | wireshark -k -i -',
    ],
  )
    .addOption(socketOption())
    .option('--network <NAME>', 'capture only this network')
    .option('-c, --count <N>', 'stop after N frames', positiveInteger)
    .option(
      '-w, --write <FILE>',
      'write the first 240 bytes of each frame to a pcapng file, or to standard output for "-"',
    )
    .action((options: CaptureFlags) => run(context, options));
}

async function run(
  context: CliContext,
  { socket, network, write, count = Infinity }: CaptureFlags,
): Promise<void> {
  const query = { watcher: randomUUID(), ...(network !== undefined && { network }) };
  const file = write === undefined || write === '-' ? undefined : openFile(write);
  const pcapng =
    write === undefined
      ? undefined
      : new PcapngWriter(
          (bytes) => void (file === undefined ? process.stdout.write(bytes) : writeSync(file, bytes)),
        );
  let [taken, lost] = [0, 0];
  await repeat(POLL_INTERVAL_MS, async () => {
    const captured = await withClient(socket, (client) => client.ask(captureApi.read, { query }));
    const frames = captured.frames.slice(0, count - taken);
    for (const frame of frames) {
      if (pcapng === undefined) context.out(lineOf(frame));
      else pcapng.add(frame);
    }
    taken += frames.length;
    lost = captured.lost;
    return taken < count;
  });
  if (file !== undefined) closeSync(file);
  context.err(
    `${taken} frames captured${lost > 0 ? `; ${lost} were missed because the capture buffer was full. Use --network to capture less.` : ''}\n`,
  );
}

function lineOf({ timeMs, network, fromPeer, reason, length, bytes }: CapturedFrame): string {
  const time = new Date(timeMs).toISOString().slice(11, 23);
  const dropNote = reason === undefined ? '' : `  dropped: ${reason}`;
  const direction = fromPeer ? 'in ' : 'out';
  return (
    printable(
      `${time} ${network} ${direction} ${summaryOf(Buffer.from(bytes, 'base64'))}, ${length} bytes${dropNote}`,
    ) + '\n'
  );
}

function openFile(path: string): number {
  try {
    return openSync(path, 'w');
  } catch (error) {
    throw new OverlaydError('OVL_FILE', `cannot write ${path}: ${reasonOf(error)}`, {
      hint: 'Choose a file in a directory that you can write to.',
      cause: error,
    });
  }
}

function positiveInteger(text: string): number {
  if (/^[1-9]\d{0,8}$/.test(text)) return Number(text);
  throw new InvalidArgumentError('Expected a positive integer.');
}
