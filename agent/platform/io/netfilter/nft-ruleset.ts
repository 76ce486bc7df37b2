/**
 * Reads and changes this host's nf_tables rule set through netlink (linux/netfilter/nf_tables.h). It needs no
 * `nft` program.
 */
import { toHex } from '../../../../proto/bytes.ts';
import {
  NETLINK_NETFILTER,
  NLM_F_APPEND,
  NLM_F_CREATE,
  NLM_F_DUMP,
  attributeList,
  attributeMap,
  attributeOf,
  discardMessages,
  netlinkRequestOf,
  networkU32,
  queryNetlink,
  queryOn,
  requireNetlink,
  textOf,
} from '../netlink/netlink.ts';
import type { Attributes } from '../netlink/netlink.ts';

const FAMILY_NUMBERS = { inet: 1, ip: 2, netdev: 5, ip6: 10 } as const;
const SUBSYSTEM = 10;
const [BATCH_BEGIN, BATCH_END] = [0x10, 0x11];
const NFGENMSG_SIZE = 4;
const MESSAGES = {
  newTable: 0,
  getTable: 1,
  deleteTable: 2,
  newChain: 3,
  getChain: 4,
  deleteChain: 5,
  newRule: 6,
  getRule: 7,
  deleteRule: 8,
  newSet: 9,
  getSet: 10,
  newElements: 12,
  getElements: 13,
  deleteElements: 14,
  getGeneration: 16,
} as const;
const NESTED = 0x8000;
const TABLE_DORMANT = 1;
const ELEMENT_CATCH_ALL = 2;

export const NFT_NAME_BYTES = 16;
export const NFT_HOOK = { prerouting: 0, input: 1, forward: 2, output: 3, postrouting: 4 } as const;
export const NFT_VERDICT = { drop: 0, accept: 1, continue: -1, jump: -3, goto: -4, return: -5 } as const;

export type NftFamily = keyof typeof FAMILY_NUMBERS;

export interface NftTable {
  readonly family: NftFamily;
  readonly table: string;
}

export interface NftChain extends NftTable {
  readonly name: string;
  /** Only base chains have a hook, a priority, a type and a policy. */
  readonly hook: number | undefined;
  readonly priority: number;
  readonly type: string;
  readonly dropsByDefault: boolean;
}

export interface NftRule {
  readonly chain: string;
  readonly handle: Uint8Array;
  readonly expressions: readonly { readonly name: string; readonly data: Attributes }[];
}

/** Only the element of a map has a value. */
export type NftElement = readonly [key: Uint8Array, value?: Uint8Array | undefined];

export interface NftVerdict {
  readonly code: number;
  /** The target of a jump or goto. */
  readonly chain: string;
}

/** A number that changes with every change of the rule set; undefined without nf_tables or CAP_NET_ADMIN. */
export function nftGeneration(): number | undefined {
  const response = queryNetlink(NETLINK_NETFILTER, message('getGeneration', 0, 'inet', []));
  return typeof response === 'string' ? undefined : networkU32(attributesOf(response[0]).get(1));
}

export function nftHasTable({ family, table }: NftTable): boolean {
  return (
    typeof queryNetlink(NETLINK_NETFILTER, message('getTable', 0, family, [nftText(1, table)])) !== 'string'
  );
}

/** The chains of all tables that are not dormant. Throws OverlaydError. */
export function nftChains(family: NftFamily): NftChain[] {
  const dormant = dump('getTable', family, [])
    .filter((table) => ((networkU32(table.get(2)) ?? 0) & TABLE_DORMANT) !== 0)
    .map((table) => textOf(table.get(1)));
  return dump('getChain', family, [])
    .map((chain) => ({
      family,
      table: textOf(chain.get(1)),
      name: textOf(chain.get(3)),
      hook: networkU32(attributeMap(chain.get(4)).get(1)),
      priority: (networkU32(attributeMap(chain.get(4)).get(2)) ?? 0) | 0,
      type: textOf(chain.get(7)),
      dropsByDefault: networkU32(chain.get(5)) === NFT_VERDICT.drop,
    }))
    .filter(({ table }) => !dormant.includes(table));
}

/** The rules of one chain or of the whole table, in order. Throws OverlaydError. */
export function nftRules({ family, table }: NftTable, chain?: string): NftRule[] {
  const filter = [nftText(1, table), ...(chain === undefined ? [] : [nftText(2, chain)])];
  return dump('getRule', family, filter).map((rule) => ({
    chain: textOf(rule.get(2)),
    handle: rule.get(3) ?? new Uint8Array(8),
    expressions: attributeList(rule.get(4)).map(([, bytes]) => {
      const expression = attributeMap(bytes);
      return { name: textOf(expression.get(1)), data: attributeMap(expression.get(2)) };
    }),
  }));
}

/**
 * Returns a fingerprint of the table's chains and rules, or '' if it has no rules. The chains of a dormant
 * table are not listed.
 */
export function nftStructure(table: NftTable): string {
  const rules = nftRules(table).map(({ chain, handle, expressions }) => [
    chain,
    [...handle],
    // Only the data of a counter changes by itself.
    expressions.map(({ name, data }) =>
      name === 'counter' ? name : [name, Array.from(data.values(), toHex)],
    ),
  ]);
  const chains = nftChains(table.family).filter((chain) => chain.table === table.table);
  return rules.length === 0 ? '' : JSON.stringify([chains, rules]);
}

/** Reads an nft_data attribute; undefined if it contains a value instead of a verdict. */
export function nftVerdict(data: Uint8Array | undefined): NftVerdict | undefined {
  const verdict = attributeMap(attributeMap(data).get(2));
  const code = networkU32(verdict.get(1));
  return code === undefined ? undefined : { code: code | 0, chain: textOf(verdict.get(2)) };
}

