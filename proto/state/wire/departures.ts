/**
 * Lets a host find out whether hosts that it lists as down left the cluster while it was stopped or cut off.
 * The messages are `D7`, u8 version 1, u8 kind. They are not signed, because they only change what is
 * displayed.
 *
 *     24 LEFT-QUERY   n u8 · n × (name text · epoch u64)    the last runs of these hosts that the sender has
 *                                                           seen
 *     25 LEFT-REPLY   the same                              the hosts that left in that run or a later one
 */
import { ByteReader, ByteWriter, encodeText } from '../../bytes.ts';
import { STATE_MAGIC, STATE_VERSION } from './messages.ts';

const KINDS = { query: 24, reply: 25 } as const;
/** A message must fit one packet. */
const RUNS_MAX_BYTES = 1_000;
/** The epoch and the length of the name. */
const RUN_OVERHEAD_BYTES = 10;

/** One run of a host's daemon. */
export interface HostRun {
  readonly name: string;
  readonly epoch: bigint;
}

export interface DepartureMessage {
  readonly kind: keyof typeof KINDS;
  readonly runs: readonly HostRun[];
}

export function isDepartureMessage(bytes: Uint8Array): boolean {
  const isKind = bytes[2] === KINDS.query || bytes[2] === KINDS.reply;
  return bytes[0] === STATE_MAGIC && bytes[1] === STATE_VERSION && isKind;
}

/** Leaves out the runs that do not fit. */
export function encodeDepartures({ kind, runs }: DepartureMessage): Uint8Array {
  let bytes = 0;
  const fitting = runs.filter(
    ({ name }) => (bytes += encodeText(name).length + RUN_OVERHEAD_BYTES) <= RUNS_MAX_BYTES,
  );
  const out = new ByteWriter(64).u8(STATE_MAGIC).u8(STATE_VERSION).u8(KINDS[kind]).u8(fitting.length);
  for (const { name, epoch } of fitting) out.text(name).u64(epoch);
  return out.finish();
}

/** Call only if isDepartureMessage is true. Throws WireError. */
export function decodeDepartures(bytes: Uint8Array): DepartureMessage {
  const reader = new ByteReader(bytes, 2);
  const kind = reader.u8() === KINDS.query ? 'query' : 'reply';
  const runs = Array.from({ length: reader.u8() }, () => ({
    name: reader.text(RUNS_MAX_BYTES),
    epoch: reader.u64(),
  }));
  return { kind, runs };
}
