/**
 * Reports the ignored labels of all containers and networks of Docker or Podman, also of those that overlayd
 * does not serve. The doctor gets a new list, and the log gets each container when it has started.
 */
import { STORED_OPTIONS } from '../../../proto/networks/options.ts';
import { FindingLog, limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import { reasonOf } from '../../platform/base/reason.ts';
import { ignoredKeysFinding, ourKeys } from '../../overlay/endpoints/label-keys.ts';
import type { DockerApi } from './api.ts';
import type { DockerEvent, DockerNetwork, LabelledContainer } from './schemas.ts';

export interface LabelReportDeps {
  readonly api: Pick<DockerApi, 'labelled' | 'networks'>;
  /** Gets only containers that have labels for overlayd. */
  readonly examine: (containers: readonly LabelledContainer[]) => Finding[] | Promise<Finding[]>;
  readonly log: Log;
}

/** Shorter than the time that "overlayd doctor --all" gives a host. */
const LISTING_MS = 4_000;
/** Other drivers may have an option of the same name, as Swarm's has `encrypted`. */
const BUILT_IN_DRIVERS = ['bridge', 'macvlan', 'ipvlan'];
const OWN_OPTIONS = ['encrypted', ...Object.values(STORED_OPTIONS).map(({ name }) => name), 'allow-out'];

export class LabelReport {
  readonly #deps: LabelReportDeps;
  readonly #log: FindingLog;

  constructor(deps: LabelReportDeps) {
    this.#deps = deps;
    this.#log = new FindingLog(deps.log);
  }

  /** Also logs the new findings. Never rejects. */
  async findings(): Promise<Finding[]> {
    try {
      const { api } = this.#deps;
      const signal = AbortSignal.timeout(LISTING_MS);
      const [all, networks] = await Promise.all([
        api.labelled(undefined, signal),
        api.networks(undefined, signal),
      ]);

      const ofContainers = await this.#examine(all.filter(isRunning));
      return limited(this.#log.replace([...ofContainers, ...networks.flatMap(foreignOptions)]));
    } catch (error) {
      const what = `the labels of containers and networks were not examined: ${reasonOf(error)}`;
      return [{ check: 'labels', severity: 'info', what, cure: 'Run the doctor again.' }];
    }
  }

  /** The attributes of an event include the container's labels. A short job may have ended already. */
  handleEvent({ Action, Actor: { ID, Attributes } }: DockerEvent): void {
    if (Action === 'create' && BUILT_IN_DRIVERS.includes(Attributes['type'] ?? '')) void this.findings();

    if (Action !== 'start' || ourKeys(Attributes).length === 0) return;
    this.#deps.api
      .labelled([ID])
      .then(async (containers) => this.#log.add(await this.#examine(containers)))
      .catch((err: unknown) => this.#deps.log.debug({ err }, 'the labels of a container cannot be read'));
  }

  async #examine(containers: readonly LabelledContainer[]): Promise<Finding[]> {
    return this.#deps.examine(containers.filter(({ Labels }) => ourKeys(Labels).length > 0));
  }
}

function foreignOptions({ Name, Driver, Options, Labels }: DockerNetwork): Finding[] {
  if (!BUILT_IN_DRIVERS.includes(Driver)) return [];

  return ignoredKeysFinding(
    [...OWN_OPTIONS.filter((key) => key in Options), ...ourKeys(Labels)],
    `network "${Name}" has the driver ${Driver}, which ignores these options and labels of overlayd`,
    'Recreate the network with the driver overlayd, or without them.',
    'docker-option',
  );
}

export function isRunning({ State }: LabelledContainer): boolean {
  return State === 'running' || State === 'paused';
}

/** A name with a second slash is a link (--link) from another container. */
export function nameOf({ Id, Names }: LabelledContainer): string {
  const names = Names?.map((name) => name.replace(/^\//, ''));
  const ownName = names?.find((name) => !name.includes('/'));
  return ownName ?? Id.slice(0, 12);
}
