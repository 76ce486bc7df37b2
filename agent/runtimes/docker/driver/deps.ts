/** Dependencies of the driver. */
import type { Rng } from '../../../../proto/env.ts';
import type { Askers } from '../../../../proto/ipam/holders.ts';
import type { AddressHolder } from '../../../overlay/ipam/interface.ts';
import type { Log } from '../../../platform/base/log.ts';
import type { Endpoints } from '../../../overlay/endpoints/endpoints.ts';
import type { Networks } from '../../../overlay/networks/interface.ts';
import type { OwnRole } from '../../../overlay/networks/own-role.ts';
import type { DockerApi } from '../../engine-api/api.ts';
import type { LabelledContainer } from '../../engine-api/schemas.ts';
import type { StartChecks } from '../../starts/start-checks.ts';
import type { SortedLabels } from '../watcher/labels.ts';
import type { DriverStore } from './driver-store.ts';

/** Address management of a network; each address has one owning host. Throws OverlaydError. */
export interface DriverAddresses {
  /** Resolves to the address with its prefix length. */
  request(
    networkId: string,
    options: {
      readonly address?: string;
      readonly family: 4 | 6;
      readonly purpose?: 'endpoint' | 'gateway' | 'reserved' | 'restored';
      readonly askers?: Askers;
      readonly isFixed?: boolean;
    },
  ): Promise<string>;
  release(networkId: string, address: string): Promise<void>;
  /** Records the names of the containers that have addresses. */
  name?(networkId: string, holders: Iterable<AddressHolder>): void;
  /** Names of the containers that last had the free addresses. */
  formerHolders?(networkId: string, family: 4 | 6): ReadonlySet<string>;
  /** Sets all containers, including stopped ones, that request a fixed address. */
  keep?(networkId: string, family: 4 | 6, fixed: Iterable<AddressHolder>): void;
}

export interface DriverDeps {
  readonly store: DriverStore;
  readonly endpoints: Endpoints;
  readonly networks: Networks & { readonly role: OwnRole };
  readonly addresses: DriverAddresses;
  /** Undefined if Docker's API is not available. */
  readonly docker: Pick<DockerApi, 'network' | 'networks' | 'existing' | 'container'> | undefined;
  /** Checks the containers that join a network. Undefined if Docker's API is not available. */
  readonly starts?:
    | {
        readonly checks: Pick<StartChecks, 'admit'>;
        readonly named: DockerApi['named'];
        readonly release: DockerApi['release'];
        readonly labelsOf: (container: LabelledContainer) => Promise<SortedLabels>;
      }
    | undefined;
  /** Docker has started, and sends its events. */
  readonly isDockerUp: () => boolean;
  /** Deletes the connection tracking entries of addresses before they are released. */
  readonly conntrack?: { containerLeft(ips: readonly string[]): Promise<void> };
  /** The driver's name in Docker: the name of the socket file, or of the managed plugin. */
  readonly driverName: string;
  /** With `global`, Docker's swarm manager allocates networks and addresses for all its nodes. */
  readonly scope: 'local' | 'global';
  /** Why this host does not support encrypted networks; undefined if it does. */
  readonly encryptionProblem: () => string | undefined;
  /** Resolves when the records that other hosts have written so far have probably arrived. */
  readonly untilSpread?: () => Promise<void>;
  readonly rng: Rng;
  /** Wall clock. */
  readonly now: () => number;
  readonly log: Log;
}
