/** Encodes nftables expressions, rules and chains as netlink attributes (linux/netfilter/nf_tables.h). */
import { PROTOCOL_NUMBERS } from '../../base/ip-protocols.ts';
import { attributeOf } from '../netlink/netlink.ts';
import { nftChange, nftNested, nftText, nftU32, nftValue } from './nft-ruleset.ts';
import type { NftElement, NftTable } from './nft-ruleset.ts';

/** Expressions load a value into this register and compare it there. */
export const REGISTER = 1;
export const META = {
  mark: 3,
  iif: 4,
  iifname: 6,
  oifname: 7,
  iiftype: 8,
  nfproto: 15,
  l4proto: 16,
  iifgroup: 21,
  iifkind: 26,
  oifkind: 27,
} as const;
export const [LINK_HEADER, NETWORK_HEADER, TRANSPORT_HEADER] = [0, 1, 2];
/** Offsets in a TCP or UDP header. */
export const [SOURCE_PORT, DESTINATION_PORT] = [0, 2];
const [EQUAL, NOT_EQUAL, AT_LEAST] = [0, 1, 5];
/** The number of the first four bytes of REGISTER among the 32-bit registers. */
const REGISTER32 = 8;
export const IP_HEADERS = {
  4: { protocolFamily: 2, source: 12, destination: 16, addressBytes: 4 },
  6: { protocolFamily: 10, source: 8, destination: 24, addressBytes: 16 },
} as const;
const NAT = { type: 1, family: 2, address: 3, firstPort: 5, lastPort: 6 } as const;
const NAT_TYPES = { source: 0, destination: 1 } as const;
const NFT_TABLE_F_OWNER = 2;
const NFT_SET_MAP = 8;
const NFT_CT_DIRECTION = 1;
const CT_DIRECTIONS = { original: 0, reply: 1 } as const;
const CT_TUPLE = { sourcePort: 11, source4: 19, source6: 21 } as const;
const NFT_PAYLOAD_CSUM_INET = 1;
/** The offsets of the checksums in their headers. */
const [IPV4_CHECKSUM, TCP_CHECKSUM] = [10, 16];
/**
 * The flag NFT_PAYLOAD_L4CSUM_PSEUDOHDR, with which the kernel finds and updates the checksum of TCP or UDP.
 */
const TRANSPORT_CHECKSUM = nftU32(8, 1);
const LIMIT = { rate: 1, seconds: 2, burst: 3, type: 4, flags: 5 } as const;
const [NFT_LIMIT_PKTS, NFT_LIMIT_F_INV] = [0, 1];
/** The type of a key that concatenates several parts has the type of each part in six bits. */
export const KEY_TYPES = { ipv4: 7, ipv6: 8, protocol: 12, port: 13, interfaceName: 41 } as const;
export const ADDRESS_KEYS = {
  4: { type: KEY_TYPES.ipv4, length: 4 },
  6: { type: KEY_TYPES.ipv6, length: 16 },
} as const;
/** A list of keys is one netlink attribute, which holds at most 64 KiB. */
const KEYS_PER_MESSAGE = 1_000;
/** User data that tells nft to print a key in the byte order of this machine, as names need. */
const HOST_BYTE_ORDER = Uint8Array.of(0, 4, 1, 0, 0, 0);

export interface SetKey {
  /** The number by which the program nft knows the type of the key. The kernel only stores it. */
  readonly type: number;
  readonly length: number;
}

export interface NewSet {
  readonly name: string;
  readonly key: SetKey;
  /** A set with values is a map. */
  readonly value?: SetKey;
  /** Each element gets its own limit, and a lookup matches only within it. */
  readonly packetsPerSecond?: number;
}

export interface NewChain {
  readonly name: string;
  /** Only a base chain is attached to a hook. */
  readonly base?: {
    readonly type: 'filter' | 'nat';
    readonly hook: number;
    readonly priority: number;
    /** The interface, in a table of the family netdev. */
    readonly device?: string;
  };
  /** Each rule is a list of expressions. */
  readonly rules: readonly (readonly Uint8Array[])[];
}

/** The changes that add a chain with its rules. */
export function newChain(table: NftTable, { name, base, rules }: NewChain): Uint8Array[] {
  const device = base?.device === undefined ? [] : [nftText(3, base.device)];
  const hook = base && [
    nftNested(4, [nftU32(1, base.hook), nftU32(2, base.priority), ...device]),
    nftText(7, base.type),
  ];
  return [
    nftChange('newChain', table, [nftText(3, name), ...(hook ?? [])]),
    ...rules.map((rule) => nftChange('newRule', table, [nftText(2, name), nftNested(4, rule)])),
  ];
}

