/**
 * Reads the policy of containers from their labels. Docker gives a driver no labels, and inspects a container
 * only after its start, so they come from the list of containers, which Docker answers at any time.
 *
 * An endpoint without a policy is closed on a network with a mode, so a late answer only delays its traffic.
 * The labels are read in every mode, and only once for each endpoint, because they never change.
 */
import { isDeepStrictEqual } from 'node:util';
import type { EndpointPolicy } from '../../../../proto/policy/declared.ts';
import type { Log } from '../../../platform/base/log.ts';
import { CoalescedTask } from '../../../platform/base/serial-queue.ts';
import { Signal } from '../../../platform/base/signal.ts';
import type { DockerApi } from '../../engine-api/api.ts';
import type { ContainerLabels } from './container-labels.ts';
import { COMPOSE_PROJECT } from '../../../overlay/endpoints/service-role.ts';
import { policyOfLabels } from './labels.ts';
import type { Labels } from './labels.ts';

export interface PoliciesDeps {
  readonly api: Pick<DockerApi, 'labelled'>;
  readonly labels: Pick<ContainerLabels, 'of' | 'learned'>;
  readonly log: Log;
}

/** The IDs are part of the URL, whose length a proxy in front of Docker may limit. */
const IDS_AT_ONCE = 50;
const RETRY_MS = 1_000;

export class ContainerPolicies {
  /** The labels of a container have been read. */
  readonly read = new Signal();
  readonly #deps: PoliciesDeps;
  /** By container ID. */
  readonly #known = new Map<string, EndpointPolicy>();
  readonly #missing = new Set<string>();
  readonly #task = new CoalescedTask(() => this.#readMissing());

  constructor(deps: PoliciesDeps) {
    this.#deps = deps;
    // The policy may have been made while the container's image was missing.
    deps.labels.learned.watch(({ id, labels }) => {
      if (!this.#known.has(id)) return;
      this.#known.set(id, policyOfLabels(labels));
      this.read.emit();
    });
  }

  /**
   * The policy for an endpoint of the container. Returns `stored` itself if that is up to date. If the labels
   * are not known, it requests them, and `stored` is returned for now.
   */
  of(container: string, name: string, stored: EndpointPolicy | undefined): EndpointPolicy | undefined {
    // While a container starts, Docker shows its endpoint without it.
    if (container.startsWith('ep-') || name === '') return stored;
    // A stored policy without a name is the placeholder for a damaged one.
    if (stored?.names.container !== undefined && !this.#known.has(container)) {
      this.#known.set(container, stored);
      if (isIncomplete(stored)) this.#request(container);
    }
    const policy = this.#known.get(container);
    if (policy !== undefined) {
      const named = { ...policy, names: { ...policy.names, container: name } };
      return isDeepStrictEqual(named, stored) ? stored : named;
    }
    this.#request(container);
    return stored;
  }

  /** Forgets all other containers. */
  keepOnly(containers: ReadonlySet<string>): void {
    for (const collection of [this.#known, this.#missing])
      for (const id of collection.keys()) if (!containers.has(id)) collection.delete(id);
  }

  close(): void {
    void this.#task.close();
  }

  #request(container: string): void {
    if (!this.#missing.has(container)) this.#task.start();
    this.#missing.add(container);
  }

  async #readMissing(): Promise<void> {
    const ids = [...this.#missing];
    for (let start = 0; start < ids.length; start += IDS_AT_ONCE)
      await this.#read(ids.slice(start, start + IDS_AT_ONCE)).catch((err: unknown) => this.#logFailure(err));
    if (this.#missing.size > 0) this.#task.schedule(RETRY_MS);
  }

  /** An image that cannot be read does not hold up the containers of other images. */
  async #read(ids: readonly string[]): Promise<void> {
    for (const container of await this.#deps.api.labelled(ids)) {
      const { Id } = container;
      const labels = await this.#deps.labels.of(container).catch((err: unknown) => this.#logFailure(err));
      if (labels === undefined || !this.#missing.delete(Id)) continue;
      const [stored, read] = [this.#known.get(Id), policyOfLabels(labels)];
      const keepsStored = stored !== undefined && labels.isImageGone === true;
      this.#known.set(Id, keepsStored ? completed(stored, container.Labels) : read);
    }
    if (ids.some((id) => this.#known.has(id))) this.read.emit();
  }

  #logFailure(err: unknown): undefined {
    this.#deps.log.debug({ err }, 'the labels of a container could not be read; retrying');
    return undefined;
  }
}

/** Version 0.3.0 stored neither the Compose project nor the origin of `allowOut`. */
function isIncomplete({ names, allowOut, isEgressOfImage }: EndpointPolicy): boolean {
  return (
    (names.compose !== undefined && names.project === undefined) ||
    (allowOut !== undefined && isEgressOfImage === undefined)
  );
}

/** Without the image, the stored policy is the better one, and any `allowOut` may be the image's. */
function completed(stored: EndpointPolicy, labels: Labels): EndpointPolicy {
  const { names, allowOut, isEgressOfImage = true } = stored;
  return {
    ...stored,
    names: { ...names, ...(names.compose !== undefined && { project: labels[COMPOSE_PROJECT] }) },
    ...(allowOut !== undefined && { isEgressOfImage }),
  };
}