/** Undefined if the set does not exist. The key of a catch-all element is empty. */
export function nftElements({ family, table }: NftTable, set: string): NftElement[] | undefined {
  const request = message('getElements', NLM_F_DUMP, family, [nftText(1, table), nftText(2, set)]);
  const response = queryNetlink(NETLINK_NETFILTER, request);
  if (typeof response === 'string') return undefined;
  const valueOf = (data: Uint8Array | undefined): Uint8Array | undefined => data && attributeMap(data).get(1);
  return response
    .flatMap(elementsOf)
    .map((element) => [valueOf(element.get(1)) ?? new Uint8Array(), valueOf(element.get(2))]);
}

/**
 * Looks a key up as a rule would. `keyOf` returns the key for the set's key length, or undefined if the key
 * is unknown. For a map, the result contains the element's nft_data.
 */
export function nftLookup(
  { family, table }: NftTable,
  set: string,
  keyOf: (length: number) => Uint8Array | undefined,
): { readonly data: Uint8Array | undefined } | 'missing' | 'unknown' {
  const names = [nftText(1, table), nftText(2, set)];
  const declaration = queryNetlink(NETLINK_NETFILTER, message('getSet', 0, family, names));
  const length =
    typeof declaration === 'string' ? undefined : networkU32(attributesOf(declaration[0]).get(5));
  const key = length === undefined ? undefined : keyOf(length);
  if (key === undefined) return 'unknown';
  const get = (element: Uint8Array): Uint8Array[] | string => {
    const list = nftNested(3, [nftNested(1, [element])]);
    return queryNetlink(NETLINK_NETFILTER, message('getElements', 0, family, [...names, list]));
  };
  const exact = get(nftValue(1, key));
  const found = exact === 'ENOENT' ? get(nftU32(3, ELEMENT_CATCH_ALL)) : exact;
  if (typeof found !== 'string') return { data: found.flatMap(elementsOf)[0]?.get(2) };
  return exact === 'ENOENT' ? 'missing' : 'unknown';
}

/** One change for `nftCommit`. The table's name is the first attribute of every such message. */
export function nftChange(
  kind: keyof typeof MESSAGES,
  { family, table }: NftTable,
  attributes: readonly Uint8Array[] = [],
): Uint8Array {
  const flags = kind.startsWith('new') ? NLM_F_CREATE | (kind === 'newRule' ? NLM_F_APPEND : 0) : 0;
  return message(kind, flags, family, [nftText(1, table), ...attributes]);
}

/** Applies all changes atomically, or none. Throws OverlaydError. */
export function nftCommit(changes: readonly Uint8Array[]): void {
  if (changes.length === 0) return;
  requireNetlink(NETLINK_NETFILTER, batchOf(changes), 'change nftables rules');
}

/** Like `nftCommit`, through an open socket. Returns undefined, or the name of the first error. */
export function nftCommitOn(netlink: number, changes: readonly Uint8Array[]): string | undefined {
  const response = queryOn(netlink, batchOf(changes));
  discardMessages(netlink);
  return typeof response === 'string' ? response : undefined;
}

/** Deletes by handle, so a concurrent change cannot make it hit another rule. Throws OverlaydError. */
export function nftDeleteRules(table: NftTable, rules: readonly NftRule[]): void {
  nftCommit(
    rules.map(({ chain, handle }) =>
      nftChange('deleteRule', table, [nftText(2, chain), attributeOf(3, handle)]),
    ),
  );
}

export function nftText(type: number, text: string): Uint8Array {
  return attributeOf(type, Buffer.from(`${text}\0`));
}

/** An interface name as rules and sets contain it. */
export function nftName(name: string): Uint8Array {
  return Buffer.concat([Buffer.from(name)], NFT_NAME_BYTES);
}

export function nftU32(type: number, value: number): Uint8Array {
  const bytes = Buffer.alloc(4);
  bytes.writeInt32BE(value);
  return attributeOf(type, bytes);
}

export function nftNested(type: number, attributes: readonly Uint8Array[]): Uint8Array {
  return attributeOf(type | NESTED, Buffer.concat(attributes));
}

/** An nft_data attribute with a value. */
export function nftValue(type: number, value: Uint8Array): Uint8Array {
  return nftNested(type, [attributeOf(1, value)]);
}

function batchOf(changes: readonly Uint8Array[]): Uint8Array {
  const mark = (type: number): Uint8Array => netlinkRequestOf(type, 0, [Uint8Array.of(0, 0, 0, SUBSYSTEM)]);
  return Buffer.concat([mark(BATCH_BEGIN), ...changes, mark(BATCH_END)]);
}

function dump(kind: keyof typeof MESSAGES, family: NftFamily, filter: readonly Uint8Array[]): Attributes[] {
  const request = message(kind, NLM_F_DUMP, family, filter);
  return requireNetlink(NETLINK_NETFILTER, request, 'read nftables rules').map(attributesOf);
}

function elementsOf(body: Uint8Array): Attributes[] {
  return attributeList(attributesOf(body).get(3)).map(([, element]) => attributeMap(element));
}

function attributesOf(body: Uint8Array | undefined): Attributes {
  return attributeMap(body?.subarray(NFGENMSG_SIZE));
}

function message(
  kind: keyof typeof MESSAGES,
  flags: number,
  family: NftFamily,
  attributes: readonly Uint8Array[],
): Uint8Array {
  const head = Uint8Array.of(FAMILY_NUMBERS[family], 0, 0, 0);
  return netlinkRequestOf((SUBSYSTEM << 8) | MESSAGES[kind], flags, [head, ...attributes]);
}
