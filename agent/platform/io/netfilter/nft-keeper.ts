/**
 * Keeps one nftables table of this host in the kernel. Every change is one transaction, including the first,
 * which replaces the table of an earlier run. So no packet meets a missing or partial table.
 *
 * A persistent table outlives the daemon. Other programs can change it, so `sync` compares its chains, rules
 * and elements with the kernel's, but only after a transaction that no keeper has made.
 *
 * An owned table belongs to a netlink socket (Linux 5.12). No other program can change it, and the kernel
 * removes it when the socket is closed.
 */
import { SOCK_CLOEXEC, SOCK_RAW, close, socket } from '../libc.ts';
import { AF_NETLINK, NETLINK_NETFILTER, bindOwnPortId } from '../netlink/netlink.ts';
import { netlinkError, systemError } from '../system-error.ts';
import { elementChanges, newChain, newOwnedTable, newSet, tableRemoval } from './nft-rules.ts';
import type { NewChain, NewSet } from './nft-rules.ts';
import {
  nftChange,
  nftCommit,
  nftCommitOn,
  nftElements,
  nftGeneration,
  nftHasTable,
  nftStructure,
  nftText,
} from './nft-ruleset.ts';
import type { NftElement, NftTable } from './nft-ruleset.ts';

/** The elements are texts, so that a change of a large set encodes only those that differ. */
export interface KeptSet extends NewSet {
  readonly elements: ReadonlySet<string>;
  readonly encode: (element: string) => NftElement;
}

export interface TableContent {
  readonly sets: readonly KeptSet[];
  /** All that the chains depend on. They are encoded again only if its JSON has changed. */
  readonly facts?: unknown;
  readonly chains: () => readonly NewChain[];
}

interface Written {
  /** The facts of the chains and the types of the sets. */
  readonly layout: string;
  readonly sets: readonly (KeptSet & { readonly elements: Set<string> })[];
  /** Identifies the chains and rules as they were written. */
  readonly structure: string;
  /** The `foreignGeneration` at which the table was known to be intact. */
  readonly generation: number | undefined;
}

let keeperCommits = 0;

/** Changes with every nftables transaction, except those of keepers. Undefined without nf_tables. */
export function foreignGeneration(): number | undefined {
  const generation = nftGeneration();
  return generation === undefined ? undefined : generation - keeperCommits;
}

/** All methods but `close` throw OverlaydError. */
export class TableKeeper {
  readonly table: NftTable;
  readonly isOwned: boolean;
  /** The encoded elements of each written set, so that a comparison need not encode them again. */
  readonly #encoded = new Map<string, Set<string>>();
  #socket: number | undefined;
  #written: Written | undefined;

  /** `inherited` is the socket through which an earlier run has owned the table. */
  constructor(table: NftTable, kind: 'persistent' | 'owned', inherited?: number) {
    this.table = table;
    this.isOwned = kind === 'owned';
    this.#socket = inherited;
  }

