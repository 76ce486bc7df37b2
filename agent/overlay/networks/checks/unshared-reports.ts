/**
 * The record in which a worker tells the administrators that it has changes which they lack (unshared.ts).
 *
 * The record changes nothing, and only the doctor reads it. A worker may lie, so the administrator checks the
 * updates against its own networks, and prints a command only for the settings that protect more. Lists
 * are not among them: a worker could name itself as an egress host, and so read the traffic.
 */
import { z } from 'zod';
import type { TimedOption } from '../../../../proto/networks/options.ts';
import { strictness } from '../../../../proto/networks/protections.ts';
import { TABLE } from '../../../../proto/state/interface.ts';
import type { StateNode } from '../../../../proto/state/interface.ts';
import { monotonicMs } from '../../../platform/base/clock.ts';
import { limited } from '../../../platform/base/findings/finding.ts';
import type { Finding } from '../../../platform/base/findings/finding.ts';
import { listed } from '../../../platform/base/findings/limits.ts';
import { quoted } from '../../../platform/base/shell.ts';
import type { NetworkDefinitions } from '../definitions/definitions.ts';
import type { NetworkDefinition } from '../interface.ts';
import { NETWORK_OPTIONS, UPDATABLE_KEYS, networkUpdateSchema } from '../options.ts';
import type { NetworkUpdate, OptionKey } from '../options.ts';

const KEY = Uint8Array.of(0);
/** This many updates fit into a record. */
const UPDATES_MAX = 6;

const LISTS: Partial<Record<TimedOption, true>> = {};
for (const key of UPDATABLE_KEYS) if (NETWORK_OPTIONS[key].isList) LISTS[key] = true;
const reportedUpdate: z.ZodType<NetworkUpdate> = networkUpdateSchema.omit(LISTS).strip();

const reportSchema = z.object({
  /** The updates, each with the ID of its network. */
  updates: z.array(z.tuple([z.string(), reportedUpdate])),
  /** The worker's own doctor reports changes, which may be of any kind. */
  isLasting: z.boolean(),
});
type Report = z.infer<typeof reportSchema>;

type Definitions = Pick<NetworkDefinitions, 'find'>;

/** Announces the report, or withdraws an empty one. */
export function announceReport(
  state: Pick<StateNode, 'put' | 'delete'>,
  { updates, isLasting }: Report,
): void {
  const text = JSON.stringify(reportSchema.parse({ updates: updates.slice(0, UPDATES_MAX), isLasting }));
  if (updates.length === 0 && !isLasting) state.delete(monotonicMs(), 0, TABLE.unshared, KEY);
  else state.put(monotonicMs(), 0, TABLE.unshared, KEY, Buffer.from(text));
}

/** Returns an administrator's findings about the reports of workers. */
export function checkReports(state: Pick<StateNode, 'records'>, definitions: Definitions): Finding[] {
  const findings = new Map<string, Finding>();
  const others: string[] = [];
  for (const { owner, value } of state.records(0, TABLE.unshared)) {
    const { updates = [], isLasting = false } = parseReport(value) ?? {};
    const lacking = updates.flatMap(([id, update]) => {
      const network = definitions.find(id);
      if (network === undefined) return [];

      const stricter = stricterSettings(update, network);
      return settingsText(stricter) === '' ? [] : { network, stricter };
    });

    if (isLasting && lacking.length === 0) others.push(owner);
    for (const { network, stricter } of lacking) {
      const command = updateCommand(definitions, network, stricter);
      findings.set(command, {
        check: 'roles',
        severity: 'warn',
        what: `network "${network.name}" lacks settings on this administrator that the worker ${owner} has: ${settingsText(stricter)}`,
        cure: `If you have made that change, for example after the backup from which this host was restored, repeat it: "${command}". Otherwise run "overlayd doctor" on ${owner}.`,
      });
    }
  }

  if (others.length > 0)
    findings.set('', {
      check: 'roles',
      severity: 'warn',
      what: `these workers have changes that no administrator has: ${listed(others.sort())}`,
      cure: 'Run "overlayd doctor --all", which names the changes and their fixes.',
    });

  return limited([...findings.values()]);
}

export function updateCommand(
  definitions: Definitions,
  network: Pick<NetworkDefinition, 'id' | 'name'>,
  update: NetworkUpdate,
): string {
  const flags = settingsOf(update).map((text) => (text === 'encrypted' ? '--encrypted' : `--opt ${text}`));
  const target = definitions.find(network.name)?.id === network.id ? network.name : network.id;
  return ['overlayd networks update', target, ...flags].join(' ');
}

export const settingsText = (update: NetworkUpdate): string => settingsOf(update).join(', ');

function settingsOf({ encrypted, ...options }: NetworkUpdate): string[] {
  const textOf = ([key, value]: [string, unknown]): string =>
    `${NETWORK_OPTIONS[key as OptionKey].name}=${quoted(String(value))}`;
  return [...(encrypted ? ['encrypted'] : []), ...Object.entries(options).map(textOf)];
}

/** The settings of the update that protect more than those of the network. */
function stricterSettings(update: NetworkUpdate, { encrypted, labels }: NetworkDefinition): NetworkUpdate {
  const keys = UPDATABLE_KEYS.filter((key) => {
    if (!(key in update)) return false;

    const updated = { [NETWORK_OPTIONS[key].label]: `${update[key]}` };
    return strictness(updated, key) > strictness(labels, key);
  });

  return {
    ...(update.encrypted && !encrypted && { encrypted: true }),
    ...Object.fromEntries(keys.map((key) => [key, update[key]])),
  };
}

function parseReport(value: Uint8Array): Report | undefined {
  try {
    return reportSchema.parse(JSON.parse(Buffer.from(value).toString()));
  } catch {
    return undefined;
  }
}
