/** Asks all hosts which mesh ports they do not open, and answers that request for this host. */
import { setTimeout as sleep } from 'node:timers/promises';
import { monotonicMs } from '../../platform/base/clock.ts';
import { formatPorts } from '../../platform/config/port-ranges.ts';
import type { HostPort } from '../../platform/config/port-ranges.ts';
import {
  PREVIOUS_RELEASE_MS,
  SMALL_REQUESTS_AT_ONCE,
  askHosts,
  askHostsUntil,
} from '../../cluster/gossip/ask-hosts.ts';
import type { HostAnswers, HostQuery } from '../../cluster/gossip/ask-hosts.ts';
import type { NetworksFeature } from '../../overlay/networks/feature.ts';
import { portsOfTexts } from '../../overlay/ports/api.ts';
import type { MeshPortCheck } from '../../overlay/ports/api.ts';
import type { PortsFeature } from '../../overlay/ports/feature.ts';
import type { ListingExchange } from './exchange.ts';
import { hostState } from './hosts.ts';
import type { ListingHosts } from './hosts.ts';
import type { CheckRequest, ClosedPorts } from './schemas.ts';

export interface MeshChecksOptions extends Pick<ListingHosts, 'gossip' | 'otherHosts'> {
  readonly networks: Pick<NetworksFeature, 'open'>;
  readonly ports: Pick<PortsFeature, 'closedAmong' | 'networksOf' | 'publicationOf' | 'hasApplied'>;
  readonly exchange: Pick<ListingExchange, 'askClosedPorts'>;
}

export class MeshChecks {
  readonly #options: MeshChecksOptions;
  #isClosed = false;

  constructor(options: MeshChecksOptions) {
    this.#options = options;
  }

  async check(ports: readonly HostPort[]): Promise<MeshPortCheck> {
    const request = { ports: formatPorts(ports) };
    return checkOf(
      await askHosts(
        this.#hostsFor(ports),
        this.#query(() => request),
      ),
    );
  }

  /** Like `check`, but waits until each host has applied what this host knows of the ports' publication. */
  async confirm(ports: readonly HostPort[]): Promise<MeshPortCheck> {
    const ranges = formatPorts(ports);
    // Another command may change the ports during the wait.
    const query = this.#query(() => ({
      ports: ranges,
      publication: this.#options.ports.publicationOf(ports),
    }));
    const startMs = monotonicMs();

    const result = await askHostsUntil(this.#hostsFor(ports), {
      ...query,
      isFinal: ({ isApplied }) => isApplied !== false,
      isClosed: () => this.#isClosed,
    });

    // Until 0.10.0: a host of 0.8.0 responds at once, and does not tell whether it has applied the change.
    if (result.answers.values().some(({ isApplied }) => isApplied === undefined))
      await sleep(Math.max(0, startMs + PREVIOUS_RELEASE_MS - monotonicMs()));
    return checkOf(result);
  }

  close(): void {
    this.#isClosed = true;
  }

  #hostsFor(ports: readonly HostPort[]): string[] {
    const { gossip, otherHosts, networks, ports: mesh } = this.#options;
    const names = new Set(mesh.networksOf(ports).map((network) => network?.name));
    const mayOpen = (host: string): boolean =>
      [...names].some((name) => name === undefined || networks.open.definitions.role.mayUse(name, host));
    return [gossip.swim.self.name, ...otherHosts()].filter(mayOpen);
  }

  #query(request: () => CheckRequest): HostQuery<ClosedPorts> {
    const { gossip, ports, exchange } = this.#options;
    const { name: self } = gossip.swim.self;
    return {
      stateOf: (host) => (host === self ? 'answers' : hostState(gossip, host)),
      ask: async (host, timeoutMs) =>
        host === self ? closedPorts(ports, request()) : exchange.askClosedPorts(host, request(), timeoutMs()),
      atOnce: SMALL_REQUESTS_AT_ONCE,
    };
  }
}

/** This host's response. */
export function closedPorts(
  mesh: MeshChecksOptions['ports'],
  { ports, publication }: CheckRequest,
): ClosedPorts {
  const asked = portsOfTexts(ports);
  if (publication === undefined) return { closed: mesh.closedAmong(asked) };

  // `closedAmong` lists all sockets of the host, which is too slow for every repetition of the request.
  const isApplied = publication === mesh.publicationOf(asked) && mesh.hasApplied(asked);
  return { closed: isApplied ? mesh.closedAmong(asked) : [], isApplied };
}

function checkOf({ answers, unanswered }: HostAnswers<ClosedPorts>): MeshPortCheck {
  const behind = [...answers].filter(([, { isApplied }]) => isApplied === false);
  return {
    closed: [...answers].flatMap(([host, { closed }]) => closed.map((range) => ({ host, ...range }))),
    unknown: [
      ...behind.map(([host]) => ({ host, reason: 'unconfirmed' })),
      ...Array.from(unanswered, ([host, reason]) => ({ host, reason })),
    ],
  };
}
