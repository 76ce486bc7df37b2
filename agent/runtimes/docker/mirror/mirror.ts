/**
 * Creates a Docker network on this host for each network made by `overlayd networks create`, and removes it
 * when that network is removed from the cluster. A worker has only its granted networks.
 *
 * Only Docker networks with MANAGED_LABEL are ever removed. Networks that Docker or Compose created on
 * another host are not mirrored, because Compose refuses a network that lacks its own labels.
 */
import { DOCKER_LABEL } from '../../../../proto/networks/docker-successors.ts';
import { splitProject } from '../../../platform/base/findings/causes.ts';
import { FindingLog, limited } from '../../../platform/base/findings/finding.ts';
import type { Finding } from '../../../platform/base/findings/finding.ts';
import type { Log } from '../../../platform/base/log.ts';
import { reasonOf } from '../../../platform/base/reason.ts';
import { COMPOSE_PROJECT } from '../../../overlay/endpoints/service-role.ts';
import type { DockerState, NetworkDefinition, Networks } from '../../../overlay/networks/interface.ts';
import { CoalescedTask, SerialQueue } from '../../../platform/base/serial-queue.ts';
import { isAbsent, isReadOnly } from '../../engine-api/api.ts';
import type { DockerApi } from '../../engine-api/api.ts';
import type { DockerNetwork } from '../../engine-api/schemas.ts';
import { networkLine } from '../command-line.ts';
import { isDriver } from '../../engine-api/driver-name.ts';
import { MANAGED_LABEL } from '../driver/resolver.ts';

const LISTING_MS = 10_000;

export interface MirrorOptions {
  /** Undefined if overlayd may not use Docker's API. */
  readonly api:
    | Pick<DockerApi, 'networks' | 'network' | 'createNetwork' | 'removeNetwork' | 'disconnect' | 'existing'>
    | undefined;
  readonly driver: string;
  readonly networks: Pick<Networks, 'list' | 'find' | 'isGone'>;
  readonly isEnabled: () => boolean;
  /** Whether this host may use the network of this name. */
  readonly mayUse: (name: string) => boolean;
  /** Returns the ID of the overlayd network behind a Docker network. */
  readonly overlayOf: (dockerId: string) => string | undefined;
  /** True if the operator attached a TAP to the network with this ID, in order to use macvlan on it. */
  readonly isAttached: (id: string) => boolean;
  /** Resolves when the disk has stored the changes of networks so far. */
  readonly stored: () => Promise<void>;
  readonly log: Log;
}

export class DockerMirror {
  readonly #options: MirrorOptions;
  readonly #problemLog: FindingLog;
  readonly #queue = new SerialQueue();
  readonly #syncing = new CoalescedTask(() => this.#tryPass(), { queue: this.#queue });
  /** Docker's networks as last read. */
  #found: readonly DockerNetwork[] = [];
  /** The problems of the last pass, by network name. */
  #problems = new Map<string, Finding>();
  #isStopped = false;

  constructor(options: MirrorOptions) {
    this.#options = options;
    this.#problemLog = new FindingLog(options.log);
  }

  /** Call whenever Docker's networks were read. */
  setFound(found: readonly DockerNetwork[]): void {
    this.#found = found;
    void this.sync();
  }

  /**
   * Resolves when Docker has the networks that the cluster has at this moment, or has refused them. Never
   * rejects.
   */
  sync(): Promise<void> {
    const { api, isEnabled } = this.#options;
    if (api !== undefined && !this.#isStopped && isEnabled()) return this.#syncing.run();

    this.#problems.clear();
    this.#problemLog.replace([]);
    return Promise.resolve();
  }

  /**
   * A failed pass needs no retry: the watcher reads the networks again when Docker returns, and every minute.
   */
  async #tryPass(): Promise<void> {
    const { api, stored, log } = this.#options;
    // Docker calls the driver for each change, whose records would block the daemon on a stalled disk.
    await stored();
    await this.#pass(api!).catch((err: unknown) => log.debug({ err }, "Docker's networks cannot be read"));
  }

