/**
 * Records in the removal of a network that Docker created what the same request needs in order to get the
 * same network again. `compose down` and `up` repeat a request that is older than the cluster's default.
 *
 * Both labels weaken a default, so only their presence counts, and only for another request of Docker.
 */
import type { MadeNetwork } from '../state/values/network.ts';
import type { Labels } from './change-times.ts';
import { ENCRYPTED_LABEL } from './option-merge.ts';
import { optionLevel } from './options.ts';

/** Marks networks that were created for Docker and are removed with the last Docker that has them. */
export const DOCKER_LABEL = 'overlayd.docker';
/** The network was unencrypted, although its request had not asked for that. */
export const WAS_UNENCRYPTED_LABEL = 'overlayd.was-unencrypted';
/** The network was routed, beside routed networks with the other setting of encryption. */
export const WAS_SPLIT_LABEL = 'overlayd.was-split';

const isRouted = ({ made }: MadeNetwork): boolean => optionLevel(made.labels, 'routed') > 0;

export function isOfDocker(labels: Labels | undefined): boolean {
  return labels?.[DOCKER_LABEL] === 'true';
}

/** The labels for the removal of this network. `all` has the networks of the cluster. */
export function dockerSuccessorLabels(network: MadeNetwork, all: Iterable<MadeNetwork>): Labels {
  const { encrypted, made } = network;
  if (!isOfDocker(made.labels)) return {};

  const hasOptedOut = made.labels[ENCRYPTED_LABEL] === 'false';
  const isSplit =
    isRouted(network) && [...all].some((each) => each.encrypted !== encrypted && isRouted(each));
  return {
    ...(!encrypted && !hasOptedOut && { [WAS_UNENCRYPTED_LABEL]: 'true' }),
    ...(isSplit && { [WAS_SPLIT_LABEL]: encrypted ? 'encrypted' : 'unencrypted' }),
  };
}
