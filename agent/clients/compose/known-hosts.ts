/** Finds the host that a project names, in `x-hosts` or in a constraint. */
import { OverlaydError } from '../../platform/base/errors.ts';
import { listedHosts } from '../../platform/base/findings/limits.ts';
import { printable } from '../../platform/cli/output.ts';
import { didYouMean } from '../../platform/config/nearest.ts';

/** Like Swarm, this ignores the case of letters, unless two hosts differ only in it. */
export function knownHost(name: string, subject: string, known: readonly string[]): string {
  if (known.includes(name)) return name;
  const similar = known.filter((host) => host.toLowerCase() === name.toLowerCase());
  if (similar.length === 1) return similar[0]!;
  throw placementError(
    `${subject} names the host "${name}", which is not in the cluster${didYouMean(name, known)}`,
    `Correct the name, or let that host join first. The cluster has ${listedHosts(known)}.`,
  );
}

export function placementError(message: string, hint: string): OverlaydError {
  return new OverlaydError('OVL_COMPOSE_PLACEMENT', printable(message), { hint: printable(hint) });
}
