/**
 * Limits for live records that are expensive to process, for each log of another host and table. Correct hosts stay
 * far below. Further records are dropped, so the log never matches the owner's.
 */
import { TABLE } from '../interface.ts';

export const TABLE_LIVE_MAX: ReadonlyMap<number, number> = new Map<number, number>([
  // Only 256 keys of a host are used (keyring/rotation.ts). After a restart the previous ones stay until the marker.
  [TABLE.keyring, 1_024],
  // A host carries at most 4,096 revocations (revocations.ts).
  [TABLE.revocation, 8_192],
  // A cluster has at most this many (enrolment/ledger.ts).
  [TABLE.admission, 16_384],
  [TABLE.invitation, 4_096],
  // A host revokes at most 1,024 others.
  [TABLE.removal, 2_048],
]);

/** For our own log. */
export const NO_TABLE_LIMITS: ReadonlyMap<number, number> = new Map();
