/**
 * Finds the exact numbers behind rounded interest records without asking another host. That is possible for
 * this host's own endpoints, and on a network whose endpoint records this host receives.
 */
import type { ResolvedNetwork } from '../../../../proto/networks/resolve.ts';
import { INTEREST_NAMES_MAX } from '../../../../proto/state/values/interest.ts';
import type { EndpointEntry, ForwardingView } from '../../../../proto/view/forwarding.ts';
import { endpointText } from '../definitions/uses.ts';
import type { EndpointCount, EndpointCounts, NetworkUses } from '../definitions/uses.ts';
import type { JoinedNetworks } from './joined.ts';
import { isRoundingOf } from './rounding.ts';

interface Parts {
  readonly self: string;
  readonly definitions: { readonly uses: Pick<NetworkUses, 'all'> };
  readonly joined: Pick<JoinedNetworks, 'list' | 'exactCount'>;
  readonly view: Pick<ForwardingView, 'endpoints'>;
}

export class ReceivedCounts {
  readonly #parts: Parts;

  constructor(parts: Parts) {
    this.#parts = parts;
  }

  /** This host's own endpoints. Undefined if it has none on the network. */
  own({ id, aliases }: ResolvedNetwork): EndpointCount | undefined {
    const { joined } = this.#parts;
    const network = joined.list().find((each) => each.id === id || aliases.includes(each.id));
    const count = network && joined.exactCount(network);
    return count?.endpoints === 0 ? undefined : count;
  }

  /** Omits a host whose endpoint records do not fit its interest record, because some are missing. */
  of(network: ResolvedNetwork): EndpointCounts {
    const { self, definitions, view } = this.#parts;
    const ids = new Set([network.id, ...network.aliases]);
    const rounded = definitions.uses.all.filter(
      ({ id = '', isRounded }) => isRounded === true && ids.has(id),
    );
    const counts = new Map<string, EndpointCount>();
    if (rounded.length === 0) return counts;

    const { vni } = network.value;
    const byHost = new Map<string, EndpointEntry[]>();
    for (const entry of view.endpoints(vni)) byHost.getOrInsertComputed(entry.owner, () => []).push(entry);

    for (const use of rounded.filter((each) => each.vni === vni && each.owner !== self)) {
      const entries = (byHost.get(use.owner) ?? []).filter(({ mac }) => mac !== use.tapMac);
      const names = entries.slice(0, INTEREST_NAMES_MAX).map(endpointText);
      if (isRoundingOf(entries.length, use.endpoints))
        counts.set(use.owner, { endpoints: entries.length, names });
    }

    const own = this.own(network);
    return own === undefined ? counts : counts.set(self, own);
  }
}
