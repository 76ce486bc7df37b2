/**
 * Tells the hosts of an open or keyring cluster the keys of the members that are down. A host that joins
 * later would otherwise never pin such a key, and would free the addresses of its owner once the older hosts
 * are gone (proto/ipam/pinned-members.ts).
 *
 * A record has the host's key as its key, and the host's name as its value. One record of a live host is
 * enough, so of several authors, the one whose name sorts first keeps its record.
 */
import { encodeText, fromHex, toHex } from '../../../proto/bytes.ts';
import { pinnedMembers } from '../../../proto/ipam/pinned-members.ts';
import { KEY_BYTES } from '../../../proto/signing.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import { ABSENT_HOSTS_MAX } from '../../../proto/state/records/table-limits.ts';
import type { State } from '../../../proto/state/replica/state.ts';
import { OWNER_MAX_BYTES } from '../../../proto/state/wire/messages.ts';

export interface AbsentHostsOptions {
  readonly self: string;
  readonly state: Pick<State, 'identities' | 'records' | 'claims' | 'put' | 'delete'>;
  readonly isUp: (name: string) => boolean;
}

/** Whether the members are the keys that each host has seen, instead of admissions or an operator's list. */
const hasPinnedMembers = ({ identities }: AbsentHostsOptions['state']): boolean =>
  identities.admitted === undefined && identities.listed === undefined;

/** Pins the keys that other hosts announce. */
export function pinAbsentHosts({ state }: AbsentHostsOptions): void {
  if (!hasPinnedMembers(state)) return;
  for (const { key, value } of state.records(0, TABLE.absentHost)) {
    const isValid = key.length === KEY_BYTES && value.length > 0 && value.length <= OWNER_MAX_BYTES;
    if (isValid) state.identities.recall(Buffer.from(value).toString(), toHex(key));
  }
}

/** Writes and withdraws this host's records. Returns true if they have changed. */
export function announceAbsentHosts(now: number, { self, state, isUp }: AbsentHostsOptions): boolean {
  const members = hasPinnedMembers(state) ? pinnedMembers(state.identities, self, isUp) : [];
  const isOurTurn = (keyHex: string): boolean => {
    const authors = state.claims(0, TABLE.absentHost, keyHex).map(({ owner }) => owner);
    const [first = self] = authors.filter((owner) => owner === self || isUp(owner)).sort();
    return first === self;
  };
  const absent = members.filter(({ name, keyHex }) => name !== self && !isUp(name) && isOurTurn(keyHex));
  const wanted = new Map(absent.slice(0, ABSENT_HOSTS_MAX).map(({ name, keyHex }) => [keyHex, name]));

  const own = [...state.records(0, TABLE.absentHost)].filter(({ owner }) => owner === self);
  const outdated = own.filter(({ key }) => !wanted.delete(toHex(key)));
  for (const { key } of outdated) state.delete(now, 0, TABLE.absentHost, key);
  for (const [keyHex, name] of wanted) state.put(now, 0, TABLE.absentHost, fromHex(keyHex), encodeText(name));
  return outdated.length + wanted.size > 0;
}
