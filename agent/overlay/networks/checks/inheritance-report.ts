/**
 * Reports the options that a network has got without a command: from a removed network of its name, or by a
 * merge after a partition. Docker and Podman show no message of a successful call, so the report stays until
 * the operator has set the option.
 */
import { z } from 'zod';
import { timeOf } from '../../../../proto/networks/change-times.ts';
import type { Merge } from '../../../../proto/networks/keeper.ts';
import { TIMED_OPTIONS } from '../../../../proto/networks/options.ts';
import { losesOption } from '../../../../proto/networks/protections.ts';
import { NETWORKS_MAX } from '../../../../proto/networks/registry.ts';
import type { MadeNetwork } from '../../../../proto/state/values/network.ts';
import { limited, logFinding } from '../../../platform/base/findings/finding.ts';
import type { Finding } from '../../../platform/base/findings/finding.ts';
import type { Log } from '../../../platform/base/log.ts';
import { quoted } from '../../../platform/base/shell.ts';
import { StateFile, listUnder } from '../../../platform/store/state-file.ts';
import type { StateFormat } from '../../../platform/store/state-file.ts';
import type { NetworkDefinitions } from '../definitions/definitions.ts';
import { DEFAULT_WORD, NETWORK_OPTIONS, defaultText, encryptCommand, optionOf } from '../options.ts';
import { recreation } from '../subnets/route-overlaps.ts';

const KEYS = [...TIMED_OPTIONS, 'encrypted'] as const;
const entrySchema = z.object({
  id: z.string(),
  key: z.enum(KEYS),
  former: z.string(),
  value: z.string(),
  /** Absent for an option that the network got at its creation. `atMs` is the option's time. */
  merge: z.object({ kind: z.enum(['updates', 'twin', 'successor']), atMs: z.number() }).optional(),
});
type Entry = z.infer<typeof entrySchema>;

const MERGE_CAUSES = {
  updates: 'hosts that could not reach each other have both updated it',
  twin: 'it has merged with an older network of that name',
  successor: 'another host has set that on a network of that name during a partition',
} as const;

const FILE: StateFormat<readonly Entry[]> = {
  name: 'inherited-options.json',
  subject: 'the list of options that networks have inherited',
  ...listUnder('options', z.array(entrySchema).max(NETWORKS_MAX * KEYS.length)),
  writing: 'best-effort',
  ifDamaged: 'ignore',
};

type Definitions = Pick<NetworkDefinitions, 'find' | 'resolve' | 'merged' | 'creation' | 'updates'>;

export class InheritanceReport {
  readonly #definitions: Definitions;
  readonly #file: StateFile<readonly Entry[]>;
  #entries: readonly Entry[];

  constructor(stateDir: string, definitions: Definitions, log: Log) {
    this.#definitions = definitions;
    this.#file = new StateFile(stateDir, FILE, log);
    this.#entries = this.#file.read();

    const add = (name: string, added: readonly Entry[]): void => {
      const isReplaced = ({ id, key }: Entry): boolean =>
        added.some((each) => each.id === id && each.key === key);
      if (added.length > 0) this.#store([...this.#entries.filter((entry) => !isReplaced(entry)), ...added]);

      for (const entry of added) logFinding(log, findingOf(name, entry), { network: name });
    };

    definitions.creation.inherited.watch(({ network: { id, name }, changes }) =>
      add(
        name,
        changes.map((change) => ({ ...change, id })),
      ),
    );
    definitions.merged.watch((merge) => add(merge.after.name, entriesOfMerge(merge)));
    definitions.updates.updated.watch(({ network, update }) => {
      const isStillReported = ({ id, key }: Entry): boolean =>
        update[key] === undefined || definitions.find(id)?.id !== network.id;
      if (!this.#entries.every(isStillReported)) this.#store(this.#entries.filter(isStillReported));
    });
  }

  /** The findings about all networks, or about the one with this ID. */
  findings(only?: string): Finding[] {
    const wanted = this.#entries.filter(({ id }) => only === undefined || id === only);
    return limited(
      wanted.flatMap((entry) => {
        const name = this.#nameIfCurrent(entry);
        return name === undefined ? [] : findingOf(name, entry);
      }),
    );
  }

  /** Whether a report about this network ends only when some host gives an option a new time. */
  awaitsUpdate(id: string): boolean {
    return this.#entries.some(
      (entry) => entry.id === id && entry.merge !== undefined && this.#nameIfCurrent(entry) !== undefined,
    );
  }

