/**
 * Decides which hosts keep their ranges. These are the members, and for a day also hosts that may become
 * members again: those that were revoked without being removed, and those that dropped out with their
 * inviter. A worker keeps ranges only in its granted networks.
 *
 * The members of a closed cluster are the admitted hosts, and those of any other cluster the pinned keys.
 */
import { isDeepStrictEqual } from 'node:util';
import { toHex } from '../../../proto/bytes.ts';
import type { EnrolmentNode } from '../../../proto/enrolment/interface.ts';
import type { Role } from '../../../proto/ipam/allocation.ts';
import { Members } from '../../../proto/ipam/members.ts';
import { pinnedMembers } from '../../../proto/ipam/pinned-members.ts';
import type { MemberKey } from '../../../proto/ipam/pinned-members.ts';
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
  readonly isUp: (name: string) => boolean;
  readonly state: Pick<State, 'identities' | 'revocations' | 'records'>;
}

/** The interval of checks for removal records, for the end of the grace time, and for clones. */
const RECHECK_MS = 1_000;

export class PoolMembership {
  readonly #parts: MembershipParts;
  #keys: ReadonlyMap<string, string> = new Map();
  /** The networks of the other hosts in `#keys` that are workers. */
  #grants: ReadonlyMap<string, GrantedNetworks> = new Map();
  #arePinned = false;
  #read: { source: unknown; version: number; untilMs: number } | undefined;
  /** When this run first saw that a key had dropped out. */
  #droppedMs = new Map<string, number>();

  constructor(parts: MembershipParts) {
    this.#parts = parts;
  }

  /** The keys by name. Returns the same map as long as nothing changes. */
  keys(now: number): ReadonlyMap<string, string> {
    const { node, state, self } = this.#parts;
    const arePinned = !this.#isClosed;
    const source = arePinned ? state.identities.version + state.identities.rulesVersion : node.members();
    const { version } = state.revocations;
    const read = this.#read;
    if (read?.source === source && read.version === version && now < read.untilMs) return this.#keys;

    const members = this.#members();
    const waiting = [...this.#dropped(now), ...this.#suspended(members)];
    const keys = new Map([...waiting, ...members].map(({ name, keyHex }) => [name, keyHex]));
    if (arePinned ? state.identities.isRevoked(self) : node.phase !== 'member') keys.delete(self);
    const grants = new Map<string, GrantedNetworks>();
    for (const [name, keyHex] of keys) {
      const grant = node.grantOf(keyHex);
      if (grant !== undefined && name !== this.#parts.self) grants.set(name, grant.networks);
    }
    if (!isDeepStrictEqual([keys, grants, arePinned], [this.#keys, this.#grants, this.#arePinned]))
      [this.#keys, this.#grants, this.#arePinned] = [keys, grants, arePinned];

    const mayChange = waiting.length > 0 || arePinned;
    this.#read = { source, version, untilMs: mayChange ? now + RECHECK_MS : Infinity };
    return this.#keys;
  }

  /** The members of a network's pools, among the last `keys`. This host is one of all pools that it has. */
  of(network: string): Members {
    const keys = [...this.#keys].filter(([host]) => includesNetwork(this.#grants.get(host), network));
    return new Members(new Map(keys), this.#roleIn(network), this.#arePinned);
  }

  /** Call with the keys in a range file, because the file of pins may have lost some. */
  recall(pins: ReadonlyMap<string, string>): void {
    if (this.#isClosed) return;
    for (const [name, keyHex] of pins) this.#parts.state.identities.recall(name, keyHex);
  }

  /** The names of the members, without the hosts that may become members again. */
  names(): string[] {
    return this.#members().map(({ name }) => name);
  }

  /** Whether a host is known to be no member any more. A host whose key was never pinned here may be one. */
  hasLeft(host: string): boolean {
    if (this.names().includes(host)) return false;
    const { identities, revocations } = this.#parts.state;
    if (this.#isClosed || identities.listed !== undefined) return true;
    return identities.keyOf(host) !== undefined || revocations.list().some(({ name }) => name === host);
  }

  get #isClosed(): boolean {
    return this.#parts.isClosed() && this.#parts.node.phase !== 'adopting';
  }

  #members(): MemberKey[] {
    const { node, state, self, isUp } = this.#parts;
    return this.#isClosed ? [...node.members().values()] : pinnedMembers(state.identities, self, isUp);
  }

  /** Nodes hold a reserve only in the network of the pods. */
  #roleIn(network: string): Role {
    const { self, isNode, node } = this.#parts;
    if (isNode) return network === POD_NETWORK ? 'node' : 'ephemeral';
    return node.members().get(self)?.isEphemeral === true ? 'ephemeral' : 'permanent';
  }

  #dropped(now: number): MemberKey[] {
    const dropped = this.#parts.node.droppedHosts();
    this.#droppedMs = new Map(dropped.map(({ keyHex }) => [keyHex, this.#droppedMs.get(keyHex) ?? now]));
    return dropped.filter(({ keyHex }) => now - this.#droppedMs.get(keyHex)! < RECENT_MS);
  }

  /** A removal record vanishes with its author, so the revocations of a former member count as removals. */
  #suspended(members: readonly MemberKey[]): MemberKey[] {
    const { state } = this.#parts;
    const records = state.records(0, TABLE.removal);
    const removed = new Set(Array.from(records, ({ value }) => toHex(value.subarray(0, KEY_BYTES))));
    const signers = new Set(members.map(({ keyHex }) => keyHex));
    return state.revocations
      .list()
      .filter(({ action, keyHex }) => action === 'revoke' && !removed.has(keyHex))
      .filter((revocation) => state.revocations.ages.isRecent(revocation))
      .filter(({ byKeyHex }) => signers.has(byKeyHex));
  }
}
