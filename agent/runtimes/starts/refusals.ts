/** The errors with which the start of a container fails. Each names its fix. */
import { quote } from '../../../proto/policy/rules.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { listed } from '../../platform/base/findings/limits.ts';
import { quoted } from '../../platform/base/shell.ts';
import { SERVICE_LABEL } from '../../overlay/endpoints/service-role.ts';
import type { NameClaim, NameHolder } from './name-holders.ts';

/** `service` is the name to suggest for the replicas. */
export function nameInUse(claim: NameClaim, holder: NameHolder, service = claim.name): OverlaydError {
  const { name, network, runtime } = claim;
  const ways = new Set([runtime, holder.runtime ?? runtime].map((each) => replicaSetting(each, service)));

  return new OverlaydError(
    'OVL_NAME_IN_USE',
    `a container named "${name}" already runs on network "${network.name}", on host ${holder.host}`,
    {
      hint: `Choose another name, or remove that container${removal(holder, network.name)}. If both are replicas of one service, give both ${[...ways].join(' or ')}.`,
    },
  );
}

function removal({ host, name, runtime }: NameHolder, network: string): string {
  if (runtime === 'docker' || runtime === 'podman')
    return ` with "${runtime} rm -f ${quoted(name)}" on ${host}`;
  return runtime === 'cli' ? ` with "overlayd detach ${quoted(network)} --netns PATH" on ${host}` : '';
}

function replicaSetting(runtime: string, service: string): string {
  if (runtime === 'docker') return `the label ${SERVICE_LABEL}=${service}`;
  if (runtime === 'podman') return `the network option service=${service}`;
  if (runtime === 'cni' || runtime === 'nomad') return `the CNI argument SERVICE=${service}`;
  return `the service in "overlayd attach NETWORK --netns PATH --service ${quoted(service)}"`;
}

/** `settable` is a network of the container that can get a mode. A configured network cannot. */
export function rulesWithoutMode(container: string, network: string, settable?: string): OverlaydError {
  return new OverlaydError(
    'OVL_NO_POLICY_MODE',
    `container "${container}" has policy rules, which would be ignored, because network "${settable ?? network}" has no policy mode`,
    {
      hint:
        settable === undefined
          ? 'A network of the configuration cannot have one. Remove the rules, or move the container to a network from "overlayd networks create NAME --opt policy=labels".'
          : `Run "overlayd networks update ${quoted(settable)} --policy labels", and start the container again. To ignore the rules on purpose, set the mode off instead.`,
    },
  );
}

/** Lists the keys after `what`. Undefined if there are none. */
export function ignoredKeys(keys: readonly string[], what: string, fix: string): OverlaydError | undefined {
  return keys.length === 0 ? undefined : ignoredSetting(`${what}: ${listed(keys.map(quote))}`, fix);
}

export function ignoredSetting(what: string, fix: string): OverlaydError {
  return new OverlaydError('OVL_IGNORED_SETTING', what, { hint: fix, exitCode: 2 });
}
