/**
 * Bridges the time between a revocation and the admissions that were signed with it, which can arrive later.
 *
 * Without those admissions, a host that the revoked key had admitted drops out, and a host whose role that
 * key had changed falls back to its earlier role. Both keep their standing for a moment, while a SYNC fetches
 * the admissions. Their traffic therefore continues, and no earlier, wider list of networks applies.
 */
import { isLaterGrant } from '../state/grant.ts';
import type { AdmittedIdentity, AdmittedList } from '../state/trust/identities.ts';
import type { ClusterView } from './cluster-view.ts';
import type { AdmittedHost } from './interface.ts';

const DOUBT_MS = 10_000;

interface Doubt {
  /** The host as it was before the revocation. */
  readonly host: AdmittedHost;
  readonly untilMs: number;
}

export class Doubts {
  /** By name. */
  readonly #doubts = new Map<string, Doubt>();

  get size(): number {
    return this.#doubts.size;
  }

  /** Notes the members that have lost their admission or their latest role in a new view. */
  note(now: number, before: ReadonlyMap<string, AdmittedHost>, view: ClusterView): void {
    const { admitted, grants } = view.membership;
    for (const host of before.values()) {
      const untilMs = now + DOUBT_MS;
      if (!admitted.has(host.keyHex)) {
        const grant = grants.get(host.keyHex) ?? host.grant;
        this.#doubts.set(host.name, { host: { ...host, grant }, untilMs });
      } else if (hasEarlierRole(view, host) && !this.#doubts.has(host.name)) {
        this.#doubts.set(host.name, { host, untilMs });
      }
    }
  }

  /** Ends the doubts that the view or the time has settled, and returns whether there were any. */
  settle(now: number, view: ClusterView): boolean {
    const before = this.#doubts.size;
    for (const [name, { host, untilMs }] of this.#doubts) {
      const isOpen = !view.members.has(name) || hasEarlierRole(view, host);
      if (!isOpen || now >= untilMs || view.isRevoked(host.keyHex)) this.#doubts.delete(name);
    }
    return this.#doubts.size < before;
  }

  /** The members of the view, of which those in doubt keep their role. Call `settle` first. */
  membersOf({ members }: ClusterView): ReadonlyMap<string, AdmittedHost> {
    if (this.#doubts.size === 0) return members;
    return new Map(Array.from(members, ([name, host]) => [name, this.#doubts.get(name)?.host ?? host]));
  }

  heldRolesIn({ members }: ClusterView): number {
    let count = 0;
    for (const name of this.#doubts.keys()) if (members.has(name)) count++;
    return count;
  }

  /** The hosts whose records are valid: the members, and the hosts in doubt. Call `settle` first. */
  identitiesOf({ members }: ClusterView): AdmittedList {
    const list = new Map<string, AdmittedIdentity>();
    for (const [name, host] of members) list.set(name, identityOf(host, false));
    for (const [name, { host }] of this.#doubts) list.set(name, identityOf(host, true));
    return list;
  }
}

/** Whether the view has this member with a role that precedes the given one. A demotion always follows. */
function hasEarlierRole(view: ClusterView, { name, keyHex, grant }: AdmittedHost): boolean {
  const member = view.members.get(name);
  if (member?.keyHex !== keyHex || member.grant === undefined) return false;
  return grant === undefined ? !view.isDemoted(keyHex) : isLaterGrant(grant, member.grant);
}

function identityOf({ keyHex, admittedMs, grant }: AdmittedHost, isInDoubt: boolean): AdmittedIdentity {
  return { keyHex, admittedMs, networks: grant?.networks, isInDoubt };
}
