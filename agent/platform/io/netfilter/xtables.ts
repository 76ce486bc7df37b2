/**
 * Reads the tables of legacy iptables from the kernel (linux/netfilter_ipv4/ip_tables.h, ip6_tables.h). The
 * program needs CAP_NET_RAW for this, which the systemd unit does not grant; the same socket options work on
 * a UDP socket with CAP_NET_ADMIN.
 */
import { readFileSync } from 'node:fs';
import { AF_INET, AF_INET6, SOCK_CLOEXEC, SOCK_DGRAM, close, getsockopt, socket } from '../libc.ts';
import { textOf } from '../netlink/netlink.ts';

const [GET_INFO, GET_ENTRIES] = [64, 65];
const INFO = { size: 84, starts: 36, policies: 56, tableSize: 80 } as const;
const ENTRIES = { tableSize: 32, start: 40 } as const;
const COUNTERS_SIZE = 16;
const [NAME_SIZE, CHAIN_NAME_SIZE] = [16, 32];
/** The offsets in struct xt_entry_match and struct xt_entry_target. */
const EXTENSION = { name: 2, revision: 31, data: 32 } as const;
const [INVERT_IN, INVERT_OUT, INVERT_PROTOCOL] = [0x01, 0x02, 0x40];
const INVERT_ADDRESS = { source: 0x08, destination: 0x10 } as const;
/** Offsets in struct ipt_entry and struct ip6t_entry. */
const LAYOUTS = {
  4: { interfaces: 16, protocol: 80, flags: 82, goto: 0x02, target: 88, size: 112 },
  6: { interfaces: 64, protocol: 128, flags: 131, goto: 0x04, target: 140, size: 168 },
} as const;

export interface LegacyTable {
  readonly name: string;
  /** The rules as the kernel stores them, with their counters set to zero. */
  readonly bytes: Buffer;
  /** Offsets of the first rule and of the policy of a built-in chain. `hook` is a value of NFT_HOOK. */
  builtIn(hook: number): { readonly start: number; readonly policy: number };
}

export interface LegacyRule {
  /** Offset of the next rule. */
  readonly next: number;
  /** Whether the rule's condition on an address holds. Undefined if that depends on an unknown `address`. */
  fitsAddress(side: 'source' | 'destination', address: Uint8Array | undefined): boolean | undefined;
  /** Whether the rule's conditions on interfaces and protocol hold. */
  fits(from: string, to: string, protocol: number): boolean;
  readonly matches: readonly { readonly name: string; readonly revision: number; readonly data: Buffer }[];
  /** Empty for the standard target, which has a verdict. */
  readonly target: string;
  /** The offset of a chain, or -1 for DROP, -2 for ACCEPT, -5 for RETURN. */
  readonly verdict: number;
  readonly isGoto: boolean;
}

/**
 * The tables that exist; undefined if they cannot be read. Only listed tables are requested, because a
 * request creates a table.
 */
export function legacyTables(family: 4 | 6): LegacyTable[] | undefined {
  let names: string[];
  try {
    names = readFileSync(`/proc/self/net/${family === 4 ? 'ip' : 'ip6'}_tables_names`, 'utf8').split('\n');
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'ENOENT' ? [] : undefined;
  }
  const tables = names.filter((name) => name !== '').map((name) => readTable(family, name));
  return tables.every((table) => table !== undefined) ? tables : undefined;
}

function readTable(family: 4 | 6, name: string): LegacyTable | undefined {
  const fd = socket(family === 4 ? AF_INET : AF_INET6, SOCK_DGRAM | SOCK_CLOEXEC, 0);
  if (fd < 0) return undefined;
  const get = (option: number, buffer: Buffer): boolean => {
    buffer.write(name);
    const length = new Uint8Array(Uint32Array.of(buffer.length).buffer);
    return getsockopt(fd, family === 4 ? 0 : 41, option, buffer, length) === 0;
  };
  try {
    const info = Buffer.alloc(INFO.size);
    if (!get(GET_INFO, info)) return undefined;
    const size = info.readUInt32LE(INFO.tableSize);
    const entries = Buffer.alloc(ENTRIES.start + size);
    entries.writeUInt32LE(size, ENTRIES.tableSize);
    if (!get(GET_ENTRIES, entries)) return undefined;
    const bytes = entries.subarray(ENTRIES.start);
    const layout = LAYOUTS[family];
    for (let at = 0; at < size; at += bytes.readUInt16LE(at + layout.target + 2))
      bytes.fill(0, at + layout.size - COUNTERS_SIZE, at + layout.size);
    const offset = (list: number, hook: number): number => info.readUInt32LE(list + 4 * hook);
    return {
      name,
      bytes,
      builtIn: (hook) => ({ start: offset(INFO.starts, hook), policy: offset(INFO.policies, hook) }),
    };
  } finally {
    close(fd);
  }
}

/** The name of the user's chain at an offset. It is the argument of the ERROR target before the chain. */
export function legacyChainName(table: LegacyTable, offset: number): string {
  return textOf(table.bytes.subarray(offset - CHAIN_NAME_SIZE, offset));
}

/** The rule at an offset of the table. */
export function legacyRule(family: 4 | 6, table: LegacyTable, offset: number): LegacyRule {
  const layout = LAYOUTS[family];
  const entry = table.bytes.subarray(offset, offset + table.bytes.readUInt16LE(offset + layout.target + 2));
  const targetAt = entry.readUInt16LE(layout.target);
  const matches = [];
  for (let at: number = layout.size; at < targetAt; at += entry.readUInt16LE(at)) {
    const match = entry.subarray(at, at + entry.readUInt16LE(at));
    const name = textOf(match.subarray(EXTENSION.name));
    matches.push({ name, revision: match[EXTENSION.revision]!, data: match.subarray(EXTENSION.data) });
  }
  const target = textOf(entry.subarray(targetAt + EXTENSION.name));
  const isInverted = (flag: number): boolean => (entry[layout.flags + 1]! & flag) !== 0;
  // The names of both interfaces come first, then their masks.
  const hasName = (at: number, name: string): boolean =>
    entry
      .subarray(at, at + NAME_SIZE)
      .every((byte, i) => ((byte ^ (name.charCodeAt(i) || 0)) & entry[at + 2 * NAME_SIZE + i]!) === 0);
  const ruleProtocol = entry.readUInt16LE(layout.protocol);
  return {
    next: offset + entry.length,
    fitsAddress(side, address) {
      // The source and the destination come first, then their masks.
      const length = layout.interfaces / 4;
      const at = side === 'source' ? 0 : length;
      const mask = entry.subarray(at + 2 * length, at + 3 * length);
      if (address === undefined && mask.some((byte) => byte !== 0)) return undefined;

      const isInside = mask.every((byte, i) => ((address?.[i] ?? 0) & byte) === entry[at + i]);
      return isInside !== isInverted(INVERT_ADDRESS[side]);
    },
    fits: (from, to, protocol) =>
      hasName(layout.interfaces, from) !== isInverted(INVERT_IN) &&
      hasName(layout.interfaces + NAME_SIZE, to) !== isInverted(INVERT_OUT) &&
      (ruleProtocol === 0 || (ruleProtocol === protocol) !== isInverted(INVERT_PROTOCOL)),
    matches,
    target,
    verdict: target === '' ? entry.readInt32LE(targetAt + EXTENSION.data) : 0,
    isGoto: (entry[layout.flags]! & layout.goto) !== 0,
  };
}
