/**
 * Keeps the routed networks all encrypted or all unencrypted, because no route leads from one kind to the
 * other (routing.ts). Commands refuse such a split. The doctor reports one that exists all the same: after a
 * partition, or from an earlier release.
 */
import { OverlaydError } from '../../../platform/base/errors.ts';
import type { Finding } from '../../../platform/base/findings/finding.ts';
import { listed } from '../../../platform/base/findings/limits.ts';
import { encryptCommand } from '../options.ts';

export interface RoutedNetwork {
  readonly name: string;
  readonly encrypted: boolean;
}

/** What a command does to a network that is routed afterwards. */
export type RoutingChange = 'creates' | 'routes' | 'encrypts';

function namesOf(routed: readonly RoutedNetwork[], encrypted: boolean): string[] {
  return routed.flatMap((each) => (each.encrypted === encrypted ? each.name : [])).sort();
}

/** Describes the routed networks that this one would not reach. Undefined if there are none. */
export function splitText(
  { name, encrypted }: RoutedNetwork,
  routed: readonly RoutedNetwork[],
): string | undefined {
  const unreachable = namesOf(routed, !encrypted);
  if (unreachable.length === 0) return undefined;

  const [own, other] = encrypted ? ['encrypted', 'unencrypted'] : ['unencrypted', 'encrypted'];
  return `network "${name}" would be ${own}, and so would have no route to the ${other} routed networks ${listed(unreachable)}`;
}

/**
 * Throws OverlaydError if the network would not reach all of `routed`, which has the routed networks as the
 * command would leave them. `pending` names those of them that only the command would encrypt.
 */
export function refuseSplit(
  network: RoutedNetwork,
  change: RoutingChange,
  routed: readonly RoutedNetwork[],
  pending: readonly string[] = [],
): void {
  const { name, encrypted } = network;
  const message = splitText(network, routed);
  if (message === undefined) return;

  const encrypt = encryptCommand([...pending, ...namesOf(routed, false)].sort().join(' '));

  let hint = `Encrypt the routed networks together with ${encrypt}`;
  if (change === 'encrypts') hint += '.';
  else if (change === 'routes') hint += ', and then try again.';
  else if (encrypted) hint += `, and then try again. Or create "${name}" with the option encrypted=false.`;
  else hint = `Create it with the option encrypted=true, or with the option routed=false.`;

  throw new OverlaydError('OVL_ENCRYPTION_OBSTACLE', message, { hint });
}

export function checkSplit(routed: readonly RoutedNetwork[]): Finding[] {
  const [encrypted, unencrypted] = [namesOf(routed, true), namesOf(routed, false)];
  if (encrypted.length === 0 || unencrypted.length === 0) return [];

  return [
    {
      check: 'routed',
      severity: 'warn',
      what: `the encrypted routed networks ${listed(encrypted)} have no route to the unencrypted ones, ${listed(unencrypted)}`,
      cure: `Run ${encryptCommand(unencrypted.join(' '))}. For a network that needs no routing, run "overlayd networks update NETWORK --opt routed=false" instead.`,
    },
  ];
}
