/**
 * Guards the commands that take a name and act on a key. A renamed host keeps its key, so a command for its
 * former name would hit the host itself.
 */
import type { State } from '../../../proto/state/replica/state.ts';
import type { SwimNode } from '../../../proto/swim/interface.ts';
import { decodeMeta } from '../../../proto/swim/meta.ts';
import { isUp } from '../../../proto/swim/peer.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { identityFingerprint } from './identity-names.ts';

interface Sources {
  readonly state: Pick<State, 'identities' | 'revocations'>;
  readonly swim: Pick<SwimNode, 'member'>;
}

/** The host that has this key under another name: after a rename, or because one of the two is a clone. */
export function otherHolderOf({ state, swim }: Sources, name: string, keyHex: string): string | undefined {
  const { identities, revocations } = state;
  if (identities.isRevokedKey(keyHex) && revocations.about(keyHex)?.name === name) return undefined;
  const latest = identities.nameOf(keyHex) ?? name;
  if (latest !== name) return latest;
  // Gossip reports a former name as up for some seconds, but at the address of the renamed host.
  const ip = swim.member(name)?.addr.ip;
  return [...identities.pins()].find((pin) => {
    const member = swim.member(pin.name);
    if (pin.keyHex !== keyHex || member === undefined || !isUp(member) || member.addr.ip === ip) return false;
    // A member with another epoch has not proved that it has this key.
    return identities.usableKeyOf(pin.name) === keyHex && decodeMeta(member.meta)?.epoch === pin.minEpoch;
  })?.name;
}

/** Throws OverlaydError if the key belongs to a host with another name. */
export function checkOwnKey(sources: Sources, name: string, keyHex: string): void {
  const holder = otherHolderOf(sources, name, keyHex);
  if (holder === undefined) return;
  throw new OverlaydError(
    'OVL_HOST_RENAMED',
    `the key of "${name}" now belongs to "${holder}", because the host was renamed or cloned`,
    {
      hint: `Nothing was changed, and a former name needs no removal. If you mean "${holder}", use that name. "overlayd revoke ${holder} --fingerprint ${identityFingerprint(keyHex)}" excludes the key under all its names.`,
      exitCode: 2,
    },
  );
}

/** Throws OverlaydError if this is the former name of a host that is still in the cluster. */
export function checkCurrentName(sources: Sources, name: string): void {
  const { identities } = sources.state;
  const keyHex = identities.keyOf(name);
  if (keyHex !== undefined && !identities.isRevokedKey(keyHex)) checkOwnKey(sources, name, keyHex);
}
