/** The other hosts as seen by the membership protocol. */
import type { Member, SwimNode } from '../../../proto/swim/interface.ts';

export function otherMembers(swim: Pick<SwimNode, 'self' | 'members'>): Member[] {
  return swim.members().filter(({ name }) => name !== swim.self.name);
}

/** Addresses of all live hosts by name, including this one. */
export function liveAddresses(swim: Pick<SwimNode, 'members'>): Map<string, string> {
  return new Map(
    swim.members().flatMap(({ name, addr, state }) => (state === 'alive' ? [[name, addr.ip] as const] : [])),
  );
}
