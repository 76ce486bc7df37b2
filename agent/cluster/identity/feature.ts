/** Host identities: pinned keys, revocations, `overlayd identities` and `overlayd revoke`. */
import { TABLE } from '../../../proto/state/interface.ts';
import type { StateChange } from '../../../proto/state/interface.ts';
import type { Identities } from '../../../proto/state/trust/identities.ts';
import { isUp } from '../../../proto/swim/peer.ts';
import { everySeconds } from '../../platform/base/beat.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { unwatchAll } from '../../platform/base/signal.ts';
import type { Unwatch, Watchable } from '../../platform/base/signal.ts';
import { readIdentitiesFile } from '../../platform/config/files/identities-file.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';
import type { Feature, ReloadStep } from '../../platform/feature/feature.ts';
import { announceAbsentHosts, pinAbsentHosts } from './absent-hosts.ts';
import type { AbsentHostsOptions } from './absent-hosts.ts';
import { identityRoutes } from './api.ts';
import { checkDamagedFiles, checkSharedIdentities } from './checks.ts';
import { IdentityControl } from './identity-control.ts';
import type { IdentityControlOptions } from './identity-control.ts';
import type { PinFile } from './pin-file.ts';

/** The interval at which new pins and revocations are saved, and a failed write is repeated. */
const SAVE_SECONDS = 2;
/** Within this time, a host that has started learns which members are up. */
const ABSENT_SECONDS = 10;

export interface IdentityFeatureOptions extends IdentityControlOptions {
  readonly state: IdentityControlOptions['state'] & AbsentHostsOptions['state'];
  readonly pins: PinFile;
  readonly changed: { readonly clusterRecords: Watchable<readonly StateChange[]> };
  /** Sends the records that this host has written. */
  readonly touch: () => void;
  /** Addresses of the live hosts, by name. */
  readonly addresses: () => ReadonlyMap<string, string>;
}

export class IdentityFeature implements Feature {
  readonly control: IdentityControl;
  readonly routes;
  readonly #identities: Identities;
  readonly #pins: PinFile;
  readonly #paths: readonly string[];
  readonly #unwatch: Unwatch;
  readonly #addresses: IdentityFeatureOptions['addresses'];

  constructor(options: IdentityFeatureOptions) {
    this.control = new IdentityControl(options);
    this.routes = identityRoutes(this.control);
    this.#identities = options.state.identities;
    this.#pins = options.pins;
    this.#paths = [options.pins.path, options.file.path];
    this.#addresses = options.addresses;

    const { self, state, swim, changed, touch } = options;
    const absent: AbsentHostsOptions = { self, state, isUp: (name) => isUp(swim.member(name)) };
    pinAbsentHosts(absent);
    this.#unwatch = unwatchAll(
      changed.clusterRecords.watch((changes) => {
        if (changes.some(({ table }) => table === TABLE.absentHost)) pinAbsentHosts(absent);
        this.control.report();
      }),
      everySeconds(ABSENT_SECONDS, () => {
        if (announceAbsentHosts(monotonicMs(), absent)) touch();
      }),
      everySeconds(SAVE_SECONDS, () => this.#save()),
    );
  }

  findings(): Finding[] {
    return [
      ...this.control.findings(),
      ...checkSharedIdentities(this.control.list(), this.#addresses()),
      // A closed cluster has its keys and revocations in cluster.json too.
      ...(this.#identities.admitted === undefined ? checkDamagedFiles(this.#paths) : []),
    ];
  }

  prepareReload({ identitiesFile }: RunConfig): ReloadStep {
    const listed = identitiesFile === undefined ? undefined : readIdentitiesFile(identitiesFile);
    return { commit: () => this.control.setListed(listed) };
  }

  close(): void {
    this.#unwatch();
    this.#save();
  }

  #save(): void {
    this.control.save();
    this.#pins.write(this.#identities.version, this.#identities.pins());
  }
}
