/**
 * Docker's network driver: networks.
 *
 * A Docker network is recorded here when it is created. The resolver maps it to an overlayd network when its
 * name is known. In swarm mode the manager allocates a network once (AllocateNetwork, with the pool for the
 * addresses of all containers). Each node creates it under the same ID for its first container, and deletes
 * it after its last.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { DOCKER_LABEL } from '../../../../proto/networks/docker-successors.ts';
import { addressOf } from '../../../../proto/prefix.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { setting } from '../../../platform/base/setting.ts';
import { refuseUnmetOptions } from '../../../overlay/networks/bridge-options.ts';
import { checkHostGateway } from '../../../overlay/networks/host-gateway.ts';
import type { AddressPlan, NetworkRecord, PoolRecord } from './driver-store.ts';
import type { DriverDeps } from './deps.ts';
import type { DockerEndpoints } from './docker-endpoints.ts';
import { ADDRESS_SPACES, spaceOf } from './ipam-driver.ts';
import type { IpamDriver } from './ipam-driver.ts';
import type { PoolData } from './messages.ts';
import { readOptions } from '../../../overlay/networks/given-options.ts';
import type { Resolver } from './resolver.ts';

const GENERIC = 'com.docker.network.generic';
const INTERNAL = 'com.docker.network.internal';
/** Containers on other nodes stop within seconds after their service is removed. */
const REMOVALS_MAX = 20;
const REMOVAL_RETRY_MS = 1_000;

interface Creation {
  readonly NetworkID: string;
  readonly Options: Readonly<Record<string, unknown>>;
  readonly IPv4Data: readonly PoolData[];
  readonly IPv6Data: readonly PoolData[];
}

export class DockerNetworks {
  readonly #deps: DriverDeps;
  readonly #resolver: Resolver;
  readonly #endpoints: DockerEndpoints;
  readonly #ipam: IpamDriver;
  readonly #abort = new AbortController();

  constructor(deps: DriverDeps, resolver: Resolver, endpoints: DockerEndpoints, ipam: IpamDriver) {
    this.#deps = deps;
    this.#resolver = resolver;
    this.#endpoints = endpoints;
    this.#ipam = ipam;
  }

  close(): void {
    this.#abort.abort();
  }

