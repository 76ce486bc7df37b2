/**
 * Decides which records of a worker count. All records are still replicated, so the roots of all hosts stay
 * equal, but readers do not see the others.
 *
 * A grant names networks, and records name VNIs. A VNI is granted only if all networks that have it are, and
 * an unknown VNI is not.
 */
import { TABLE } from '../interface.ts';
import type { MemberRights, NamedVni, Table } from '../interface.ts';
import { vniOfKeyHex } from '../values/interest.ts';
import { GRANTED_MAX, includesNetwork } from '../grant.ts';
import type { GrantedNetworks } from '../grant.ts';
import type { Identities } from './identities.ts';

/**
 * Whose records count.
 *
 * - `member`: those of every member. The readers check the author's signature, or the members of the pool.
 * - `granted`: those of the administrators, and of the workers that may use the network.
 * - `admin`: only those of the administrators. This also applies to an unknown table.
 */
export const TABLE_RIGHTS: Readonly<Record<Table, 'member' | 'granted' | 'admin'>> = {
  [TABLE.vtep]: 'member',
  [TABLE.interest]: 'granted',
  [TABLE.network]: 'admin',
  [TABLE.endpoint]: 'granted',
  [TABLE.service]: 'admin',
  [TABLE.ipClaim]: 'admin',
  [TABLE.keyring]: 'admin',
  [TABLE.networkGone]: 'admin',
  [TABLE.revocation]: 'member',
  [TABLE.range]: 'member',
  [TABLE.rangeReplica]: 'member',
  [TABLE.admission]: 'admin',
  [TABLE.invitation]: 'admin',
  [TABLE.removal]: 'admin',
  [TABLE.aliases]: 'granted',
  [TABLE.policyNames]: 'granted',
  [TABLE.reservedSubnets]: 'admin',
  [TABLE.checkpointVote]: 'member',
  [TABLE.storedRules]: 'admin',
  [TABLE.unshared]: 'member',
  [TABLE.publicAddresses]: 'member',
  [TABLE.absentHost]: 'admin',
  [TABLE.configuredEncryption]: 'admin',
  [TABLE.serviceAddress]: 'granted',
  [TABLE.reservedAddresses]: 'member',
};

export class Rights implements MemberRights {
  readonly #identities: Pick<Identities, 'networksOf' | 'admitted'>;
  #networks: readonly NamedVni[] = [];
  #vnis = new WeakMap<readonly string[], readonly number[]>();

  constructor(identities: Pick<Identities, 'networksOf' | 'admitted'>) {
    this.#identities = identities;
  }

  networksOf(host: string): GrantedNetworks | undefined {
    return this.#identities.networksOf(host);
  }

  isWorker(host: string): boolean {
    return this.networksOf(host) !== undefined;
  }

  mayUseNetwork(host: string, name: string): boolean {
    return includesNetwork(this.networksOf(host), name);
  }

  vnisOf(host: string): readonly number[] | undefined {
    const names = this.networksOf(host);
    if (names === undefined || names === 'all') return undefined;
    return this.#vnis.getOrInsertComputed(names, () => {
      const vnis = new Set(this.#networks.map(({ vni }) => vni));
      for (const { name, vni } of this.#networks) if (!includesNetwork(names, name)) vnis.delete(vni);
      return [...vnis].sort((a, b) => a - b).slice(0, GRANTED_MAX);
    });
  }

  mayUseVni(host: string, vni: number): boolean {
    return this.vnisOf(host)?.includes(vni) ?? true;
  }

  allAdministrators(): string[] {
    return [...(this.#identities.admitted?.keys() ?? [])].filter((name) => !this.isWorker(name));
  }

  permits(owner: string, scope: number, table: Table, keyHex: string): boolean {
    if (!this.isWorker(owner)) return true;
    if (TABLE_RIGHTS[table] !== 'granted') return TABLE_RIGHTS[table] === 'member';
    return this.mayUseVni(owner, table === TABLE.interest ? (vniOfKeyHex(keyHex) ?? 0) : scope);
  }

  setNetworks(networks: readonly NamedVni[]): void {
    this.#networks = networks;
    this.#vnis = new WeakMap();
  }
}
