/** What the jobs on network definitions share: the parts of the daemon, and the records of this host. */
import type { NetworkKeeper } from '../../../../proto/networks/keeper.ts';
import type { SavedNetworks } from '../../../../proto/networks/registry.ts';
import type { NetworkResolution, ResolvedNetwork } from '../../../../proto/networks/resolve.ts';
import type { NamedVni, StateNode } from '../../../../proto/state/interface.ts';
import type { GoneNetwork } from '../../../../proto/state/values/network-gone.ts';
import type { Log } from '../../../platform/base/log.ts';
import type { StateFile } from '../../../platform/store/state-file.ts';
import type { ClusterHosts } from '../cluster-hosts.ts';
import type { ProtectionFile } from '../protections/protection-file.ts';
import type { NetworkDefinition } from '../interface.ts';
import type { SpecLimits } from '../network-spec.ts';
import type { OwnRole } from '../own-role.ts';
import type { OwnSubnets } from '../subnets/own-subnets.ts';
import type { RecordTimer } from '../record-timer.ts';
import type { Routing } from '../subnets/routing.ts';
import type { UncountedEndpoints } from '../subnets/uncounted-endpoints.ts';
import type { StoredUses } from './stored-uses.ts';

export interface DefinitionsOptions {
  readonly self: string;
  readonly state: StateNode;
  readonly limits: SpecLimits;
  readonly file: StateFile<SavedNetworks | undefined>;
  readonly ownSubnets?: Pick<OwnSubnets, 'add'>;
  /** Whether a new network is encrypted if its request does not say. Throws OverlaydError. */
  readonly isEncryptedByDefault?: () => boolean;
  /** See local/configured-encryption.ts. */
  readonly configuredEncryption?: {
    isUpdated(network: NamedVni): boolean;
    encrypt(network: NamedVni): void;
  };
  /** Whether this host opens mesh ports. */
  readonly isIngress?: boolean;
  readonly storedUses?: Pick<StoredUses, 'absent' | 'note' | 'unknownHosts' | 'beginAt'>;
  readonly uncounted?: Pick<UncountedEndpoints, 'addTo'>;
  readonly protections?: ProtectionFile;
  readonly hosts?: ClusterHosts;
  readonly log: Log;
}

/** The networks as this host knows them now. definitions.ts explains each member. */
export interface KnownNetworks {
  readonly resolution: NetworkResolution;
  readonly routing: Routing;
  refresh(): void;
  all(): NetworkDefinition[];
  find(nameOrId: string): NetworkDefinition | undefined;
  resolve(nameOrId: string): ResolvedNetwork | undefined;
  mustResolve(nameOrId: string): ResolvedNetwork;
  removalsOf(name: string): readonly GoneNetwork[];
}

export interface DefinitionsContext extends DefinitionsOptions {
  readonly definitions: KnownNetworks;
  readonly role: OwnRole;
  readonly keeper: NetworkKeeper;
  /** Call `afterCommand` after each command on `keeper`. */
  readonly timer: Pick<RecordTimer<SavedNetworks>, 'step' | 'afterCommand'>;
}
