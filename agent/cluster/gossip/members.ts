/** The other hosts as seen by the membership protocol. */
import type { Member, SwimNode } from '../../../proto/swim/interface.ts';
import { shownAddress } from '../../../proto/swim/meta.ts';

export function otherMembers(swim: Pick<SwimNode, 'self' | 'members'>): Member[] {
  return swim.members().filter(({ name }) => name !== swim.self.name);
}

/** The addresses for users of all live hosts by name, including this one. */
export function liveAddresses(swim: Pick<SwimNode, 'members'>): Map<string, string> {
  return new Map(
    swim
      .members()
      .flatMap((each) => (each.state === 'alive' ? [[each.name, shownAddress(each)] as const] : [])),
  );
}
