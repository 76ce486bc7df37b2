/**
 * Keeps the rules of path-rules.ts in the kernel. Each of the two tables lives as long as the sender that it
 * restricts, and each change replaces a table atomically.
 */
import { randomBytes } from 'node:crypto';
import { OverlaydError } from '../../platform/base/errors.ts';
import { SOCK_CLOEXEC, SOCK_RAW, close, socket } from '../../platform/io/libc.ts';
import { AF_NETLINK, NETLINK_NETFILTER } from '../../platform/io/netlink/netlink.ts';
import { newOwnedTable, tableRemoval } from '../../platform/io/netfilter/nft-rules.ts';
import {
  nftChains,
  nftChange,
  nftCommit,
  nftCommitOn,
  nftRules,
  nftSetKeys,
} from '../../platform/io/netfilter/nft-ruleset.ts';
import type { NftTable } from '../../platform/io/netfilter/nft-ruleset.ts';
import { dataPortRules, fastPathRules } from './path-rules.ts';
import type { DataPortFacts, FastPathFacts } from './path-rules.ts';

/** A table that stays until it is removed. Other programs can delete it, so `sync` also repairs it. */
class PersistentTable<Facts> {
  readonly #table: NftTable;
  readonly #rulesOf: (table: NftTable, facts: Facts) => Uint8Array[];
  #written: { readonly facts: string; readonly rules: number } | undefined;

  constructor(name: string, rulesOf: (table: NftTable, facts: Facts) => Uint8Array[]) {
    this.#table = { family: 'inet', table: name };
    this.#rulesOf = rulesOf;
  }

  /** Returns true if it has undone the change of another program. Throws OverlaydError. */
  sync(facts: Facts): boolean {
    const table = this.#table;
    const text = JSON.stringify(facts);
    const isCurrent = this.#written?.facts === text;
    if (isCurrent && nftRules(table).length === this.#written?.rules && this.#isActive()) return false;
    nftCommit([...tableRemoval(table), nftChange('newTable', table), ...this.#rulesOf(table, facts)]);
    const rules = nftRules(table).length;
    // Another program may have flushed the table already.
    this.#written = rules === 0 ? undefined : { facts: text, rules };
    return isCurrent;
  }

  /** Throws OverlaydError. */
  remove(): void {
    this.#written = undefined;
    if (nftSetKeys(this.#table, 'routed_peers') !== undefined) nftCommit(tableRemoval(this.#table));
  }

  /** The chains of a dormant table are not listed. */
  #isActive(): boolean {
    return nftChains(this.#table.family).some(({ table }) => table === this.#table.table);
  }
}

/** `inet overlayd-vx`. It outlives the daemon, because the vxlan device does. */
export class FastPathTable extends PersistentTable<FastPathFacts> {
  constructor() {
    super('overlayd-vx', fastPathRules);
  }
}

/**
 * `inet overlayd-data-PORT`. It belongs to this process, so a reload of the host's firewall cannot remove it,
 * and it ends with the daemon's sockets. Before Linux 5.12 it is an ordinary table.
 */
export class DataPortTable {
  readonly #name: string;
  readonly #netlink = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_NETFILTER);
  #owned: NftTable | undefined;
  #fallback: PersistentTable<DataPortFacts> | undefined;
  #written = '';

  constructor(dataPort: number) {
    this.#name = `overlayd-data-${dataPort}`;
  }

  /** Throws OverlaydError. */
  sync(facts: DataPortFacts): void {
    if (this.#owned === undefined && this.#fallback === undefined) this.#create();
    const table = this.#owned;
    if (table === undefined) return void this.#fallback?.sync(facts);
    const text = JSON.stringify(facts);
    if (text === this.#written) return;
    const changes = [
      nftChange('deleteTable', table),
      ...newOwnedTable(table, []),
      ...dataPortRules(table, facts),
    ];
    const error = nftCommitOn(this.#netlink, changes);
    if (error !== undefined) throw new OverlaydError('OVL_NETLINK', `cannot change nftables rules: ${error}`);
    this.#written = text;
  }

  /** Throws OverlaydError. */
  close(): void {
    if (this.#netlink >= 0) close(this.#netlink);
    this.#fallback?.remove();
  }

  /** Another daemon may own the name, if it has the same port on another address. */
  #create(): void {
    for (const name of [this.#name, `${this.#name}-${randomBytes(4).toString('hex')}`]) {
      const table = { family: 'inet', table: name } as const;
      if (nftCommitOn(this.#netlink, [...tableRemoval(table), ...newOwnedTable(table, [])]) !== undefined)
        continue;
      this.#owned = table;
      return;
    }
    this.#fallback = new PersistentTable(this.#name, dataPortRules);
  }
}