/**
 * The changes that add a table which belongs to the socket that commits them (Linux 5.12). No other program
 * can change or flush it, and the kernel removes it when the socket is closed or its process dies. Call
 * `bindOwnPortId` for that socket when it is opened.
 */
export function newOwnedTable(table: NftTable, chains: readonly NewChain[]): Uint8Array[] {
  const owned = nftChange('newTable', table, [nftU32(2, NFT_TABLE_F_OWNER)]);
  return [owned, ...chains.flatMap((chain) => newChain(table, chain))];
}

/**
 * The changes that delete a table. Creating it first makes the deletion succeed whether or not it existed.
 */
export function tableRemoval(table: NftTable): Uint8Array[] {
  return [nftChange('newTable', table), nftChange('deleteTable', table)];
}

/** The change that adds an empty set. `id` must be unique within the commit. */
export function newSet(
  table: NftTable,
  { name, key, value, packetsPerSecond }: NewSet,
  id: number,
): Uint8Array {
  const map =
    value === undefined ? [] : [nftU32(3, NFT_SET_MAP), nftU32(6, value.type), nftU32(7, value.length)];
  const order = key.type === KEY_TYPES.interfaceName ? [attributeOf(13, HOST_BYTE_ORDER)] : [];
  const limit =
    packetsPerSecond === undefined
      ? []
      : [nftNested(17, [nftText(1, 'limit'), nftNested(2, rateLimit(packetsPerSecond, 'within'))])];
  const declaration = [nftText(2, name), nftU32(4, key.type), nftU32(5, key.length), nftU32(10, id)];
  return nftChange('newSet', table, [...declaration, ...order, ...map, ...limit]);
}

/** The changes that add elements to a set, or delete them. */
export function elementChanges(
  kind: 'newElements' | 'deleteElements',
  table: NftTable,
  set: string,
  elements: readonly NftElement[],
): Uint8Array[] {
  return Array.from({ length: Math.ceil(elements.length / KEYS_PER_MESSAGE) }, (_, part) => {
    const list = elements
      .slice(part * KEYS_PER_MESSAGE, (part + 1) * KEYS_PER_MESSAGE)
      .map(([key, value]) => nftNested(1, [nftValue(1, key), ...(value ? [nftValue(2, value)] : [])]));
    return nftChange(kind, table, [nftText(2, set), nftNested(3, list)]);
  });
}

export function expression(name: string, data: readonly Uint8Array[]): Uint8Array {
  return nftNested(1, [nftText(1, name), nftNested(2, data)]);
}

/** Loads a property of the packet. */
export function meta(key: number, register = REGISTER): Uint8Array {
  return expression('meta', [nftU32(1, register), nftU32(2, key)]);
}

/** Loads bytes of a header. */
export function payload(header: number, offset: number, length: number, register = REGISTER): Uint8Array {
  return expression('payload', [
    nftU32(1, register),
    nftU32(2, header),
    nftU32(3, offset),
    nftU32(4, length),
  ]);
}

/** Replaces an IP address with the loaded one, and updates the checksums. */
export function writeAddress(family: 4 | 6, which: 'source' | 'destination'): Uint8Array {
  const header = IP_HEADERS[family];
  const own = family === 4 ? checksumAt(IPV4_CHECKSUM) : [];
  return write(NETWORK_HEADER, header[which], header.addressBytes, [...own, TRANSPORT_CHECKSUM]);
}

/** Replaces a port with the loaded one. Only TRANSPORT_CHECKSUM leaves a UDP checksum of zero alone. */
export function writePort(protocol: number, portOffset: number): Uint8Array {
  const checksum = protocol === PROTOCOL_NUMBERS.tcp ? checksumAt(TCP_CHECKSUM) : [TRANSPORT_CHECKSUM];
  return write(TRANSPORT_HEADER, portOffset, 2, checksum);
}

function write(header: number, offset: number, length: number, checksums: readonly Uint8Array[]): Uint8Array {
  const field = [nftU32(2, header), nftU32(3, offset), nftU32(4, length)];
  return expression('payload', [...field, nftU32(5, REGISTER), ...checksums]);
}

function checksumAt(offset: number): Uint8Array[] {
  return [nftU32(6, NFT_PAYLOAD_CSUM_INET), nftU32(7, offset)];
}

/**
 * Loads a field of the tuple that conntrack expects in replies. The rule ends for a packet without an entry.
 */
export function loadFromReplyTuple(field: keyof typeof CT_TUPLE): Uint8Array {
  const reply = attributeOf(3, Uint8Array.of(CT_DIRECTIONS.reply));
  return expression('ct', [nftU32(1, REGISTER), nftU32(2, CT_TUPLE[field]), reply]);
}

export function connectionHasDirection(direction: keyof typeof CT_DIRECTIONS): Uint8Array[] {
  const load = expression('ct', [nftU32(1, REGISTER), nftU32(2, NFT_CT_DIRECTION)]);
  return [load, equals(Uint8Array.of(CT_DIRECTIONS[direction]))];
}

