/**
 * The `overlayd capture` command. It polls the daemon for captured frames, and prints them or writes a pcapng
 * file.
 */
import { randomUUID } from 'node:crypto';
import { closeSync, openSync, writeSync } from 'node:fs';
import { InvalidArgumentError } from 'commander';
import type { Command } from 'commander';
import { bytesToIp } from '../../../proto/address.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { reasonOf } from '../../platform/base/reason.ts';
import { socketOption, verb, withClient } from '../../platform/cli/client-command.ts';
import type { CliContext } from '../../platform/cli/context.ts';
import { printable } from '../../platform/cli/output.ts';
import { repeat } from '../../platform/cli/repeat.ts';
import { formatHostPort } from '../../platform/config/address.ts';
import { captureApi } from './api.ts';
import { PcapngWriter } from './pcapng.ts';
import type { CapturedFrame } from './schemas.ts';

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
      if (pcapng === undefined) context.out(lineOf(frame), 'verbatim');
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

// Formats a one-line summary of a frame, in the style of tcpdump.

const ETHERNET_BYTES = 14;
const TYPES: Readonly<Record<number, string>> = { 0x0806: 'ARP', 0x8100: 'VLAN', 0x88cc: 'LLDP' };
const PROTOCOLS: Readonly<Record<number, string>> = {
  1: 'ICMP',
  2: 'IGMP',
  6: 'TCP',
  17: 'UDP',
  58: 'ICMPv6',
  132: 'SCTP',
};
const WITH_PORTS = new Set([6, 17, 132]);

export function summaryOf(frame: Uint8Array): string {
  const view = new DataView(frame.buffer, frame.byteOffset, frame.length);
  const type = frame.length < ETHERNET_BYTES ? 0 : view.getUint16(12);
  if (type === 0x0800 && frame.length >= 34) {
    const header = ((frame[14] as number) & 15) * 4;
    const isFirst = (view.getUint16(20) & 0x1fff) === 0;
    return packet(view, frame, 26, 4, frame[23] as number, isFirst ? ETHERNET_BYTES + header : frame.length);
  }
  if (type === 0x86dd && frame.length >= 54) return packet(view, frame, 22, 16, frame[20] as number, 54);
  if (type === 0x0806 && frame.length >= 42) {
    const [sender, target] = [frame.subarray(28, 32), frame.subarray(38, 42)].map((bytes) =>
      bytesToIp(bytes),
    );
    return view.getUint16(20) === 1
      ? `ARP request for ${target} from ${sender}`
      : `ARP reply from ${sender} to ${target}`;
  }
  return TYPES[type] ?? `type 0x${type.toString(16).padStart(4, '0')}`;
}

function packet(
  view: DataView,
  frame: Uint8Array,
  at: number,
  size: number,
  protocol: number,
  body: number,
): string {
  const hasPorts = WITH_PORTS.has(protocol) && frame.length >= body + 4;
  const endpoint = (index: number): string => {
    const ip = bytesToIp(frame.subarray(at + index * size, at + (index + 1) * size))!;
    return hasPorts ? formatHostPort(ip, view.getUint16(body + index * 2)) : ip;
  };
  return `${PROTOCOLS[protocol] ?? `protocol ${protocol}`} ${endpoint(0)} > ${endpoint(1)}`;
}
