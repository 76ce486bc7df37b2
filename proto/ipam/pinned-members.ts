/**
 * The members of an open or keyring cluster, which has no list of admissions. They are the hosts whose keys
 * this host has pinned, or those of the operator's list.
 *
 * A host pins only the keys that it has seen, so two hosts may know different members. A census needs equal
 * members on all hosts (census.ts), so it frees no block of a host that any member knows. Three copies keep
 * a key from being lost to all members:
 *
 * - The range file has the members, because the file of pins is written later, and may be damaged.
 * - Hosts announce the keys of absent members, because the hosts that have seen one may all be replaced
 *   (agent/cluster/identity/absent-hosts.ts).
 * - A revocation pins its signer, because the revoked host may be the only one that a newcomer has seen.
 */
import type { Identities } from '../state/trust/identities.ts';

export interface MemberKey {
  readonly name: string;
  readonly keyHex: string;
}

/** The hosts whose keys are valid. `isUp` tells a clone, which keeps its ranges, from a former name. */
export function pinnedMembers(
  identities: Pick<Identities, 'listed' | 'pins' | 'nameOf' | 'isRevokedKey'>,
  self: string,
  isUp: (name: string) => boolean,
): MemberKey[] {
  const pins = [...identities.pins()];
  const isCurrent = ({ name, keyHex }: MemberKey): boolean => {
    const latest = identities.nameOf(keyHex);
    return latest === name || (latest !== self && isUp(name));
  };

  const { listed } = identities;
  const hosts =
    listed === undefined
      ? pins.filter(isCurrent)
      : [
          ...Array.from(listed, ([name, { keyHex }]) => ({ name, keyHex })),
          ...pins.filter(({ name }) => name === self),
        ];
  return hosts.filter(({ keyHex }) => !identities.isRevokedKey(keyHex));
}