  async create(request: Creation): Promise<object> {
    const generic = request.Options[GENERIC];
    const options = typeof generic === 'object' && generic !== null ? { ...generic } : {};
    // A node of a swarm repeats this call for an existing network, whose options the manager has accepted.
    if (this.#deps.scope === 'local') refuseUnmetOptions(options, 'Docker');
    const record = this.#record(request, options, request.Options[INTERNAL] === true);
    if (record.options.name !== undefined) {
      try {
        await this.#resolver.resolve(record.id, true);
      } catch (error) {
        this.#deps.store.deleteNetwork(record.id);
        throw error;
      }
      await this.#claimReserved(record.id);
    }
    void this.#resolver.resolveSoon(record.id).then(() => this.#claimReserved(record.id));
    return {};
  }

  /** Swarm's manager passes these options to CreateNetwork on every node. */
  allocate(request: Creation): object {
    if (!this.#wasAllocated(request)) refuseUnmetOptions(request.Options, 'Docker');

    // Swarm leaves the address space empty here.
    const global = (each: PoolData): PoolData => ({
      ...each,
      AddressSpace: each.AddressSpace || ADDRESS_SPACES.GlobalDefaultAddressSpace,
    });
    const { IPv4Data, IPv6Data } = request;
    const data = { IPv4Data: IPv4Data.map(global), IPv6Data: IPv6Data.map(global) };
    const record = this.#record({ ...request, ...data }, request.Options, false);
    void this.#resolver.resolveSoon(record.id).then(() => this.#claimReserved(record.id));
    return { Options: request.Options };
  }

  /** Each new leader of the swarm allocates all networks again, and may have no record of them. */
  #wasAllocated({ NetworkID: id, IPv4Data }: Creation): boolean {
    const { store, networks } = this.#deps;
    const pools = IPv4Data.map(({ Pool }) => Pool);
    return store.networks.has(id) || networks.list().some(({ subnet = '' }) => pools.includes(subnet));
  }

  async free({ NetworkID: id }: { readonly NetworkID: string }): Promise<object> {
    const overlay = this.#deps.store.networks.get(id)?.overlay;
    if (overlay !== undefined) void this.#removeSoon(overlay.id, id);
    this.#deps.store.deleteNetwork(id);
    this.#resolver.forget(id);
    return Promise.resolve({});
  }

  async delete({ NetworkID: id }: { readonly NetworkID: string }): Promise<object> {
    const { store, scope } = this.#deps;
    const overlay = store.networks.get(id)?.overlay;
    for (const endpoint of this.#endpoints.list(id)) await this.#endpoints.discard(endpoint);
    // Docker has released its pools, or that call was lost.
    for (const pool of store.poolsOf(id)) {
      if (pool.space === 'local') await this.#ipam.releasePool(pool.id);
    }
    // In swarm mode only the manager deletes networks. This call only means that the node's last container
    // left.
    if (store.poolsOf(id).length > 0) return {};
    const removal = overlay !== undefined && scope === 'local' && this.#remove(overlay.id, id);
    store.deleteNetwork(id);
    this.#resolver.forget(id);
    await removal;
    return {};
  }

  /**
   * True if nothing is left to do. The removal is stored before the promise is returned. Delete the record of
   * the Docker network only then, because after a crash nothing else leads to the overlay network.
   */
  async #remove(overlay: string, dockerId: string): Promise<boolean> {
    const { store, networks, log } = this.#deps;
    const definition = networks.find(overlay);
    const isElsewhere = [...store.networks.values()].some(
      (other) => other.id !== dockerId && other.overlay?.id === overlay,
    );
    if (definition?.labels[DOCKER_LABEL] !== 'true' || isElsewhere || networks.role.isWorker) return true;
    try {
      // Not removed while other hosts have endpoints on it. Hosts whose Docker has the network without
      // endpoints create it again when needed.
      await networks.remove(definition.id, { force: false });
      return true;
    } catch (error) {
      log.debug({ err: error, network: definition.name }, 'the network is kept, because other hosts use it');
      return false;
    }
  }

  async #removeSoon(overlay: string, dockerId: string): Promise<void> {
    const { signal } = this.#abort;
    for (let tries = 0; tries < REMOVALS_MAX && !signal.aborted; tries++) {
      if (await this.#remove(overlay, dockerId)) return;
      await pause(REMOVAL_RETRY_MS, undefined, { signal, ref: false }).catch(() => undefined);
    }
  }

  /**
   * The record of a network, created if missing. It takes over the pools that were requested for the network.
   */
  #record(request: Creation, given: Readonly<Record<string, unknown>>, internal: boolean): NetworkRecord {
    const { store, now } = this.#deps;
    const options = readOptions(given);
    for (const list of [request.IPv4Data, request.IPv6Data]) {
      if (list.length > 1) throw tooManySubnets();
    }
    const data = [request.IPv4Data[0], request.IPv6Data[0]];
    const pools = data.map((each) => each && this.#unboundPool(each));
    const [plan4, plan6] = data.map((each, index) => each && this.#planOf(each, pools[index]));
    const name = options.name ?? pools.find((pool) => pool?.name !== undefined)?.name;
    const record: NetworkRecord = store.networks.get(request.NetworkID) ?? {
      id: request.NetworkID,
      options: { ...options, ...(name !== undefined && { name }) },
      internal,
      awaitsLabels: this.#deps.docker !== undefined,
      ...(plan4 && { plan4 }),
      ...(plan6 && { plan6 }),
      sinceMs: now(),
    };
    this.#preflight(record);
    if (!store.networks.has(record.id)) store.putNetwork(record);
    for (const pool of pools) if (pool !== undefined) store.putPool({ ...pool, network: record.id });
    return record;
  }

  /** Errors that are certain before the network's name is known are reported at creation. */
  #preflight(record: NetworkRecord): void {
    const { networks } = this.#deps;
    const encryptionProblem = this.#deps.encryptionProblem();
    if (record.options.encrypted === true && encryptionProblem !== undefined) {
      throw new OverlaydError(
        'OVL_KEYRING_MISSING',
        `encrypted networks are not available: ${encryptionProblem}`,
        {
          hint: `Close the cluster with "overlayd init --adopt", or set ${setting('keyring')} on all hosts and restart overlayd.`,
        },
      );
    }
    const { name, vni } = record.options;
    checkHostGateway(name ?? record.id.slice(0, 12), record.options, record.internal);
    const there =
      name === undefined ? networks.list().find((network) => network.vni === vni) : networks.find(name);
    // The VNI may belong to another network, which can be told apart only by name.
    if (there !== undefined) this.#resolver.checkUsable(record, there);
  }

  #unboundPool(data: PoolData): PoolRecord | undefined {
    const { store } = this.#deps;
    const space = spaceOf(data.AddressSpace);
    if (space === undefined) return undefined;
    const fitting = [...store.pools.values()].filter(
      (pool) =>
        pool.network === undefined &&
        pool.space === space &&
        pool.cidr === data.Pool &&
        store.address(pool.id, addressOf(data.Gateway)) !== undefined,
    );
    // Pools of the same kind are equivalent; the latest is the most likely one.
    return fitting.sort((a, b) => b.sinceMs - a.sinceMs)[0];
  }

  #planOf(data: PoolData, pool: PoolRecord | undefined): AddressPlan {
    const gateway = addressOf(data.Gateway);
    const given = pool && this.#deps.store.address(pool.id, gateway)?.isGiven;
    return {
      cidr: data.Pool,
      // Docker's own pools don't tell who chose the subnet, so it must match.
      isGiven: pool?.isGiven ?? true,
      isGatewayGiven: given ?? false,
      isOurs: pool !== undefined,
      ...(gateway !== '' && { gateway }),
    };
  }

  /** Reserved addresses (`--aux-address`) are reserved on all hosts. */
  async #claimReserved(id: string): Promise<void> {
    const { store, networks } = this.#deps;
    const overlay = store.networks.get(id)?.overlay;
    const definition = overlay && networks.find(overlay.id);
    if (definition === undefined) return;
    for (const pool of store.poolsOf(id)) await this.#ipam.reservations.claim(pool, definition);
  }
}

function tooManySubnets(): OverlaydError {
  return new OverlaydError(
    'OVL_DOCKER_SUBNET',
    'an overlayd network has at most one IPv4 and one IPv6 subnet',
    {
      hint: 'Give --subnet once for IPv4 and once for IPv6, or create a second network.',
    },
  );
}
