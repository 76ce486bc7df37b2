/**
 * Refuses a file that would split the routed networks into encrypted and unencrypted ones. The daemon refuses
 * each step that does so. The order of steps.ts ensures that no step does if the result has no split.
 */
import { OverlaydError } from '../platform/base/errors.ts';
import { optionOf } from '../overlay/networks/options.ts';
import { splitText } from '../overlay/networks/subnets/split-routing.ts';
import type { RoutedNetwork } from '../overlay/networks/subnets/split-routing.ts';
import type { Plan, PlannedTransition } from './plan.ts';

/** Throws OverlaydError. */
export function checkRoutes(transition: PlannedTransition, plan: Plan): void {
  const { change, creation } = transition;
  const [network] = routedAfter(transition);
  const getsRoutes = creation !== undefined || change.encrypts || change.options.routed === true;
  if (network === undefined || !getsRoutes) return;

  const routed = routedNetworksAfter(plan);
  const message = splitText(network, routed);
  if (message === undefined) return;

  const unencrypted = routed.flatMap(({ name, encrypted }) => (encrypted ? [] : name)).sort();
  throw new OverlaydError('OVL_ENCRYPTION_OBSTACLE', message, {
    hint: `To encrypt the routed networks together, give ${unencrypted.join(', ')} both "encrypted: true" and "options: { routed: true }" in the file.`,
  });
}

function routedAfter({ network: name, before: { settings }, change }: PlannedTransition): RoutedNetwork[] {
  const isRouted = change.options.routed ?? optionOf(settings, 'routed');
  return isRouted ? [{ name, encrypted: settings.encrypted || change.encrypts }] : [];
}

function routedNetworksAfter({ cluster, removals, transitions }: Plan): RoutedNetwork[] {
  const changed = new Set(transitions.map(({ network }) => network));
  const untouched = cluster.networks
    .filter((network) => !removals.includes(network))
    .map(({ settings }) => settings)
    .filter((settings) => !changed.has(settings.name) && optionOf(settings, 'routed'));

  return [...transitions.flatMap(routedAfter), ...untouched];
}
