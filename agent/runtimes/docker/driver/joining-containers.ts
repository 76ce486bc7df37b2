/**
 * Describes the container that joins a network, for the checks of its start (starts/start-checks.ts).
 *
 * Docker's call names only the endpoint. Its API shows the endpoint's container name in the network, and the
 * labels in the list of containers, and answers both during a start. While dockerd itself starts, or if
 * overlayd may not use its API, the container is unknown and may be an older one, so it starts unchecked.
 */
import { hasRules } from '../../../../proto/policy/declared.ts';
import { declaresReplicas } from '../../../../proto/services/containers.ts';
import type { OverlaydError } from '../../../platform/base/errors.ts';
import type { Endpoint } from '../../../overlay/endpoints/endpoint.ts';
import { CONTAINER_LABELS } from '../../../overlay/endpoints/label-keys.ts';
import { roleOf } from '../../../overlay/endpoints/service-role.ts';
import type { NetworkDefinition } from '../../../overlay/networks/interface.ts';
import { nameOf } from '../../engine-api/label-report.ts';
import type { LabelledContainer } from '../../engine-api/schemas.ts';
import { ignoredKeys, ignoredSetting } from '../../starts/refusals.ts';
import type { Start } from '../../starts/start-checks.ts';
import { RUNTIME } from '../runtime.ts';
import { invalidLabels, policyOfLabels, unknownKeys } from '../watcher/labels.ts';
import type { SortedLabels } from '../watcher/labels.ts';
import { AskingContainers } from './askers.ts';
import type { DriverDeps } from './deps.ts';
import { NAME_OPTION, ignoredName } from './interface-name.ts';
import type { EndpointOptions } from './interface-name.ts';

const NOMAD_LABEL = 'com.hashicorp.nomad.alloc_id';
const RUNNING = { health: '', isEnding: false, isPaused: false };

export class JoiningContainers {
  readonly #deps: DriverDeps;
  readonly #asking: AskingContainers;
  /** The options of each new endpoint, which Docker passes only when it creates the endpoint. */
  readonly #options = new Map<string, EndpointOptions>();

  constructor(deps: DriverDeps) {
    this.#deps = deps;
    this.#asking = new AskingContainers(deps);
  }

  setOptions(endpoint: string, options: EndpointOptions = {}): void {
    const own = Object.entries(options).filter(
      ([key]) => key === NAME_OPTION || !key.startsWith('com.docker.'),
    );
    if (own.length > 0) this.#options.set(endpoint, Object.fromEntries(own));
    else this.#options.delete(endpoint);
  }

  /** Calls `attach` if the endpoint's container may start. Otherwise rejects with OverlaydError. */
  async admit<T>(endpoint: Endpoint, netns: string, attach: () => Promise<T>): Promise<T> {
    const { starts } = this.#deps;
    const start =
      starts && (await this.#asking.unlessSilent((signal) => this.#describe(endpoint, netns, signal)));
    return start ? starts.checks.admit(start, attach) : attach();
  }

  async #describe(endpoint: Endpoint, netns: string, signal: AbortSignal): Promise<Start | undefined> {
    const { docker, starts, networks } = this.#deps;
    const network = networks.find(endpoint.network);
    if (network === undefined || starts === undefined) return undefined;

    const { Containers = {} } = (await docker?.network(endpoint.runtimeNetwork ?? '')) ?? {};
    const name = Object.values(Containers).find(({ EndpointID }) => EndpointID === endpoint.id)?.Name;
    const container = name
      ? (await starts.named(name, signal)).find((each) => nameOf(each) === name)
      : undefined;
    if (name === undefined || container === undefined) return undefined;

    const labels = await starts.labelsOf(container);
    const policy = policyOfLabels(labels);
    const options = this.#options.get(endpoint.id) ?? {};
    const ignored =
      this.#ignoredOf(options, container, labels) ??
      (await ignoredName(options, `container "${name}"`, () => starts.release(signal)));
    return {
      endpoint: endpoint.id,
      network,
      runtime: RUNTIME,
      netns,
      name,
      container: container.Id,
      createdMs: typeof container.Created === 'number' ? container.Created * 1000 : undefined,
      isReplica: declaresReplicas({ role: roleOf(labels.labels, RUNNING) }),
      isOrchestrated: NOMAD_LABEL in container.Labels,
      service: policy.names.compose,
      ruledNetworks: hasRules(policy) || policy.pending ? [network, ...this.#networksOf(container)] : [],
      ignored,
    };
  }

  /** A container that never ran has each network as the user has named it, which may be a short ID. */
  #networksOf({ NetworkSettings }: LabelledContainer): NetworkDefinition[] {
    const { store, networks } = this.#deps;
    const entries = Object.entries(NetworkSettings?.Networks ?? {});
    return [...store.networks.values()].flatMap(({ id, name, options, overlay }) => {
      const isOn = entries.some(
        ([key, { NetworkID }]) => NetworkID === id || key === name || id.startsWith(key),
      );
      if (!isOn) return [];
      return networks.find(overlay?.id ?? '') ?? networks.find(options.name ?? name ?? '') ?? [];
    });
  }

  #ignoredOf(
    options: EndpointOptions,
    container: LabelledContainer,
    labels: SortedLabels,
  ): OverlaydError | undefined {
    const subject = `container "${nameOf(container)}"`;
    const known = `overlayd reads these labels: ${CONTAINER_LABELS.join(', ')}.`;
    const [invalid] = invalidLabels(labels.labels);
    if (invalid !== undefined)
      return ignoredSetting(`a label of ${subject} is invalid: ${invalid.problem}`, invalid.fix);

    const unknown = labels.isImageGone === true ? [] : unknownKeys(container.Labels, labels);
    const keys = Object.keys(options).filter((key) => key !== NAME_OPTION);
    return (
      ignoredKeys(unknown, `${subject} has unknown labels`, `Correct or remove them. ${known}`) ??
      ignoredKeys(keys, `${subject} has driver options, which would be ignored`, `Remove them. ${known}`)
    );
  }
}
