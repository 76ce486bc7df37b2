/**
 * The entries `cidr.NAME` of the Secret, with which Nodes claim their podCIDRs (pod-cidr.ts). A claim is a
 * list of CIDRs of both families. It counts only while the Secret lists its host.
 */
import type { Block } from '../../../proto/ipam/block.ts';
import { blockText, intersect, merge, parseBlock, without } from '../../../proto/ipam/block.ts';
import type { Family } from '../../../proto/prefix.ts';
import { claimEntry, nodeEntry } from './secret.ts';
import type { Entries, SecretContent } from './secret.ts';
import type { Situation } from './situation.ts';

/** An empty entry would look like one that was lost. */
export const claimText = (cidrs: readonly string[]): string => cidrs.join(' ') || 'none';

/** By the name of the Node. */
export function claimsOf({ claims, listed }: SecretContent): Map<string, readonly string[]> {
  return new Map([...claims].flatMap(([name, text]) => (listed.has(name) ? [[name, text.split(' ')]] : [])));
}

/** The keeper's part: it deletes the claims of removed hosts, and restores those that the Secret has lost. */
export class ClaimUpkeep {
  /** The last claims of the members, by their key. */
  #known: ReadonlyMap<string, string> = new Map();

  /** Call in each step of a member. */
  observe({ secret: { claims, listed }, members }: Situation): void {
    const known = [...members].flatMap(([name, { key }]): [string, string][] => {
      const text = (listed.get(name) === key ? claims.get(name) : undefined) ?? this.#known.get(key);
      return text === undefined ? [] : [[key, text]];
    });
    this.#known = new Map(known);
  }

  /** The entries to write together with `others`. */
  changes({ secret: { claims, listed } }: Situation, others: Entries): Entries {
    const changes: Entries = {};
    const restored = Object.keys(others).flatMap((entry) => /^node\.(.*)/.exec(entry)?.[1] ?? []);
    for (const name of new Set([...claims.keys(), ...listed.keys(), ...restored])) {
      const key = nodeEntry(name) in others ? others[nodeEntry(name)] : listed.get(name);
      const text = typeof key === 'string' ? (claims.get(name) ?? this.#known.get(key)) : undefined;
      if (text !== claims.get(name)) changes[claimEntry(name)] = text ?? null;
    }
    return changes;
  }
}

// Arithmetic on lists of CIDRs. Text that is not a CIDR is left out.

export function blocksIn(cidrs: readonly string[], family: Family): Block[] {
  return cidrs.flatMap((cidr) => {
    const parsed = parseBlock(cidr);
    return parsed?.family === family ? parsed.block : [];
  });
}

function combine(operation: (a: Block[], b: Block[]) => Block[]) {
  return (a: readonly string[], b: readonly string[] = []): string[] =>
    a.length === 0
      ? []
      : ([4, 6] as const).flatMap((family) =>
          operation(blocksIn(a, family), blocksIn(b, family)).map((block) => blockText(block, family)),
        );
}

export const mergedCidrs: (cidrs: readonly string[]) => string[] = combine(merge);
export const commonCidrs: (a: readonly string[], b: readonly string[]) => string[] = combine(intersect);
export const cidrsWithout: (a: readonly string[], gone: readonly string[]) => string[] = combine(without);