/** Loads a constant. */
export function constant(value: Uint8Array, register = REGISTER): Uint8Array {
  return expression('immediate', [nftU32(1, register), nftValue(2, value)]);
}

export function equals(value: Uint8Array): Uint8Array {
  return compare(EQUAL, value);
}

export function differs(value: Uint8Array): Uint8Array {
  return compare(NOT_EQUAL, value);
}

/** Compares bytes in network order. */
export function atLeast(value: Uint8Array): Uint8Array {
  return compare(AT_LEAST, value);
}

/** Matches if the loaded value has one of these bits. */
export function hasAnyBit(bits: Uint8Array): Uint8Array[] {
  const zero = new Uint8Array(bits.length);
  const mask = [nftU32(3, bits.length), nftValue(4, bits), nftValue(5, zero)];
  return [expression('bitwise', [nftU32(1, REGISTER), nftU32(2, REGISTER), ...mask]), differs(zero)];
}

/** Translates one end of the connection to the loaded address. `ports` are one port, or a range. */
export function translate(
  which: keyof typeof NAT_TYPES,
  family: 4 | 6,
  ports: readonly number[] = [],
): Uint8Array[] {
  const registerOf = (index: number): number => REGISTER + 1 + index;
  return [
    ...ports.map((port, index) => constant(portBytes(port), registerOf(index))),
    expression('nat', [
      nftU32(NAT.type, NAT_TYPES[which]),
      nftU32(NAT.family, IP_HEADERS[family].protocolFamily),
      nftU32(NAT.address, REGISTER),
      ...ports.map((_, index) => nftU32(index === 0 ? NAT.firstPort : NAT.lastPort, registerOf(index))),
    ]),
  ];
}

/** Matches if the loaded key is in the named set. */
export function lookup(set: string, isInverted = false): Uint8Array {
  return expression('lookup', [nftText(1, set), nftU32(2, REGISTER), nftU32(5, Number(isInverted))]);
}

/** Loads the map's value for the loaded key. The rule ends if the map lacks the key. */
export function mapped(map: string): Uint8Array {
  return expression('lookup', [nftText(1, map), nftU32(2, REGISTER), nftU32(3, REGISTER)]);
}

export function hasFamily(family: 4 | 6): Uint8Array[] {
  return [meta(META.nfproto), equals(Uint8Array.of(IP_HEADERS[family].protocolFamily))];
}

/** Matches the packets of one family, and loads one of their IP addresses. */
export function loadAddress(family: 4 | 6, which: 'source' | 'destination'): Uint8Array[] {
  const header = IP_HEADERS[family];
  return [...hasFamily(family), payload(NETWORK_HEADER, header[which], header.addressBytes)];
}

/** The register for the next part of a key that starts with a loaded address. */
export function registerAfterAddress(family: 4 | 6): number {
  return REGISTER32 + IP_HEADERS[family].addressBytes / 4;
}

export function hasPort(protocol: number, portOffset: number, port: number): Uint8Array[] {
  return [
    meta(META.l4proto),
    equals(Uint8Array.of(protocol)),
    payload(TRANSPORT_HEADER, portOffset, 2),
    equals(portBytes(port)),
  ];
}

/** `chain` is the target of a jump or goto. */
export function verdict(code: number, chain?: string): Uint8Array {
  const parts = [nftU32(1, code), ...(chain === undefined ? [] : [nftText(2, chain)])];
  return expression('immediate', [nftU32(1, 0), nftNested(2, [nftNested(2, parts)])]);
}

/**
 * The data of a `limit` expression that matches the packets within or above the rate. The burst is that of
 * one second.
 */
export function rateLimit(packetsPerSecond: number, matches: 'within' | 'above'): Uint8Array[] {
  const u64 = (type: number, value: number): Uint8Array => {
    const bytes = Buffer.alloc(8);
    bytes.writeBigUInt64BE(BigInt(value));
    return attributeOf(type, bytes);
  };
  return [
    u64(LIMIT.rate, packetsPerSecond),
    u64(LIMIT.seconds, 1),
    nftU32(LIMIT.burst, packetsPerSecond),
    nftU32(LIMIT.type, NFT_LIMIT_PKTS),
    nftU32(LIMIT.flags, matches === 'above' ? NFT_LIMIT_F_INV : 0),
  ];
}

/** A port in network byte order. */
export function portBytes(port: number): Uint8Array {
  return Uint8Array.of(port >> 8, port & 0xff);
}

function compare(operation: number, value: Uint8Array): Uint8Array {
  return expression('cmp', [nftU32(1, REGISTER), nftU32(2, operation), nftValue(3, value)]);
}
