/** Switches off a worker's own refusals, so that a test shows what the other hosts enforce. */
import { Identities } from '../proto/state/trust/identities.ts';

/**
 * Makes the host `self` believe that it is an administrator. Give its `state.identities` if the process has
 * other hosts too.
 */
export function ignoreOwnRole(self: string, identities: Identities = Identities.prototype): void {
  const networksOf = identities.networksOf; // oxlint-disable-line typescript/unbound-method
  identities.networksOf = function (this: Identities, name: string) {
    return name === self ? undefined : networksOf.call(this, name);
  };
}
