/** Matches addresses and ports against rules as the packet core does, for the few judgements outside the core. */
import { parseAddress, parseBlock } from '../ipam/block.ts';
import { getOrInsert } from '../maps.ts';
import type { PolicyRule, SetMember } from './rows.ts';

/** Whether a rule applies to this protocol and port of the receiver, for some peer. */
export function coversPort(
  rule: Pick<PolicyRule, 'protocol' | 'ports'>,
  protocol: string | undefined,
  port: number,
): boolean {
  const [first, last] = rule.ports ?? [port, port];
  return (rule.protocol ?? protocol) === protocol && first <= port && port <= last;
}

/** Sets and rules are immutable, so each is indexed once. */
const INDEXED = new WeakMap<object, PrefixSet>();

/** Whether a rule's peer has the address. Unlike the core, it does not check where a packet came from. */
export function hasPeer(
  { peer }: PolicyRule,
  membersOf: (set: string) => readonly SetMember[],
  address: string,
): boolean {
  const source = 'set' in peer ? membersOf(peer.set) : peer;
  const set = INDEXED.get(source) ?? new PrefixSet([source].flat());
  INDEXED.set(source, set);
  return set.has(address);
}

/** As in the core, the longest prefix decides, and an exception wins over a member with the same prefix. */
export class PrefixSet {
  /** For each family and number of host bits, whether each prefix is in the set. The longest prefixes come first. */
  readonly #levels = {
    4: new Map<bigint, Map<bigint, boolean>>(),
    6: new Map<bigint, Map<bigint, boolean>>(),
  };

  constructor(members: readonly SetMember[]) {
    const parsed = members.flatMap(({ prefix, isException }) => {
      const found = parseBlock(
        prefix.includes('/') ? prefix : `${prefix}/${prefix.includes(':') ? 128 : 32}`,
      );
      return found === undefined ? [] : { ...found, isException };
    });
    for (const { family, block, isException } of parsed.sort((a, b) => a.block.bits - b.block.bits)) {
      const bits = BigInt(block.bits);
      const level = getOrInsert(this.#levels[family], bits, () => new Map<bigint, boolean>());
      level.set(block.base >> bits, isException !== true && level.get(block.base >> bits) !== false);
    }
  }

  has(ip: string): boolean {
    const family = ip.includes(':') ? 6 : 4;
    const address = parseAddress(ip, family);
    if (address === undefined) return false;
    for (const [bits, level] of this.#levels[family]) {
      const isMember = level.get(address >> bits);
      if (isMember !== undefined) return isMember;
    }
    return false;
  }
}
