/**
 * Decides which part of its podCIDR this Node may allocate from, and saves that for restarts without the API
 * server.
 *
 * Kubernetes gives the podCIDR of a deleted Node to another Node, although the machine may still run pods. A
 * Node therefore lists its claim in the Secret: its podCIDRs, and the addresses of its pods in earlier ones.
 * Once it has read that claim back, it takes the part of its podCIDRs that no other member claims. Of two
 * Nodes, at least the later one sees both claims. A Node stops allocating from a block before it withdraws
 * the claim, and the claim of a Node that is down lasts until its host is removed.
 */
import { z } from 'zod';
import type { Block } from '../../../proto/ipam/block.ts';
import { intersect, subtract } from '../../../proto/ipam/block.ts';
import type { Family } from '../../../proto/prefix.ts';
import { NetworkPool } from '../../overlay/ipam/network-pool.ts';
import { leavesRoomForPodCidrs } from '../../overlay/ipam/pod-cidrs.ts';
import type { OwnPodCidr, PodCidrs } from '../../overlay/ipam/network-pool.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { listed } from '../../platform/base/findings/limits.ts';
import type { Log } from '../../platform/base/log.ts';
import { setting } from '../../platform/base/setting.ts';
import { RECREATE_POD_NETWORK } from '../../overlay/networks/subnets/route-overlaps.ts';
import { POD_NETWORK } from '../../platform/config/defaults.ts';
import { StateFile } from '../../platform/store/state-file.ts';
import { blocksIn, claimsOf, commonCidrs, cidrsWithout, mergedCidrs } from './claims.ts';
import type { ClusterHost } from './cluster-host.ts';
import type { KubernetesNode } from './nodes.ts';
import type { Situation } from './situation.ts';

/** Kubernetes assigns a podCIDR shortly after a Node has registered. */
const ASSIGNMENT_MS = 10_000;

const savedSchema = z.object({
  /** The file is void for a host that has joined again with another key. */
  key: z.string(),
  /** The last podCIDRs that the Node had. Missing until they are known, and empty if it gets none. */
  podCidrs: z.array(z.string()).optional(),
  /** The part of them that this Node may allocate from. */
  granted: z.array(z.string()),
  /** The pools in which a host has had a range outside the shared part. */
  undivided: z.array(z.string()),
});
type Saved = z.infer<typeof savedSchema>;

export interface PodCidrParts {
  readonly host: Pick<ClusterHost, 'name' | 'key' | 'hasAllRecords'>;
  /** The address pools of the network `pods`. */
  readonly pools: () => readonly NetworkPool[];
  readonly nodes: ReadonlyMap<string, KubernetesNode>;
  readonly stateDir: string;
  readonly log: Log;
}

const idOf = ({ network, family }: NetworkPool): string => NetworkPool.keyOf(network.id, family);

export class PodCidr implements PodCidrs {
  /** False while this Node waits for a part of its podCIDRs, and so must watch the claims of others. */
  isComplete = true;
  readonly #parts: PodCidrParts;
  readonly #file: StateFile<Saved | undefined>;
  #saved: Saved;
  /** The content of the file, as JSON. */
  #written: string;
  /** The hosts that claim a part of this Node's podCIDRs, as of the last step. */
  #rivals: readonly string[] = [];