  /** Undefined if the network was removed, or if any host has changed the option since. */
  #nameIfCurrent({ id, key, value, merge }: Entry): string | undefined {
    const network = this.#definitions.resolve(id)?.made;
    if (network === undefined || valueTextOf(network, key) !== value) return undefined;

    if (merge === undefined || key === 'encrypted') return network.name;
    return merge.atMs === timeOf(network.made.labels, key) ? network.name : undefined;
  }

  #store(entries: readonly Entry[]): void {
    this.#entries = entries.filter((entry) => this.#nameIfCurrent(entry) !== undefined);
    this.#file.write(this.#entries);
  }
}

function valueTextOf({ encrypted, made }: MadeNetwork, key: Entry['key']): string {
  const value = key === 'encrypted' ? encrypted : optionOf(made, key);
  return `${value ?? DEFAULT_WORD}`;
}

/** After a merge of updates, an operator has set each value, so only a weaker one is reported. */
function entriesOfMerge({ kind, before, after }: Merge): Entry[] {
  return TIMED_OPTIONS.flatMap((key) => {
    const former = valueTextOf(before, key);
    const value = valueTextOf(after, key);
    const isWeaker = losesOption(before.made.labels, after.made.labels, key);
    const isReported = kind === 'updates' ? isWeaker : former !== value;
    if (!isReported) return [];

    const { id, labels } = after.made;
    return { id, key, former, value, merge: { kind, atMs: timeOf(labels, key) } };
  });
}

function findingOf(name: string, { key, former, value, merge }: Entry): Finding {
  if (key === 'encrypted' && value === 'false') {
    return {
      check: 'network',
      severity: 'info',
      what: `network "${name}" is unencrypted, like the removed network of that name`,
      cure: `To encrypt it, run ${encryptCommand(name)}. If it must stay unencrypted, give it the option encrypted=false where it is created, such as driver_opts in a Compose file.`,
    };
  }

  if (key === 'encrypted') {
    return {
      check: 'network',
      severity: 'info',
      what: `network "${name}" has kept the encryption of the removed network of that name`,
      cure: `If you do not want that, ${recreation(name, 'the option encrypted=false')} Otherwise ${encryptCommand(name)} on this host ends this note.`,
    };
  }

  const { name: option } = NETWORK_OPTIONS[key];
  const unset = defaultText(key);
  const update = (to: string): string => `"overlayd networks update ${name} --opt ${option}=${quoted(to)}"`;
  const check = key === 'policy' || key === 'guard' ? key : 'network';

  const gotEgressHostsLate = merge?.kind === 'successor' && key === 'egressVia' && former === unset;
  if (gotEgressHostsLate) {
    return {
      check,
      severity: 'warn',
      what: `network "${name}" got ${option}=${value} from another network of that name only after its creation, so its containers may have connected from their own host's address`,
      cure: `To keep the option, run ${update(value)}. Otherwise run ${update(former)}.`,
    };
  }

  if (merge !== undefined) {
    return {
      check,
      severity: 'warn',
      what: `network "${name}" has changed from ${option}=${former} to ${option}=${value}, because ${MERGE_CAUSES[merge.kind]}`,
      cure: `Run ${update(former)}. If the change is intended, run ${update(value)}.`,
    };
  }

  if (value === former) {
    return {
      check,
      severity: 'info',
      what: `network "${name}" has kept ${option}=${value} from the removed network of that name`,
      cure:
        key === 'policy'
          ? `If you do not want that, run ${update('off')}. Stored rules are kept too: see "overlayd policy show ${name}".`
          : `If you do not want that, run ${update(unset)}.`,
    };
  }

  return {
    check,
    severity: 'warn',
    what: `network "${name}" was created with the option ${option}=${value}, but the removed network of that name had ${option}=${former}`,
    cure: `Run ${update(former)}, and change the option where the network is created, such as driver_opts in a Compose file. If ${value} is intended, run ${update(value)} on this host.`,
  };
}
