/**
 * Finds the container that holds a name on a network, on this host or another, and answers that request for
 * this host.
 *
 * The replicated records lag behind in both directions, so the other hosts are asked, all at once. A record
 * decides only if its host does not respond, and only until the membership protocol suspects that host.
 *
 * A host stores its claim before it asks, so of two simultaneous starts at least one sees the other. If both
 * are still asking, the host whose name sorts first waits until the other has given up or started.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { z } from 'zod';
import { declaresReplicas, identify, nameKey } from '../../../proto/services/containers.ts';
import { NAME_HOLDER } from '../../../proto/state/wire/rpc.ts';
import type { SwimNode } from '../../../proto/swim/interface.ts';
import { decodeMeta } from '../../../proto/swim/meta.ts';
import { isUp } from '../../../proto/swim/peer.ts';
import { isOlderRelease } from '../../../proto/versions.ts';
import type { ForwardingView } from '../../../proto/view/forwarding.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import type { Log } from '../../platform/base/log.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import { SMALL_REQUESTS_AT_ONCE, askHosts } from '../../cluster/gossip/ask-hosts.ts';
import type { Gossip } from '../../cluster/gossip/gossip.ts';
import { PeerRpc } from '../../cluster/gossip/peer-rpc.ts';
import type { Endpoint, EndpointSource } from '../../overlay/endpoints/endpoint.ts';
import type { NetworkDefinition, Networks } from '../../overlay/networks/interface.ts';
import type { OwnRole } from '../../overlay/networks/own-role.ts';

export interface NameHoldersOptions {
  readonly self: string;
  readonly swim: Pick<SwimNode, 'member' | 'members'>;
  readonly gossip: Pick<Gossip, 'send' | 'onMessages'>;
  readonly view: Pick<ForwardingView, 'named'>;
  readonly networks: Pick<Networks, 'find'> & { readonly role: Pick<OwnRole, 'mayUse'> };
  /** The hosts that are attached to the network with this ID. */
  readonly hostsOn: (network: string) => readonly string[];
  readonly endpoints: Pick<EndpointSource, 'get' | 'list' | 'watch'>;
  /** The container runtime that has asked for an endpoint. */
  readonly runtimeOf: (endpoint: Endpoint) => string;
  /** False if the endpoint's container has ended without notice. Never rejects. */
  readonly isPresent: (endpoint: Endpoint) => Promise<boolean>;
  readonly log: Log;
}

/** A starting container that wants its name on a network. */
export interface NameClaim {
  /** The ID of its endpoint, which need not exist yet. */
  readonly endpoint: string;
  readonly network: NetworkDefinition;
  readonly runtime: string;
  readonly netns: string;
  readonly name: string;
  readonly isReplica: boolean;
}

/** A longer name is no DNS name, and would not fit a request. */
const NAME_MAX_CHARS = 253;

const requestSchema = z.object({ network: z.string(), name: z.string(), isReplica: z.boolean() });
const holderSchema = z.object({
  name: z.string(),
  /** Absent if only a record tells of the container. */
  runtime: z.string().optional(),
  state: z.enum(['running', 'asking', 'stopping']),
});
const responseSchema = z.object({ holder: holderSchema.optional() });

type Request = z.infer<typeof requestSchema>;
type Holder = z.infer<typeof holderSchema>;
export type NameHolder = Pick<Holder, 'name' | 'runtime'> & { readonly host: string };

interface OwnClaim extends NameClaim {
  phase: 'asking' | 'attaching' | 'attached';
}

const CALL_MS = 300;
const ATTEMPTS = 3;
const POLL_MS = 25;
/** The wait for a stopping container to end, or for its record to be withdrawn. */
const STOPPING_MS = 2_000;
/** The wait for a silent host to be suspected. Docker gives its driver 30 s. */
const UNDECIDED_MS = 15_000;
/** These runtimes keep names unique on their own host, and know better which containers still exist. */
const OWN_REGISTRY = ['docker', 'podman'];