  /** The socket of an owned table. */
  get socket(): number {
    if (this.#socket !== undefined) return this.#socket;

    const fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_NETFILTER);
    if (fd < 0) throw systemError('OVL_NETLINK', 'cannot open a socket for nftables');
    bindOwnPortId(fd);
    return (this.#socket = fd);
  }

  /**
   * Replaces the table only if its chains or rules differ, and otherwise changes only elements. Returns true
   * if it has undone the change of another program.
   */
  sync(content: TableContent): boolean {
    const [{ sets, facts }, before] = [content, this.#written];
    const generation = this.isOwned ? 0 : foreignGeneration();
    const isUntouched =
      before === undefined || (generation !== undefined && generation === before.generation);
    const intact = isUntouched ? before?.sets : this.#intactSets(before);
    const layout = JSON.stringify([facts, sets.map(({ name, key, value }) => [name, key, value])]);
    const isKept = intact !== undefined && before!.layout === layout;
    this.commit([
      ...(isKept ? [] : this.#replacement(content)),
      ...sets.flatMap((set) => this.#setChanges(set, isKept ? intact : [])),
    ]);
    const structure = this.isOwned ? '' : isKept ? before!.structure : nftStructure(this.table);
    const copies = sets.map((set) => ({ ...set, elements: new Set(set.elements) }));
    this.#written = { layout, sets: copies, structure, generation };
    return intact?.length !== before?.sets.length;
  }

  /** Adds elements to a set without comparing the table. Returns false if it needs a `sync` instead. */
  add(name: string, elements: readonly string[]): boolean {
    const written = this.#written;
    const set = written?.sets.find((each) => each.name === name);
    const added = elements.filter((element) => set?.elements.has(element) !== true);
    if (added.length === 0) return true;
    if (set === undefined || written?.generation !== foreignGeneration()) return false;
    const encoded = added.map(set.encode);
    this.commit(elementChanges('newElements', this.table, name, encoded));
    for (const element of encoded) this.#encoded.get(name)!.add(textOf(element));
    for (const element of added) set.elements.add(element);
    this.#written = written;
    return true;
  }

  /** Applies changes that the caller tracks itself. A later `sync` replaces the table. */
  commit(changes: readonly Uint8Array[]): void {
    this.#written = undefined;
    if (changes.length === 0) return;
    const { family, table } = this.table;
    const error = this.isOwned ? nftCommitOn(this.socket, changes) : void nftCommit(changes);
    if (error !== undefined)
      throw netlinkError('OVL_NETLINK', `cannot write the nftables table "${family} ${table}"`, error);
    keeperCommits++;
  }

  remove(): void {
    this.commit(nftHasTable(this.table) ? tableRemoval(this.table) : []);
  }

  /** An owned table ends, unless another process has a duplicate of its socket. */
  close(): void {
    if (this.#socket !== undefined) close(this.#socket);
    this.#socket = this.#written = undefined;
  }

  /** The sets that still have the written elements, or undefined if the rest of the table differs. */
  #intactSets({ structure, sets }: Written): KeptSet[] | undefined {
    // Another program may have flushed the table before its structure was read.
    if (structure === '' || nftStructure(this.table) !== structure) return undefined;
    const found = sets.map(({ name }) => nftElements(this.table, name));
    if (found.includes(undefined)) return undefined;
    return sets.filter(({ name }, index) => {
      const [actual, written] = [new Set(found[index]!.map(textOf)), this.#encoded.get(name)!];
      return actual.size === written.size && [...actual].every((each) => written.has(each));
    });
  }

  #replacement({ sets, chains }: TableContent): Uint8Array[] {
    const { table } = this;
    return [
      ...tableRemoval(table),
      ...(this.isOwned ? newOwnedTable(table, []) : [nftChange('newTable', table)]),
      ...sets.map((set, id) => newSet(table, set, id)),
      ...chains().flatMap((chain) => newChain(table, chain)),
    ];
  }

  /** A set that is not among the `intact` ones is flushed, and gets all its elements again. */
  #setChanges({ name, elements, encode }: KeptSet, intact: readonly KeptSet[]): Uint8Array[] {
    const before = intact.find((set) => set.name === name)?.elements;
    const gone = [...(before ?? [])].filter((element) => !elements.has(element)).map(encode);
    const added = [...elements].filter((element) => before?.has(element) !== true).map(encode);
    if (before === undefined) this.#encoded.set(name, new Set());
    for (const element of gone) this.#encoded.get(name)!.delete(textOf(element));
    for (const element of added) this.#encoded.get(name)!.add(textOf(element));
    const keys = gone.map(([key]): NftElement => [key]);
    return [
      ...(before === undefined ? [nftChange('deleteElements', this.table, [nftText(2, name)])] : []),
      ...elementChanges('deleteElements', this.table, name, keys),
      ...elementChanges('newElements', this.table, name, added),
    ];
  }
}

function textOf([key, value]: NftElement): string {
  const latin1 = (bytes: Uint8Array): string =>
    Reflect.apply(String.fromCharCode, undefined, bytes) as string;
  return value === undefined ? latin1(key) : latin1(key) + latin1(value);
}
