/**
 * Matches addresses and ports against rules as the packet core does, for the few judgements outside the core.
 */
import { hasHostBits, parseIp, parsePrefixOrIp, widthOf } from '../prefix.ts';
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
  /**
   * For each family and number of host bits, whether each prefix is in the set. The longest prefixes come
   * first.
   */
  readonly #levels = {
    4: new Map<bigint, Map<bigint, boolean>>(),
    6: new Map<bigint, Map<bigint, boolean>>(),
  };

  constructor(members: readonly SetMember[]) {
    const parsed = members.flatMap(({ prefix, isException }) => {
      const found = parsePrefixOrIp(prefix);
      return found === undefined || hasHostBits(found) ? [] : { prefix: found, isException };
    });
    for (const { prefix, isException } of parsed.sort((a, b) => b.prefix.length - a.prefix.length)) {
      const bits = BigInt(widthOf(prefix.family) - prefix.length);
      const level = this.#levels[prefix.family].getOrInsertComputed(bits, () => new Map<bigint, boolean>());
      level.set(prefix.first >> bits, isException !== true && level.get(prefix.first >> bits) !== false);
    }
  }

  has(ip: string): boolean {
    const address = parseIp(ip);
    if (address === undefined) return false;
    for (const [bits, level] of this.#levels[address.family]) {
      const isMember = level.get(address.value >> bits);
      if (isMember !== undefined) return isMember;
    }
    return false;
  }
}