export class NameHolders {
  readonly #options: NameHoldersOptions;
  readonly #rpc: PeerRpc;
  /** By endpoint ID. A claim outlasts the start, because Docker reports a container's details later. */
  readonly #claims = new Map<string, OwnClaim>();
  /** The hosts that did not respond to the last request. No start waits for them without a record. */
  readonly #silent = new Set<string>();
  readonly #unwatch: Unwatch;
  #isClosed = false;

  constructor(options: NameHoldersOptions) {
    const { gossip, endpoints, log } = options;
    this.#options = options;

    const transport = { send: (to: string, bytes: Uint8Array) => gossip.send(to, bytes), log };
    this.#rpc = new PeerRpc(NAME_HOLDER, transport, (request, asker) =>
      this.#respond(requestSchema.parse(request), asker),
    );
    gossip.onMessages(this.#rpc);

    this.#unwatch = endpoints.watch(({ before, after }) => {
      const claim = before && after === undefined ? this.#claims.get(before.id) : undefined;
      if (claim?.phase === 'attached') this.#claims.delete(claim.endpoint);
    });
  }

  /**
   * Holds the name while `attach` runs, and afterwards for as long as the endpoint exists. If another
   * container holds it, this rejects with the result of `refusal`. Without `refusal`, no host is asked.
   */
  async claim<T>(
    wanted: NameClaim,
    refusal: ((holder: NameHolder) => Error) | undefined,
    attach: () => Promise<T>,
  ): Promise<T> {
    const isChecked = refusal !== undefined && wanted.name.length <= NAME_MAX_CHARS;
    const claim: OwnClaim = { ...wanted, phase: isChecked ? 'asking' : 'attaching' };
    const earlier = [...this.#claims.values()];
    this.#claims.set(claim.endpoint, claim);

    try {
      const holder = isChecked ? await this.#find(claim, earlier) : undefined;
      if (holder !== undefined) throw refusal!(holder);

      claim.phase = 'attaching';
      const result = await attach();
      claim.phase = 'attached';
      return result;
    } catch (error) {
      this.#claims.delete(claim.endpoint);
      throw error;
    }
  }

  close(): void {
    this.#isClosed = true;
    this.#unwatch();
    this.#rpc.close();
  }

  /** Only the `earlier` claims of this host count, so that the first of two local starts wins. */
  async #find(claim: NameClaim, earlier: readonly OwnClaim[]): Promise<NameHolder | undefined> {
    const request = { network: claim.network.id, name: claim.name, isReplica: claim.isReplica };
    const isOther = ({
      endpoint,
      netns,
      runtime,
    }: Pick<NameClaim, 'endpoint' | 'netns' | 'runtime'>): boolean =>
      endpoint !== claim.endpoint &&
      netns !== claim.netns &&
      !(runtime === claim.runtime && OWN_REGISTRY.includes(runtime));
    const local = await this.#localHolder(request, earlier, isOther);
    if (local !== undefined) return { ...local, host: this.#options.self };

    const hosts = this.#hostsToAsk(claim);
    const ask = (host: string): Promise<NameHolder | undefined> => this.#holderOn(host, claim, request);
    const [holder] = (await askHosts(hosts, { ask, atOnce: hosts.length })).answers.values();
    return holder;
  }

  /** A small cluster is asked completely, because the records may not show yet that a host is attached. */
  #hostsToAsk(claim: NameClaim): string[] {
    const { self, swim, networks, hostsOn } = this.#options;
    for (const host of this.#silent) if (!isUp(swim.member(host))) this.#silent.delete(host);

    const mayHold = (host: string): boolean => {
      const member = swim.member(host);
      const isLive = host !== self && isUp(member) && decodeMeta(member!.meta) !== undefined;
      return isLive && networks.role.mayUse(claim.network.name, host);
    };
    const members = swim.members().map(({ name }) => name);
    const likely = [...new Set([...hostsOn(claim.network.id), ...members])].filter(mayHold);
    const recorded = [...this.#recorded(claim).keys()].filter(mayHold);
    return [...new Set([...recorded, ...likely.slice(0, SMALL_REQUESTS_AT_ONCE)])];
  }

  async #holderOn(host: string, claim: NameClaim, request: Request): Promise<NameHolder | undefined> {
    const { self, swim } = this.#options;
    const startMs = monotonicMs();
    // Until 0.10.0: a host of 0.8.0 does not respond, so its record decides if it is not withdrawn soon.
    const isPrevious = isOlderRelease(decodeMeta(swim.member(host)!.meta)?.version ?? '', '0.9.0');

    for (; !this.#isClosed; await pause(POLL_MS)) {
      const asking = isPrevious ? undefined : this.#ask(host, request);
      if (this.#silent.has(host) && !this.#recorded(claim).has(host)) return undefined;

      const response = await asking;
      const isAlive = swim.member(host)?.state === 'alive';
      const holder = response ? response.holder : isAlive && this.#recorded(claim).get(host);
      if (!holder) return undefined;

      const isDecided = holder.state === 'running' || (holder.state === 'asking' && host < self);
      const limitMs = isPrevious || (response && holder.state === 'stopping') ? STOPPING_MS : UNDECIDED_MS;
      if ((response && isDecided) || monotonicMs() - startMs >= limitMs) return { ...holder, host };
    }
    return undefined;
  }

  async #ask(host: string, request: Request): Promise<z.infer<typeof responseSchema> | undefined> {
    const { data } = responseSchema.safeParse(await this.#rpc.call(host, request, CALL_MS, ATTEMPTS));
    if (data === undefined) this.#silent.add(host);
    else this.#silent.delete(host);
    return data?.holder === undefined || isSameName(data.holder.name, request.name) ? data : {};
  }

  /** The holders according to the records, by host. */
  #recorded({ network, name, isReplica }: NameClaim): Map<string, Holder> {
    const sharing = this.#options.view.named(network.vni, name.toLowerCase());
    const holders = sharing.filter(
      (each) => !each.held && identify(each).key === nameKey(name) && !(isReplica && declaresReplicas(each)),
    );
    return new Map(holders.map(({ owner }) => [owner, { name, state: 'running' }]));
  }

  async #respond(request: Request, asker: string): Promise<z.infer<typeof responseSchema>> {
    const { networks } = this.#options;
    const network = networks.find(request.network);
    if (network === undefined || !networks.role.mayUse(network.name, asker)) return {};

    const claims = [...this.#claims.values()];
    return { holder: await this.#localHolder({ ...request, network: network.id }, claims, () => true) };
  }

  async #localHolder(
    { network, name, isReplica }: Request,
    claims: readonly OwnClaim[],
    isOther: (holder: Pick<NameClaim, 'endpoint' | 'netns' | 'runtime'>) => boolean,
  ): Promise<Holder | undefined> {
    const { endpoints, runtimeOf, isPresent } = this.#options;
    const starting = claims.find(
      (each) =>
        each.phase !== 'attached' &&
        each.network.id === network &&
        isSameName(each.name, name) &&
        !(isReplica && each.isReplica) &&
        isOther(each),
    );
    if (starting?.phase === 'attaching')
      return { name: starting.name, runtime: starting.runtime, state: 'running' };

    for (const endpoint of endpoints.list()) {
      const { id, link, netns = '', workload } = endpoint;
      const claim = this.#claims.get(id);
      const ownName = workload?.name ?? claim?.name;
      if (endpoint.network !== network || ownName === undefined || !isSameName(ownName, name)) continue;
      if (isReplica && (claim?.isReplica === true || declaresReplicas(workload ?? {}))) continue;

      const runtime = runtimeOf(endpoint);
      const isAttached = link === 'shared' || netns !== '';
      if (!isAttached || !isOther({ endpoint: id, netns, runtime }) || !(await isPresent(endpoint))) continue;
      return {
        name: ownName,
        runtime,
        state: workload?.role?.health === 'draining' ? 'stopping' : 'running',
      };
    }
    return starting && { name: starting.name, runtime: starting.runtime, state: 'asking' };
  }
}

function isSameName(a: string, b: string): boolean {
  return nameKey(a) === nameKey(b);
}
