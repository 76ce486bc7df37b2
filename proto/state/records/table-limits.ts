/**
 * Limits the live records in each log of another host, for tables that are expensive to process. A correct
 * host stays below them. Further records are dropped, so the copy then never matches the owner's log.
 */
import { TABLE } from '../interface.ts';

/** The most absent hosts that one host announces. */
export const ABSENT_HOSTS_MAX = 1_024;
/** Twice the most virtual IPs that one host claims in a network. */
export const ADDRESS_CLAIMS_MAX = 16_384;

export const TABLE_LIVE_MAX: ReadonlyMap<number, number> = new Map<number, number>([
  // Only 256 keys of a host are used (keyring/rotation.ts). After a restart, the previous ones remain until
  // the marker.
  [TABLE.keyring, 1_024],
  // The most revocations that a host can hold (trust/revocations.ts).
  [TABLE.revocation, 24_576],
  // These two equal the limits for the whole cluster (enrolment/ledger.ts).
  [TABLE.admission, 16_384],
  [TABLE.invitation, 4_096],
  // The most hosts that one host can revoke.
  [TABLE.removal, 16_384],
  // A host writes two, and each costs a signature check (enrolment/checkpoints.ts).
  [TABLE.checkpointVote, 1_024],
  // A host writes one (networks/reserved-subnets.ts).
  [TABLE.reservedSubnets, 8],
  // The parts of all rule sets that a host keeps (policy/rule-store.ts).
  [TABLE.storedRules, 16_384],
  // A worker writes one (agent/overlay/networks/checks/unshared-reports.ts).
  [TABLE.unshared, 8],
  // Each becomes a pin (agent/cluster/identity/absent-hosts.ts).
  [TABLE.absentHost, ABSENT_HOSTS_MAX],
  // Twice the most networks (networks/configured-encryption.ts).
  [TABLE.configuredEncryption, 8_192],
  // After a restart, the previous claims remain until the marker (services/address-claims.ts).
  [TABLE.serviceAddress, ADDRESS_CLAIMS_MAX],
  // Two for each pool of the most networks (agent/overlay/ipam/service-blocks.ts).
  [TABLE.reservedAddresses, 16_384],
]);

/** For our own log. */
export const NO_TABLE_LIMITS: ReadonlyMap<number, number> = new Map();
