/**
 * Counts the endpoints that rounded interest records omit, so that the limit of tracked endpoints holds in a
 * large cluster too. Only a host that receives a network's endpoint records can count them.
 *
 * The number is remembered after the host has stopped tracking the network. Otherwise the network would seem
 * small again, and would be tracked and dropped in turn.
 */
import type { HostUse } from '../../../../proto/networks/resolve.ts';
import { ROUNDING_MAX } from '../../../../proto/state/values/interest.ts';
import { ENTRY_SHARE, TRACKED_ENDPOINTS_MAX } from './routing.ts';

type Count = Pick<HostUse, 'id' | 'endpoints'>;

export class UncountedEndpoints {
  readonly #received: (vni: number) => number | undefined;
  /** The omitted endpoints by VNI, as last counted. */
  #omitted = new Map<number, number>();

  /** `received` counts the endpoint records of a VNI, and is undefined if this host receives none. */
  constructor(received: (vni: number) => number | undefined) {
    this.#received = received;
  }

  /** Adds an entry for the omitted endpoints of each network, unless the cluster is far below the limit. */
  addTo(uses: readonly HostUse[]): readonly Count[] {
    const before = this.#omitted;
    this.#omitted = new Map();
    if (announcedIn(uses) + mostOmittedIn(uses) <= TRACKED_ENDPOINTS_MAX * ENTRY_SHARE) return uses;

    const byVni = new Map<number, HostUse[]>();
    for (const use of uses) byVni.getOrInsertComputed(use.vni, () => []).push(use);

    const added: Count[] = [];
    for (const [vni, ofNetwork] of byVni) {
      const rounded = ofNetwork.find(({ isRounded }) => isRounded === true);
      if (rounded === undefined) continue;

      const received = this.#received(vni);
      const omitted = received === undefined ? before.get(vni) : received - announcedIn(ofNetwork);
      const endpoints = Math.min(Math.max(0, omitted ?? 0), mostOmittedIn(ofNetwork));
      this.#omitted.set(vni, endpoints);
      added.push({ id: rounded.id, endpoints });
    }
    return [...uses, ...added];
  }
}

function announcedIn(uses: readonly HostUse[]): number {
  return uses.reduce((sum, { endpoints }) => sum + endpoints, 0);
}

function mostOmittedIn(uses: readonly HostUse[]): number {
  return uses.reduce((sum, { isRounded }) => sum + (isRounded === true ? ROUNDING_MAX : 0), 0);
}
