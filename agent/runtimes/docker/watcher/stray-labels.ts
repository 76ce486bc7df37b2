/** Finds the labels of Docker's containers that are unknown, or that reach no endpoint. */
import type { Finding } from '../../../platform/base/findings/finding.ts';
import { listed } from '../../../platform/base/findings/limits.ts';
import { CONTAINER_LABELS, ignoredKeysFinding, ourKeys } from '../../../overlay/endpoints/label-keys.ts';
import type { DockerApi } from '../../engine-api/api.ts';
import { nameOf } from '../../engine-api/label-report.ts';
import type { DockerNetwork, LabelledContainer } from '../../engine-api/schemas.ts';
import type { ContainerLabels } from './container-labels.ts';
import { unknownKeys } from './labels.ts';

export interface StrayLabelsDeps {
  readonly api: Pick<DockerApi, 'labelled' | 'networks'>;
  readonly labels: Pick<ContainerLabels, 'of'>;
  readonly isOverlay: (network: DockerNetwork) => boolean;
  /** The overlayd network behind a network of overlayd's driver, which needs no request. */
  driverNetwork(dockerId: string): string | undefined;
}

/** Throws OverlaydError. */
export async function strayLabels(
  containers: readonly LabelledContainer[],
  deps: StrayLabelsDeps,
): Promise<Finding[]> {
  let networks: DockerNetwork[] | undefined;
  const isOnOverlay = async ({ NetworkSettings }: LabelledContainer): Promise<boolean> => {
    const ids = Object.values(NetworkSettings?.Networks ?? {}).map(({ NetworkID }) => NetworkID);
    if (ids.some((id) => deps.driverNetwork(id) !== undefined)) return true;
    networks ??= await deps.api.networks();
    return networks.some((network) => ids.includes(network.Id) && deps.isOverlay(network));
  };
  const findings: Finding[] = [];
  for (const container of containers) {
    const labels = await deps.labels.of(container);
    const { imageLabels, isImageGone } = labels;
    const own = ourKeys(container.Labels).filter((key) => isImageGone === true || !(key in imageLabels));
    if (await isOnOverlay(container)) {
      const unknown = unknownKeys(container.Labels, labels);
      const what = `container "${nameOf(container)}" has unknown labels`;
      const fix = `Correct or remove them. The labels of containers are ${CONTAINER_LABELS.join(', ')}.`;
      findings.push(...ignoredKeysFinding(unknown, what, fix));
      continue;
    }
    const [, ownerId] = /^container:(.+)/.exec(container.HostConfig?.NetworkMode ?? '') ?? [];
    const [owner] = ownerId === undefined ? [] : await deps.api.labelled([ownerId]);
    // A label that the owner of the namespace has too applies there, or is reported there.
    const keys = own.filter((key) => owner?.Labels[key] !== container.Labels[key]);
    const names = Object.keys(container.NetworkSettings?.Networks ?? {});
    const ignored = `the labels of container "${nameOf(container)}" are ignored, because it`;
    if (owner !== undefined) {
      const more = (await isOnOverlay(owner)) ? '' : ', and put that container on an overlayd network';
      const fix = `Move the labels to "${nameOf(owner)}"${more}. They then apply to both containers.`;
      findings.push(
        ...ignoredKeysFinding(keys, `${ignored} shares the network of container "${nameOf(owner)}"`, fix),
      );
    } else if (names.length > 0) {
      const what = `${ignored} is on no overlayd network, only on ${listed(names.map((name) => `"${name}"`))}`;
      const fix = 'Recreate the container on an overlayd network, or without the labels.';
      // No protection is missing on a container that has no traffic.
      const mild = names.includes('none') && { severity: 'warn' as const };
      findings.push(...ignoredKeysFinding(keys, what, fix).map((each) => ({ ...each, ...mild })));
    }
  }
  return findings;
}
