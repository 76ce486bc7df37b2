/**
 * Reports running containers whose interface overlayd does not have open, and tries to reopen or recreate
 * these interfaces.
 *
 * The list is computed from the current state each time, so an entry disappears as soon as its TAP is open
 * again or its container has stopped. While Docker does not answer, a container counts as running if its
 * network namespace exists.
 */
import { existsSync } from 'node:fs';
import { Backoff } from '../../../proto/backoff.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Endpoint } from '../../overlay/endpoints/endpoint.ts';
import { describeLoss } from '../../overlay/endpoints/losses.ts';
import type { Loss } from '../../overlay/endpoints/losses.ts';
import { isHelperAbsent } from '../../platform/io/sockets/socket-source.ts';
import type { DriverStore } from './driver/driver-store.ts';
import type { LostInterface } from './schemas.ts';
import type { RunningContainer } from './watcher/container-details.ts';

export interface LostInterfacesOptions {
  readonly store: Pick<DriverStore, 'networks'>;
  /** The endpoints of the driver. */
  readonly endpoints: () => readonly Endpoint[];
  /** Docker's containers on overlay networks; undefined until Docker has listed them. */
  readonly containers: () => Iterable<Pick<RunningContainer, 'name' | 'networks'>> | undefined;
  /** True if the TAP of the endpoint with this ID is open. */
  readonly isOpen: (endpoint: string) => boolean;
  readonly isDockerUp: () => boolean;
  readonly lossOf: (endpoint: string) => Loss | undefined;
  /** Why the last attempt to reopen the TAP failed. */
  readonly failureOf: (endpoint: string) => unknown;
  /**
   * `isRunning` is true if Docker has confirmed that the container runs with this endpoint. Never rejects.
   */
  readonly reopen: (endpoint: Endpoint, isRunning: boolean) => Promise<void>;
}

/**
 * Docker's list of containers lags behind the driver's calls, so an endpoint without a record must stay
 * listed this long.
 */
const UNKNOWN_TICKS = 3;

export class LostInterfaces {
  readonly #options: LostInterfacesOptions;
  /** For how many ticks each endpoint has been without its TAP. The ticks are the clock of its backoff. */
  #outages = new Map<string, { ticks: number; readonly attempts: Backoff }>();
  #wasListCurrent = false;
  #isRetrying = false;
  #isClosed = false;

  constructor(options: LostInterfacesOptions) {
    this.#options = options;
  }

  list(): LostInterface[] {
    const { lossOf, failureOf } = this.#options;
    return this.#confirmed().map((candidate) => {
      const loss = lossOf(candidate.id);
      return { ...describe(candidate, failureOf(candidate.id)), ...(loss && describeLoss(loss)) };
    });
  }

  /** A loss with a known cause is reported for all runtimes, by overlay/endpoints/disconnections.ts. */
  findings(): Finding[] {
    const { lossOf, failureOf } = this.#options;
    return limited(
      this.#confirmed()
        .filter(({ id }) => lossOf(id) === undefined)
        .map((candidate) => describe(candidate, failureOf(candidate.id)))
        .map(({ what, fix }): Finding => ({ check: 'interface', severity: 'error', what, cure: fix })),
    );
  }

  /** Call every two seconds. */
  check(): void {
    const candidates = this.#candidates();
    // The attempts so far could not recreate anything, so they must not delay the next one.
    if (!this.#wasListCurrent && this.#isListCurrent()) this.#outages.clear();
    this.#wasListCurrent = this.#isListCurrent();
    const before = this.#outages;
    this.#outages = new Map();
    const due: Candidate[] = [];
    for (const candidate of candidates) {
      const outage = before.get(candidate.id) ?? { ticks: 0, attempts: new Backoff(1, Infinity) };
      this.#outages.set(candidate.id, outage);
      // An attempt may cost a start of the privileged helper. Without a helper, every check tries.
      if (outage.attempts.take(++outage.ticks) || isHelperAbsent(this.#options.failureOf(candidate.id)))
        due.push(candidate);
    }
    if (!this.#isRetrying) void this.#retry(due);
  }

  close(): void {
    this.#isClosed = true;
  }

  async #retry(due: readonly Candidate[]): Promise<void> {
    const { reopen } = this.#options;
    this.#isRetrying = true;
    const isRunning = this.#isListCurrent();
    for (const { record } of due)
      if (record !== undefined && !this.#isClosed) await reopen(record, isRunning);
    this.#isRetrying = false;
  }

  #confirmed(): Candidate[] {
    return this.#candidates().filter(
      ({ id, record }) => record !== undefined || (this.#outages.get(id)?.ticks ?? 0) >= UNKNOWN_TICKS,
    );
  }

  #isListCurrent(): boolean {
    return this.#options.isDockerUp() && this.#options.containers() !== undefined;
  }

  #candidates(): Candidate[] {
    const { store, isOpen, isDockerUp } = this.#options;
    const endpoints = new Map(this.#options.endpoints().map((endpoint) => [endpoint.id, endpoint]));
    const containers = this.#options.containers();
    const driverNetworks = new Set(Array.from(store.networks.values(), ({ name }) => name));
    const listed = new Map<string, string>();
    const found: Candidate[] = [];
    for (const { name: container, networks } of containers ?? []) {
      for (const { endpoint: id, name: network } of networks) {
        listed.set(id, container);
        // The state directory was replaced while the container ran.
        if (isDockerUp() && driverNetworks.has(network) && !endpoints.has(id))
          found.push({ id, container, network, record: undefined });
      }
    }
    const isListCurrent = this.#isListCurrent();
    for (const record of endpoints.values()) {
      const { id, netns, runtimeNetwork = '' } = record;
      if (netns === undefined || isOpen(id)) continue;
      if (!(isListCurrent ? listed.has(id) : existsSync(netns))) continue;
      const network = store.networks.get(runtimeNetwork);
      const name = network?.name ?? network?.overlay?.name ?? runtimeNetwork;
      found.push({ id, container: listed.get(id), network: name, record });
    }
    return found;
  }
}

interface Candidate {
  /** Docker's ID of the endpoint. */
  readonly id: string;
  readonly container: string | undefined;
  readonly network: string;
  readonly record: Endpoint | undefined;
}

function describe({ container, network, record }: Candidate, failure: unknown): LostInterface {
  const subject =
    container === undefined ? `the container with the address ${record?.ips[0]}` : `container ${container}`;
  const restart =
    container === undefined
      ? `find its name with "docker network inspect ${network}" and run "docker restart NAME"`
      : `run "docker restart ${container}"`;
  const lost = `${subject} has lost its interface on network ${network}`;
  const names = { ...(container !== undefined && { container }), network };
  if (record === undefined)
    return {
      ...names,
      what: `${lost}, because the state directory has no record of it`,
      fix: `To give it a new one, ${restart}.`,
    };
  if (!isHelperAbsent(failure))
    return {
      ...names,
      what: lost,
      fix: `If overlayd does not give it a new one within seconds, ${restart}.`,
    };
  return {
    ...names,
    what: `${lost}, because the helper that reopens interfaces does not respond`,
    fix: `Run "systemctl enable --now overlayd-names.socket". Without that unit, ${restart}.`,
  };
}
