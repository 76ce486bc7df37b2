/** The texts that `overlayd flows` and `overlayd policy` share. */
import type { CliContext } from '../../../platform/cli/context.ts';
import { printable } from '../../../platform/cli/output.ts';
import { isDeniedQuery } from '../dns-names.ts';
import type { FlowEnd, FlowListing } from '../schemas.ts';

/** A container with its host, or a class or DNS name with its most recent address. */
export function endText(end: FlowEnd): string {
  const { kind, host, addresses } = end;
  const name = end.dnsName ?? end.name;
  if (isDeniedQuery(end)) return `${name} (DNS query)`;
  if (kind === 'unknown') return name;
  return `${name} (${host ?? `${addresses[0]}${addresses.length > 1 ? ', ...' : ''}`})`;
}

export function durationText(ms: number | undefined): string | undefined {
  return ms === undefined ? undefined : `${Math.min(Math.ceil(ms / 1_000), 999_999_999)}s`;
}

/** Suggests the mode `audit` if none of the networks logs anything. */
export function modeNotes(networks: FlowListing['networks']): string[] {
  if (networks.some(({ mode }) => mode !== 'off')) return [];
  const only = networks.length === 1 ? networks[0]!.name : undefined;
  const subject =
    only === undefined ? 'no network has a policy mode' : `network "${only}" has no policy mode`;
  return [
    `${subject}, so no flows are logged. To log them without blocking any, run "overlayd networks update ${only ?? 'NETWORK'} --policy audit".`,
  ];
}

export function lossNote(lost: number): string[] {
  if (lost === 0) return [];
  return [
    `${lost} verdicts exceeded the limits of the flow log, so counts are too low and rare flows may be missing.`,
  ];
}

/** Writes to stderr, so that stdout stays a table, JSON or YAML. */
export function printNotes(context: CliContext, notes: readonly string[]): void {
  for (const note of notes) context.err(`overlayd: ${printable(note)}\n`);
}
