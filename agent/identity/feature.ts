/** Host identities: pinned keys, revocations, `overlayd identities` and `overlayd revoke`. */
import type { StateChange } from '../../proto/state/interface.ts';
import type { Identities } from '../../proto/state/trust/identities.ts';
import type { Finding } from '../base/finding.ts';
import { readIdentitiesFile } from '../config/identities-file.ts';
import type { RunConfig } from '../config/run-config.ts';
import type { Feature, ReloadStep } from '../feature/feature.ts';
import { identityRoutes } from './api.ts';
import { checkSharedIdentities } from './checks.ts';
import { IdentityControl } from './identity-control.ts';
import type { IdentityControlOptions } from './identity-control.ts';
import type { PinFile } from './pin-file.ts';

export interface IdentityFeatureOptions extends IdentityControlOptions {
  readonly pins: PinFile;
  /** Addresses of the live hosts, by name. */
  readonly addresses: () => ReadonlyMap<string, string>;
}

export class IdentityFeature implements Feature {
  readonly control: IdentityControl;
  readonly routes;
  readonly #identities: Identities;
  readonly #pins: PinFile;
  readonly #addresses: IdentityFeatureOptions['addresses'];

  constructor(options: IdentityFeatureOptions) {
    this.control = new IdentityControl(options);
    this.routes = identityRoutes(this.control);
    this.#identities = options.state.identities;
    this.#pins = options.pins;
    this.#addresses = options.addresses;
  }

  findings(): Finding[] {
    return [...this.control.findings(), ...checkSharedIdentities(this.control.list(), this.#addresses())];
  }

  prepareReload({ identitiesFile }: RunConfig): ReloadStep {
    const listed = identitiesFile === undefined ? undefined : readIdentitiesFile(identitiesFile);
    return { commit: () => this.control.setListed(listed) };
  }

  handleChanges(changes: readonly StateChange[]): void {
    if (changes.some(({ scope }) => scope === 0)) this.control.tell();
  }

  tick(): void {
    this.control.tick();
    this.#pins.write(this.#identities.version, this.#identities.pins());
  }

  close(): void {
    this.tick();
  }
}