  /** Whether `docker run --network NAME` works here. Undefined for a configured or denied network. */
  stateOf(network: NetworkDefinition): DockerState | undefined {
    if (network.createdBy === '' || !this.#options.mayUse(network.name)) return undefined;

    const exists = this.#found.some(({ Name, Driver }) => Name === network.name && this.#isOurs(Driver));
    const problem = this.#problems.get(network.name)?.what;
    const command = networkLine(this.#options.driver, network);

    const { api, isEnabled, isAttached } = this.#options;
    const isCreating = api !== undefined && !this.#isStopped && isEnabled();
    const pending =
      !exists && problem === undefined && isCreating && isMirrored(network) && !isAttached(network.id);

    return { exists, command, ...(problem !== undefined && { problem }), ...(pending && { pending }) };
  }

  /** Whether this Docker network is removed together with its overlayd network. */
  removes(found: DockerNetwork): boolean {
    return !this.#isStopped && this.#options.isEnabled() && this.#isManaged(found);
  }

  /** Removes the mirrored networks that no container uses, and stops mirroring. Throws OverlaydError. */
  cleanUp(): Promise<{ removed: string[]; inUse: string[] }> {
    this.#isStopped = true;
    return this.#queue.run(async () => {
      const { api } = this.#options;
      const result = { removed: [] as string[], inUse: [] as string[] };
      if (api === undefined) return result;

      const managed = (await api.networks()).filter((each) => this.#isManaged(each));
      for (const { Id, Name } of managed) {
        const isRemoved = await removeIfUnused(api, Id);
        result[isRemoved ? 'removed' : 'inUse'].push(Name);
      }
      return result;
    });
  }

  findings(): Finding[] {
    return limited([...this.#problems.values()]);
  }

  close(): void {
    this.#isStopped = true;
  }

  async #pass(api: Api): Promise<void> {
    const { networks, isAttached, mayUse } = this.#options;
    const problems = new Map<string, Finding>();
    let isChanged = false;

    const attempt = async (name: string, change: () => Promise<Finding | undefined>): Promise<void> => {
      if (this.#isStopped) return;
      const problem = await change();
      isChanged ||= problem === undefined;
      if (problem === undefined) return;

      problems.set(name, problem);
      this.#problemLog.add([problem], { network: name });
    };

    const listed = await api.networks();
    const obsolete = listed.filter((found) => this.#isObsolete(found));
    for (const found of obsolete) await attempt(found.Name, () => this.#remove(api, found));

    const remaining = obsolete.length === 0 ? listed : await api.networks();
    const byName = new Map(remaining.map((found) => [found.Name, found]));
    for (const network of networks.list()) {
      if (!isMirrored(network) || isAttached(network.id) || !mayUse(network.name)) continue;
      const existing = byName.get(network.name);
      if (existing === undefined) await attempt(network.name, () => this.#create(api, network));
      else if (!this.#isOurs(existing.Driver))
        await attempt(network.name, () => Promise.resolve(nameTaken(existing)));
    }

    this.#found = isChanged ? await api.networks() : [...byName.values()];
    this.#problems = problems;
    this.#problemLog.replace([...problems.values()]);
  }

  /** A network that is merely unknown is kept, because this host may not have received its definition yet. */
  #isObsolete(found: DockerNetwork): boolean {
    const { networks, overlayOf, isAttached, mayUse } = this.#options;
    const id = this.#isManaged(found) ? overlayOf(found.Id) : undefined;
    if (id === undefined) return false;

    const network = networks.find(id);
    const hasLostName = network !== undefined && networks.find(network.name)?.id !== network.id;
    return networks.isGone(id) || isAttached(id) || hasLostName || !mayUse(found.Name);
  }

  async #remove(api: Api, { Id, Name }: DockerNetwork): Promise<Finding | undefined> {
    const { networks, overlayOf, log } = this.#options;

    try {
      // After `networks rm --force` the containers have lost their interfaces, but Docker still lists them.
      if (networks.isGone(overlayOf(Id) ?? '')) {
        for (const container of await containersOn(api, Id)) await api.disconnect(Id, container);
      } else if ((await api.existing([Id, Name], AbortSignal.timeout(LISTING_MS))).length > 0) {
        // The network still exists in the cluster, so stopped containers count as users, too.
        return undefined;
      }

      if (await removeIfUnused(api, Id)) log.info({ network: Name }, 'removed a Docker network');
      return undefined;
    } catch (error) {
      return failure(error, `remove the Docker network "${Name}"`, `docker network rm ${Name}`);
    }
  }

  async #create(api: Api, network: NetworkDefinition): Promise<Finding | undefined> {
    const { driver, log } = this.#options;
    const { name, subnet, subnet6, internal } = network;

    try {
      await api.createNetwork({
        Name: name,
        Driver: driver,
        // Docker before 25 would otherwise create a second network with the same name.
        CheckDuplicate: true,
        Internal: internal,
        EnableIPv4: subnet !== undefined,
        EnableIPv6: subnet6 !== undefined,
        IPAM: {
          Driver: driver,
          Options: { name },
          Config: [subnet, subnet6].flatMap((Subnet) => (Subnet === undefined ? [] : { Subnet })),
        },
        Options: { name },
        Labels: { [MANAGED_LABEL]: 'true' },
      });
      log.info({ network: name }, 'created a Docker network');
      return undefined;
    } catch (error) {
      return failure(error, `create the Docker network "${name}"`, networkLine(driver, network));
    }
  }

  #isManaged({ Driver, Labels }: DockerNetwork): boolean {
    return this.#isOurs(Driver) && Labels[MANAGED_LABEL] === 'true';
  }

  #isOurs(driver: string): boolean {
    return isDriver(driver, this.#options.driver);
  }
}

type Api = NonNullable<MirrorOptions['api']>;

function isMirrored({ createdBy, labels }: NetworkDefinition): boolean {
  return createdBy !== '' && labels[DOCKER_LABEL] !== 'true';
}

async function containersOn(api: Api, id: string): Promise<string[]> {
  return Object.keys((await api.network(id))?.Containers ?? {});
}

/** False if running containers use the network. */
async function removeIfUnused(api: Api, id: string): Promise<boolean> {
  if ((await containersOn(api, id)).length > 0) return false;
  await api.removeNetwork(id);
  return true;
}

function nameTaken({ Name, Driver, Labels }: DockerNetwork): Finding {
  const project = Labels[COMPOSE_PROJECT];
  return {
    check: 'docker-networks',
    severity: 'warn',
    what: `Docker on this host has its own network "${Name}" (driver ${Driver}), so containers on it are not in the cluster's network of that name`,
    cure: `Disconnect its containers, if it has any, and run "docker network rm ${Name}". overlayd then creates the cluster's network in Docker.`,
    ...(project !== undefined && { possibleCauses: [splitProject(project)] }),
  };
}

/** Rethrows the error if Docker has stopped, which ends the pass. */
function failure(error: unknown, action: string, command: string): Finding {
  if (isAbsent(error)) throw error;
  return {
    check: 'docker-networks',
    severity: 'warn',
    what: `overlayd cannot ${action}: ${isReadOnly(error) ? "its access to Docker's API is read-only" : reasonOf(error)}`,
    cure: `Run: ${command}`,
  };
}
