/**
 * Reports the networks that lack a fixed protection of a removed network of their name. The findings follow
 * from the cluster's records, so every host has them, whichever host and runtime has created the network.
 */
import { fixedProtectionsOf } from '../../../proto/networks/fixed-protections.ts';
import type { FixedProtection } from '../../../proto/networks/fixed-protections.ts';
import { limited } from '../../platform/base/finding.ts';
import type { Finding } from '../../platform/base/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import { CoalescedTask } from '../../platform/base/serial-queue.ts';
import type { NetworkDefinitions } from './definitions.ts';
import type { NetworkDefinition } from './interface.ts';
import { encryptCommand } from './options.ts';

/** Docker's driver replaces a new network when it has read the labels, which may turn encryption on. */
const LOG_DELAY_MS = 3_000;

const TEXTS: Record<FixedProtection, { readonly what: string; readonly flag?: string }> = {
  encrypted: { what: 'is not encrypted, but a removed network of that name was' },
  internal: { what: 'is not internal, but a removed network of that name was', flag: '--internal' },
  'no-host-gateway': {
    what: 'lets the hosts be its gateway, but a removed network of that name had host-gateway=false',
    flag: '--opt host-gateway=false',
  },
};

type Definitions = Pick<NetworkDefinitions, 'list' | 'expectedProtections' | 'resolved'>;

interface Loss {
  readonly key: string;
  readonly network: NetworkDefinition;
  readonly finding: Finding;
}

export class LostProtections {
  readonly #definitions: Definitions;
  readonly #log: Log;
  readonly #logging: CoalescedTask;
  #losses: readonly Loss[] = [];
  #logged = new Set<string>();

  constructor(definitions: Definitions, log: Log, delayMs = LOG_DELAY_MS) {
    this.#definitions = definitions;
    this.#log = log;
    this.#logging = new CoalescedTask(() => this.#logNew(), { delayMs });
    const check = (): void => {
      this.#losses = this.#find();
      if (this.#losses.some(({ key }) => !this.#logged.has(key))) this.#logging.schedule();
    };
    definitions.resolved.watch(check);
    check();
  }

  /** The findings about all networks, or about the one with this ID. */
  findings(only?: string): Finding[] {
    const losses = this.#losses.filter(({ network }) => only === undefined || network.id === only);
    return limited(losses.map(({ finding }) => finding));
  }

  close(): Promise<void> {
    return this.#logging.close();
  }

  #logNew(): void {
    for (const { key, network, finding } of this.#losses)
      if (!this.#logged.has(key))
        this.#log.warn({ network: network.name }, `${finding.what}. ${finding.cure}`);
    this.#logged = new Set(this.#losses.map(({ key }) => key));
  }

  #find(): Loss[] {
    const expected = this.#definitions.expectedProtections();
    return (expected.size === 0 ? [] : this.#definitions.list()).flatMap((network) =>
      (expected.get(network.name) ?? [])
        .filter((each) => !fixedProtectionsOf(network, network).includes(each))
        .map((lost) => ({ key: `${network.id} ${lost}`, network, finding: findingOf(network.name, lost) })),
    );
  }
}

function findingOf(name: string, lost: FixedProtection): Finding {
  const { what, flag } = TEXTS[lost];
  const fix =
    flag === undefined
      ? `Run ${encryptCommand(name)}.`
      : `Remove it and create it again with ${flag}, or with that setting in its Compose file or manifest.`;
  return {
    check: 'lost-protection',
    severity: 'warn',
    what: `network "${name}" ${what}`,
    cure: `${fix} If the change is intended, run "overlayd networks update ${name} --confirm".`,
  };
}
