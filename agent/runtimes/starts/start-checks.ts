/**
 * Refuses the start of a container whose name is in use on its network, or whose rules or settings would be
 * ignored. Every runtime's adapter passes its containers through here.
 *
 * A container from before the upgrade is never refused, because a restart or a reboot must not stop it. The
 * doctor reports its faults instead.
 */
import type { OverlaydError } from '../../platform/base/errors.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import type { NetworkDefinition } from '../../overlay/networks/interface.ts';
import { hasPolicyMode } from '../../overlay/networks/options.ts';
import { NameHolders } from './name-holders.ts';
import type { NameClaim, NameHolder, NameHoldersOptions } from './name-holders.ts';
import { isOlderContainer } from './older-containers.ts';
import type { ContainerAge } from './older-containers.ts';
import { nameInUse, rulesWithoutMode } from './refusals.ts';

export interface StartChecksOptions extends NameHoldersOptions {
  readonly stateDir: string;
  /** Whether a host has the network with this ID in its configuration. */
  readonly isConfigured: (network: string) => boolean;
}

export interface Start extends NameClaim, ContainerAge {
  /** An orchestrator has chosen the name, and is responsible for it. */
  readonly isOrchestrated?: boolean | undefined;
  /** The container's Compose service. */
  readonly service?: string | undefined;
  /** The networks for which the container has rules. One of them needs a mode. */
  readonly ruledNetworks?: readonly NetworkDefinition[] | undefined;
  /** The refusal of a setting that overlayd would ignore. */
  readonly ignored?: OverlaydError | undefined;
}

export class StartChecks implements Feature {
  readonly #options: StartChecksOptions;
  readonly #names: NameHolders;

  constructor(options: StartChecksOptions) {
    this.#options = options;
    this.#names = new NameHolders(options);
  }

  /** Calls `attach` if the container may start. Otherwise rejects with OverlaydError. */
  async admit<T>(start: Start, attach: () => Promise<T>): Promise<T> {
    if (isOlderContainer(this.#options.stateDir, start)) return this.#names.claim(start, undefined, attach);

    const error = start.ignored ?? this.#ruleError(start);
    if (error !== undefined) throw error;

    const refusal = (holder: NameHolder): Error => nameInUse(start, holder, start.service);
    return this.#names.claim(start, start.isOrchestrated === true ? undefined : refusal, attach);
  }

  close(): void {
    this.#names.close();
  }

  #ruleError({ name, network, ruledNetworks = [] }: Start): OverlaydError | undefined {
    if (ruledNetworks.length === 0 || ruledNetworks.some(hasPolicyMode)) return undefined;
    const settable = ruledNetworks.find(({ id }) => !this.#options.isConfigured(id));
    return rulesWithoutMode(name, network.name, settable?.name);
  }
}
