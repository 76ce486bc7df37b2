/**
 * Decides which hosts of a closed cluster keep their ranges. These are the members, and for a day also hosts
 * that may become members again: those that were revoked without being removed, and those that dropped out
 * with their inviter. A worker keeps ranges only in its granted networks.
 */
import { isDeepStrictEqual } from 'node:util';
import { toHex } from '../../../proto/bytes.ts';
import type { EnrolmentNode } from '../../../proto/enrolment/interface.ts';
import type { Role } from '../../../proto/ipam/allocation.ts';
import { KEY_BYTES } from '../../../proto/signing.ts';
import { includesNetwork } from '../../../proto/state/grant.ts';
import type { GrantedNetworks } from '../../../proto/state/grant.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import type { State } from '../../../proto/state/replica/state.ts';
import { RECENT_MS } from '../../../proto/state/trust/revocation-ages.ts';
import { POD_NETWORK } from '../../platform/config/defaults.ts';

export interface MembershipParts {
  readonly self: string;
  readonly isNode: boolean;
  readonly node: Pick<EnrolmentNode, 'phase' | 'members' | 'droppedHosts' | 'grantOf'>;
  /** Whether this host is in a closed cluster, or waits to be admitted to one. */
  readonly isClosed: () => boolean;
  readonly state: Pick<State, 'revocations' | 'records'>;
}

/** The interval of checks for removal records and for the end of the grace time. */
const RECHECK_MS = 1_000;

export class PoolMembership {
  readonly #parts: MembershipParts;
  #keys: ReadonlyMap<string, string> = new Map();
  /** The networks of the other hosts in `#keys` that are workers. */
  #grants: ReadonlyMap<string, GrantedNetworks> = new Map();
  #read: { members: unknown; version: number; untilMs: number } | undefined;
  /** When this run first saw that a key had dropped out. */
  #droppedMs = new Map<string, number>();

  constructor(parts: MembershipParts) {
    this.#parts = parts;
  }

  /** The keys by name, or undefined in an open cluster. Returns the same map as long as nothing changes. */
  keys(now: number): ReadonlyMap<string, string> | undefined {
    const { node, isClosed, state } = this.#parts;
    if (!isClosed() || node.phase === 'adopting') return undefined;
    const [members, version] = [node.members(), state.revocations.version];
    const read = this.#read;
    if (read?.members === members && read.version === version && now < read.untilMs) return this.#keys;
    const waiting = [...this.#dropped(now), ...this.#suspended()];
    const hosts = [...waiting, ...members.values()];
    const keys = new Map(hosts.map(({ name, keyHex }) => [name, keyHex]));
    if (node.phase !== 'member') keys.delete(this.#parts.self);
    const grants = new Map<string, GrantedNetworks>();
    for (const [name, keyHex] of keys) {
      const grant = node.grantOf(keyHex);
      if (grant !== undefined && name !== this.#parts.self) grants.set(name, grant.networks);
    }
    if (!isDeepStrictEqual([keys, grants], [this.#keys, this.#grants]))
      [this.#keys, this.#grants] = [keys, grants];
    this.#read = { members, version, untilMs: waiting.length > 0 ? now + RECHECK_MS : Infinity };
    return this.#keys;
  }

  /** Whether a host of the last `keys` is a member of the network's pools. This host is one of all it has. */
  isMemberIn(network: string, host: string): boolean {
    return includesNetwork(this.#grants.get(host), network);
  }

  /** Nodes hold a reserve only in the network of the pods. */
  roleIn(network: string): Role {
    const { self, isNode, node } = this.#parts;
    if (isNode) return network === POD_NETWORK ? 'node' : 'ephemeral';
    return node.members().get(self)?.isEphemeral === true ? 'ephemeral' : 'permanent';
  }

  #dropped(now: number): { name: string; keyHex: string }[] {
    const dropped = this.#parts.node.droppedHosts();
    this.#droppedMs = new Map(dropped.map(({ keyHex }) => [keyHex, this.#droppedMs.get(keyHex) ?? now]));
    return dropped.filter(({ keyHex }) => now - this.#droppedMs.get(keyHex)! < RECENT_MS);
  }

  /** A removal record vanishes with its author, so the revocations of a former member count as removals. */
  #suspended(): { name: string; keyHex: string }[] {
    const { node, state } = this.#parts;
    const records = state.records(0, TABLE.removal);
    const removed = new Set(Array.from(records, ({ value }) => toHex(value.subarray(0, KEY_BYTES))));
    const members = new Set(Array.from(node.members().values(), ({ keyHex }) => keyHex));
    return state.revocations
      .list()
      .filter(({ action, keyHex }) => action === 'revoke' && !removed.has(keyHex))
      .filter((revocation) => state.revocations.ages.isRecent(revocation))
      .filter(({ byKeyHex }) => members.has(byKeyHex));
  }
}
