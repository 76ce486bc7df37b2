/** A network without a policy mode would ignore stored rules. It refuses new ones, and reports the others. */
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { NetworkDefinition } from '../networks/interface.ts';
import { hasPolicyMode } from '../networks/options.ts';

type Network = Pick<NetworkDefinition, 'name' | 'labels'>;

const modeAdvice = (name: string): string =>
  `Run "overlayd networks update ${name} --policy labels" to enforce rules, or choose the mode audit to only log what they would deny.`;

/** Throws OverlaydError. */
export function refuseWithoutMode(network: Network, entries: readonly unknown[]): void {
  if (entries.length === 0 || hasPolicyMode(network)) return;

  const { name } = network;
  const message = `network "${name}" has no policy mode, so it would ignore the rules`;
  throw new OverlaydError('OVL_NO_POLICY_MODE', message, {
    hint: `${modeAdvice(name)} Nothing was changed.`,
    exitCode: 2,
  });
}

export function ignoredRulesFinding(network: NetworkDefinition, entries: readonly unknown[]): Finding | [] {
  if (entries.length === 0 || hasPolicyMode(network)) return [];

  const { name, createdBy } = network;
  const removal = `"overlayd policy rm ${name}" removes the rules.`;
  return {
    check: 'policy',
    severity: 'error',
    what: `the stored rules of network "${name}" are ignored, because it has no policy mode`,
    cure:
      createdBy === ''
        ? `A network of the configuration cannot have one. ${removal}`
        : `${modeAdvice(name)} The mode off ignores them on purpose, and ${removal}`,
  };
}