  constructor(parts: PodCidrParts) {
    const { stateDir, host, log } = parts;
    this.#parts = parts;
    this.#file = new StateFile<Saved | undefined>(
      stateDir,
      {
        name: 'pod-cidr.json',
        subject: 'the podCIDR of this Node',
        schema: savedSchema,
        empty: undefined,
        writing: 'durable',
        ifDamaged: 'ignore',
        consequence: 'it is read from the API server again',
      },
      log,
    );
    const saved = this.#file.read();
    this.#saved = saved?.key === host.key ? saved : { key: host.key, granted: [], undivided: [] };
    this.#written = JSON.stringify(this.#saved);
  }

  /**
   * Call in each step of a member. Returns the claim that the Secret must contain, or undefined if the
   * network has no use for one. Throws OverlaydError.
   */
  update(situation: Situation): readonly string[] | undefined {
    const { host, pools } = this.#parts;
    const divided = pools().filter((pool) => this.#isDivided(pool));
    const isUnused = pools().length > 0 && divided.length === 0;
    this.isComplete = true;
    if (isUnused || situation.nodes.invalid.has(host.name)) return undefined;
    const node = situation.nodes.objects.get(host.name);
    const wanted = mergedCidrs(node?.podCidrs ?? []);
    const kept = commonCidrs(this.#saved.granted, wanted);
    const granted = mergedCidrs([...kept, ...this.#acquire(situation, cidrsWithout(wanted, kept))]);
    const isKnown =
      wanted.length > 0 || (node !== undefined && situation.hasLasted('no podCIDR', ASSIGNMENT_MS));
    this.#save({ granted, ...(isKnown && { podCidrs: wanted }) });
    this.isComplete = cidrsWithout(wanted, granted).length === 0;
    const inUse = divided.flatMap((pool) =>
      pool.usedInPodCidrs().map((base) => pool.blockText({ base, bits: 0 })),
    );
    return mergedCidrs([...wanted, ...inUse]);
  }

  /**
   * Saves which pools have ranges outside their shared part, because a restarted host does not know the
   * ranges of the others. Call once a second. Throws OverlaydError.
   */
  watchRanges(): void {
    const undivided = this.#parts
      .pools()
      .filter((pool) => pool.shared !== undefined && !this.#isDivided(pool));
    if (undivided.length > 0) this.#save({ undivided: undivided.map(idOf) });
  }

  own(pool: NetworkPool): OwnPodCidr | undefined {
    const { podCidrs, granted } = this.#saved;
    if (!this.#isDivided(pool) || (podCidrs !== undefined && usablePart(pool, podCidrs).length === 0))
      return undefined;
    const blocks = usablePart(pool, granted);
    return blocks.length > 0 ? { blocks } : { blocks, obstacle: this.#obstacle(pool.family) };
  }

  all(pool: NetworkPool): ReadonlyMap<string, readonly Block[]> {
    const { host, nodes } = this.#parts;
    if (!this.#isDivided(pool)) return new Map();
    const all = new Map(Array.from(nodes, ([name, { podCidrs }]) => [name, usablePart(pool, podCidrs)]));
    all.set(host.name, usablePart(pool, this.#saved.granted));
    return new Map([...all].filter(([, blocks]) => blocks.length > 0));
  }

  /** Why this Node cannot allocate from its podCIDR. */
  get obstacle(): OverlaydError | undefined {
    return this.#parts.pools().flatMap((pool) => this.own(pool)?.obstacle ?? [])[0];
  }

  /** The Nodes outside the subnet share a small part of it with the hosts that are no Nodes. */
  findings(): Finding[] {
    return this.#parts.pools().flatMap((pool): Finding | [] => {
      const [block] = blocksIn(this.#saved.podCidrs ?? [], pool.family);
      if (block === undefined || !this.#isDivided(pool) || intersect([block], [pool.subnet]).length > 0)
        return [];
      return {
        check: 'kubernetes',
        severity: 'warn',
        what: `the podCIDR ${pool.blockText(block)} of this Node is outside the pod subnet ${pool.network.subnet}, and the pods of all such Nodes must fit into ${pool.blockText(pool.shared!)}`,
        cure: `If that is too small, set ${setting('pod-subnet')} to kube-proxy's clusterCIDR. ${RECREATE_POD_NETWORK}`,
      };
    });
  }

  /** The part of `missing` that only this Node claims. */
  #acquire({ secret }: Situation, missing: readonly string[]): string[] {
    const { host } = this.#parts;
    this.#rivals = [];
    if (missing.length === 0 || secret.listed.get(host.name) !== host.key) return [];
    const claims = claimsOf(secret);
    const claimed = commonCidrs(missing, claims.get(host.name) ?? []);
    const rivals = [...claims].filter(
      ([name, cidrs]) => name !== host.name && commonCidrs(missing, cidrs).length > 0,
    );
    this.#rivals = rivals.map(([name]) => name);
    // The records of the other hosts show whether their ranges keep to the shared part.
    return host.hasAllRecords()
      ? cidrsWithout(
          claimed,
          rivals.flatMap(([, cidrs]) => cidrs),
        )
      : [];
  }

  #isDivided(pool: NetworkPool): boolean {
    const isPods = pool.network.name === POD_NETWORK;
    return isPods && !this.#saved.undivided.includes(idOf(pool)) && leavesRoomForPodCidrs(pool);
  }

  #obstacle(family: Family): OverlaydError {
    const rivals = listed(this.#rivals);
    const [why, hint] =
      rivals === ''
        ? ['has not been assigned one, or has not claimed it yet', 'Wait a moment, or run "overlayd doctor".']
        : [
            `waits until it is released by ${rivals}`,
            `The host of a deleted Node releases it when overlayd there reaches the API server, or when it has been down for half a minute. If ${rivals} is still a Node, start overlayd there or delete the Node.`,
          ];
    const message = `new pods need an IPv${family} podCIDR, and this Node ${why}`;
    return new OverlaydError('OVL_ADDRESSES_NONE', message, { hint });
  }

  /** A block that this Node has lost is not used again, even if the disk fails. */
  #save(change: Partial<Saved>): void {
    const next = { ...this.#saved, ...change };
    const text = JSON.stringify(next);
    if (text === this.#written) return;
    this.#saved = { ...this.#saved, granted: commonCidrs(this.#saved.granted, next.granted) };
    this.#file.write(next);
    [this.#saved, this.#written] = [next, text];
  }
}

/** The part of the CIDRs that is in the pool's subnet, and outside its shared part. */
function usablePart({ family, subnet, shared }: NetworkPool, cidrs: readonly string[]): Block[] {
  return subtract(intersect(blocksIn(cidrs, family), [subnet]), shared ?? subnet);
}
