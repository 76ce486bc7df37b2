/**
 * Counts how often endpoint records and forwarding tables hit their limits, and provides the doctor findings
 * for them.
 */
import { ENDPOINT_IPS_MAX } from '../../../proto/state/values/endpoint.ts';
import { macText } from '../../../proto/state/values/mac.ts';
import type { CutEndpoint, EndpointCut } from '../../../proto/view/endpoints.ts';
import { limitFinding } from '../../platform/base/findings/limits.ts';
import type { LimitCounter } from '../../platform/base/findings/limits.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';

type Kind = EndpointCut | 'rows';

export class ForwardingLimits {
  readonly counters: readonly LimitCounter[];
  readonly #events = new Map<Kind, { readonly count: number; readonly finding: () => Finding }>();

  /** `refusedPeers` returns the number of peers that were rejected because the peer table was full. */
  constructor(refusedPeers: () => number) {
    const ofEvents = (['addresses', 'record', 'rows'] as const).map((kind) => ({
      count: () => this.#events.get(kind)?.count ?? 0,
      finding: () => this.#events.get(kind)!.finding(),
    }));
    const peers = limitFinding(
      'some hosts are unreachable because the table of peers is full',
      'Attach fewer hosts and static peers to the networks of this host.',
    );
    this.counters = [...ofEvents, { count: refusedPeers, finding: () => peers }];
  }

  cutEndpoint(kind: EndpointCut, { vni, mac, name }: CutEndpoint): void {
    const endpoint = `${name === '' ? 'endpoint' : `"${name}" with MAC`} ${macText(mac)} on VNI ${vni}`;
    this.#note(kind, () =>
      kind === 'addresses'
        ? limitFinding(
            `${endpoint} uses more than ${ENDPOINT_IPS_MAX} IP addresses, so the oldest ones are not announced`,
            'Spread the addresses over several interfaces, or route them through one address.',
          )
        : limitFinding(
            `${endpoint} is not announced to other hosts, because this host has too many records on that network`,
            'Move containers to other hosts or networks.',
          ),
    );
  }

  /** Records that the packet core rejected the table operation `op`. */
  rejectedRow(op: string): void {
    this.#note('rows', () =>
      limitFinding(
        `a table of the packet core is full (${op}), so some containers of other hosts may be unreachable`,
        'Attach this host to fewer or smaller networks.',
      ),
    );
  }

  #note(kind: Kind, finding: () => Finding): void {
    this.#events.set(kind, { count: (this.#events.get(kind)?.count ?? 0) + 1, finding });
  }
}
