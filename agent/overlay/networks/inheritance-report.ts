/**
 * Reports what became of a removed network's protection when this host created the next network of its name.
 * Docker and Podman show no message of a successful call, so the report stays until the operator has set
 * the option.
 */
import { z } from 'zod';
import { NETWORKS_MAX } from '../../../proto/networks/registry.ts';
import { limited } from '../../platform/base/finding.ts';
import type { Finding } from '../../platform/base/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import { StateFile, listUnder } from '../../platform/store/state-file.ts';
import type { StateFormat } from '../../platform/store/state-file.ts';
import type { NetworkDefinitions } from './definitions.ts';
import { INHERITED_KEYS } from './inheritance.ts';
import type { OptionChange } from './inheritance.ts';
import { optionOf } from './options.ts';

type Entry = OptionChange & { readonly id: string };

const entrySchema = z.object({
  id: z.string(),
  key: z.enum(INHERITED_KEYS),
  former: z.string(),
  value: z.string(),
});
const FILE: StateFormat<readonly Entry[]> = {
  name: 'inherited-options.json',
  subject: 'the list of options that networks have inherited',
  ...listUnder('options', z.array(entrySchema).max(NETWORKS_MAX * INHERITED_KEYS.length)),
  writing: 'best-effort',
  ifDamaged: 'ignore',
};

type Definitions = Pick<NetworkDefinitions, 'find' | 'succeeded' | 'updated'>;

export class InheritanceReport {
  readonly #definitions: Definitions;
  readonly #file: StateFile<readonly Entry[]>;
  #entries: readonly Entry[];

  constructor(stateDir: string, definitions: Definitions, log: Log) {
    this.#definitions = definitions;
    this.#file = new StateFile(stateDir, FILE, log);
    this.#entries = this.#file.read();
    definitions.succeeded.watch(({ network: { id, name }, changes }) => {
      this.#store([...this.#entries, ...changes.map((change) => ({ ...change, id }))]);
      for (const { severity, what, cure } of this.findings(id))
        log[severity]({ network: name }, `${what}. ${cure}`);
    });
    definitions.updated.watch(({ network, update }) => {
      const isOpen = ({ id, key }: Entry): boolean =>
        update[key] === undefined || definitions.find(id)?.id !== network.id;
      if (!this.#entries.every(isOpen)) this.#store(this.#entries.filter(isOpen));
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

  /** Undefined if the network was removed, or if any host has changed the option since. */
  #nameIfCurrent({ id, key, value }: Entry): string | undefined {
    const network = this.#definitions.find(id);
    return network !== undefined && optionOf(network, key) === value ? network.name : undefined;
  }

  #store(entries: readonly Entry[]): void {
    this.#entries = entries.filter((entry) => this.#nameIfCurrent(entry) !== undefined);
    this.#file.write(this.#entries);
  }
}

function findingOf(name: string, { key, former, value }: OptionChange): Finding {
  const update = (to: string): string => `"overlayd networks update ${name} --opt ${key}=${to}"`;
  if (value === former) {
    return {
      check: key,
      severity: 'info',
      what: `network "${name}" has kept ${key}=${value} from the removed network of that name`,
      cure:
        key === 'policy'
          ? `If you do not want that, run ${update('off')}. Stored rules are kept too: see "overlayd policy show ${name}".`
          : `If you do not want that, run ${update('default')}.`,
    };
  }
  return {
    check: key,
    severity: 'warn',
    what: `network "${name}" was created with the option ${key}=${value}, but the removed network of that name had ${key}=${former}`,
    cure: `Run ${update(former)}, and change the option where the network is created, such as driver_opts in a Compose file. If ${value} is intended, run ${update(value)} on this host.`,
  };
}
